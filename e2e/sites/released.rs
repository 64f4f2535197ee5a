//! `-o json` of every command against the output of commit 6e158b4. The Kubernetes cases do the same for `mesh connect`.

use std::process::Stdio;

use anyhow::{Context as _, Result};
use quorate_core::condition::{Condition, ConditionStatus, ConditionType};
use quorate_demo::Figures;
use quorate_demo::mesh::{CLIENT_PORT, Site};
use quorate_demo::process::Kind;
use quorate_demo::watch::Statuses;
use quorate_e2e::field::{Field, UP, etcd};
use quorate_e2e::foreign::{self, Foreign};
use quorate_e2e::net::{self, Net};
use quorate_e2e::released::compare;
use quorate_e2e::suite::Minor;
use quorate_link::pki::Root;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

const SITES: [&str; 3] = ["east", "west", "north"];

/// The name of each recorded output, and its command. [`federation`] replaces the words in capitals.
const COMMANDS: &[(&str, &str)] = &[
    ("status", "status"),
    ("members", "members"),
    ("plan", "plan"),
    ("doctor", "doctor"),
    ("snapshots", "snapshots"),
    ("simulate", "simulate --lose site=east"),
    ("explain", "explain"),
    ("explain-reason", "explain QuorumLost"),
    ("validate", "validate MANIFEST"),
    ("diff", "diff -f MANIFEST"),
    ("apply", "apply -f FOLDER/five.yaml --dry-run"),
    ("version", "version"),
    ("crds", "crds"),
    ("snapshot-save", "snapshot save FOLDER/saved/ CLIENT"),
    ("snapshot-save-file", "snapshot save FOLDER/saved.db CLIENT"),
    ("snapshot-list", "snapshot list BACKUP"),
    ("snapshot-verify", "snapshot verify BACKUP"),
    ("snapshot-inspect", "snapshot inspect BACKUP"),
    ("snapshot-hash", "snapshot hash BACKUP"),
    ("snapshot-drill", "snapshot drill BACKUP --etcd PROGRAM"),
    ("snapshot-restore", "snapshot restore BACKUP --data-dir FOLDER/restored"),
    ("snapshot-prune", "snapshot prune BACKUP --dry-run"),
    (
        "mesh-init",
        "mesh init --site south --trust-domain example.net --address 127.0.0.1 --state-dir FOLDER/south \
         --manifests FOLDER/south/federations --config FOLDER/south/quorate.yaml",
    ),
];

fn quorate(field: &Field, site: &Site, line: &str) -> Command {
    let mut command = Command::from(field.mesh.command(site));
    command.env("QUORATE_STATE_DIR", site.state()).args(line.split(' ')).args(["-o", "json"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    command
}

fn check(name: &str, output: &std::process::Output) -> Result<()> {
    compare(name, &String::from_utf8_lossy(&output.stdout))
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

async fn federation(field: &Field) -> Result<()> {
    field.raise(&field.spec(&SITES, &[]), SITES.len()).await?;
    field.prove(&field.writer().await?).await?;
    let saved = |now: &Statuses| now.values().all(|status| status.backup.sites.len() == SITES.len());
    field.until("a backup at every site", saved).await?;
    std::fs::write(field.folder().join("five.yaml"), field.spec(&SITES, &["members: 5"]))?;
    std::fs::create_dir(field.folder().join("saved"))?;
    let site = field.site("west")?;
    let (pair, root) = (site.user_pair(), site.pki()?.root_path(Root::Client));
    let client =
        format!("--endpoint https://{}:{CLIENT_PORT} --cacert ROOT --cert CERT --key KEY", site.address);
    let paths = [
        ("BACKUP", site.state().join("backups/demo.main")),
        ("MANIFEST", site.manifests().join("main.yaml")),
        ("FOLDER", field.folder().to_owned()),
        ("PROGRAM", etcd(Minor::V3_6).await?.join("etcd")),
        ("ROOT", root),
        ("CERT", pair.cert),
        ("KEY", pair.key),
    ];
    let fill = |word: &str| {
        let path = paths.iter().find_map(|(name, path)| Some((path, word.strip_prefix(name)?)));
        path.map_or_else(|| word.to_owned(), |(path, rest)| format!("{}{rest}", path.display()))
    };
    for (name, line) in COMMANDS {
        let words: Vec<String> = line.replace("CLIENT", &client).split(' ').map(fill).collect();
        check(name, &quorate(field, site, &words.join(" ")).output().await?)?;
    }
    for kind in [Kind::Agent, Kind::Member, Kind::Etcd] {
        field.mesh.run.kill("east", kind);
        field.mesh.run.kill("north", kind);
    }
    let quorate_there = |c: &Condition| c.kind == ConditionType::Quorate && c.status == ConditionStatus::True;
    let lost = |now: &Statuses| now.get("west").is_some_and(|s| !s.conditions.iter().any(quorate_there));
    field.until("the loss of the quorum", lost).await?;
    check("recover", &quorate(field, site, "recover --from snapshot --dry-run").output().await?)
}

async fn invitation(field: &Field) -> Result<()> {
    let (east, west) = (field.site("east")?, field.site("west")?);
    let mut invite = quorate(field, east, "mesh invite").arg("--config").arg(east.config()).spawn()?;
    let mut lines = BufReader::new(invite.stdout.take().context("no stdout")?).lines();
    let mut next = async || tokio::time::timeout(UP, lines.next_line()).await??.context("no output");
    let first = next().await?;
    compare("mesh-invite", &first)?;
    let first: serde_json::Value = serde_json::from_str(&first)?;
    let mut accept = quorate(field, west, "mesh accept");
    accept.arg("--config").arg(west.config()).arg(first["token"].as_str().context("no token")?);
    check("mesh-accept", &accept.output().await?)?;
    compare("mesh-accept", &next().await?)
}

#[test]
fn commands_of_a_site_keep_their_json() -> Result<()> {
    net::within(&Net::new(&SITES)?, |net| async move {
        let field = Field::on(&net, Minor::V3_6, &[]).await?;
        federation(&field).await.map_err(|error| field.explain(&error))?;
        invitation(&field).await
    })
}

#[test]
fn adopt_keeps_its_json() -> Result<()> {
    net::within(&Net::new(&["east", "west", "north", foreign::NAME])?, |net| async move {
        let field = Field::among(&net, Minor::V3_6, &[], &SITES).await?;
        let external = Foreign::start(&field, 3).await?;
        field.start().await?;
        let ca = external.ca();
        let more = ["--peer-ca-key", &ca.key.display().to_string(), "--yes"];
        check("adopt", &external.adopt(field.site("east")?, &ca.cert, &more).await?)
    })
}

#[test]
fn the_demo_keeps_its_json() -> Result<()> {
    compare("demo", &serde_json::to_string(&Figures::default())?)
}
