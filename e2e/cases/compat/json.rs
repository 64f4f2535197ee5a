//! `-o json` of every command against the output of commit 6e158b4. The Kubernetes cases do the same for `mesh connect`.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{Condition, ConditionStatus, ConditionType};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::external::ExternalEtcd;
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::{CLIENT_PORT, Site};
use quorate_harness::process::Kind;
use quorate_harness::programs::etcd;
use quorate_harness::released::compare;
use quorate_harness::sites::{Sites, THREE, UP, beside_external, on_sites};
use quorate_harness::watch::Statuses;
use quorate_link::pki::Root;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::support::operator::eventually;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[
        Case::new("commands_of_a_site_keep_their_json", commands_of_a_site_keep_their_json)
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("adopt_keeps_its_json", adopt_keeps_its_json).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
    ],
);

/// The name of each recorded output, and its command. [`commands`] replaces the words in capitals.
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

fn quorate(sites: &Sites, site: &Site, line: &str) -> Command {
    let mut command = Command::from(sites.mesh.command(site));
    command.env("QUORATE_STATE_DIR", site.state()).args(line.split(' ')).args(["-o", "json"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    command
}

fn check(name: &str, output: &std::process::Output) -> Result<()> {
    compare(name, &String::from_utf8_lossy(&output.stdout))
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Waits until the other sites have sent this one their round-trip times, which they measure for some seconds first.
async fn measured(sites: &Sites, site: &Site) -> Result<()> {
    eventually(async || {
        let report: Value = serde_json::from_slice(&quorate(sites, site, "doctor").output().await?.stdout)?;
        let peers = report["agent"]["peers"].as_array().context("no peers")?;
        let known = peers.iter().all(|peer| peer["hears"][0]["rttUs"].is_number());
        ensure!(known, "no round-trip times: {peers:?}");
        Ok(())
    })
    .await
}

async fn commands(sites: &Sites) -> Result<()> {
    let saved = |now: &Statuses| now.values().all(|status| status.backup.sites.len() == THREE.len());
    sites.until("a backup at every site", saved).await?;
    std::fs::write(sites.folder().join("five.yaml"), sites.spec(&THREE, &["members: 5"]))?;
    std::fs::create_dir(sites.folder().join("saved"))?;
    let site = sites.site("west")?;
    measured(sites, site).await?;
    let (pair, root) = (site.user_pair(), site.pki()?.root_path(Root::Client));
    let client =
        format!("--endpoint https://{}:{CLIENT_PORT} --cacert ROOT --cert CERT --key KEY", site.address);
    let paths = [
        ("BACKUP", site.state().join("backups/demo.main")),
        ("MANIFEST", site.manifests().join("main.yaml")),
        ("FOLDER", sites.folder().to_owned()),
        ("PROGRAM", etcd(Minor::V3_6)?.join("etcd")),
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
        check(name, &quorate(sites, site, &words.join(" ")).output().await?)?;
    }
    for kind in [Kind::Agent, Kind::Member, Kind::Etcd] {
        sites.mesh.run.kill("east", kind);
        sites.mesh.run.kill("north", kind);
    }
    let quorate_there = |c: &Condition| c.kind == ConditionType::Quorate && c.status == ConditionStatus::True;
    let lost = |now: &Statuses| now.get("west").is_some_and(|s| !s.conditions.iter().any(quorate_there));
    sites.until("the loss of the quorum", lost).await?;
    check("recover", &quorate(sites, site, "recover --from snapshot --dry-run").output().await?)
}

async fn invitation(sites: &Sites) -> Result<()> {
    let (east, west) = (sites.site("east")?, sites.site("west")?);
    let mut invite = quorate(sites, east, "mesh invite").arg("--config").arg(east.config()).spawn()?;
    let mut lines = BufReader::new(invite.stdout.take().context("no stdout")?).lines();
    let mut next = async || tokio::time::timeout(UP, lines.next_line()).await??.context("no output");
    let first = next().await?;
    compare("mesh-invite", &first)?;
    let first: Value = serde_json::from_str(&first)?;
    let mut accept = quorate(sites, west, "mesh accept");
    accept.arg("--config").arg(west.config()).arg(first["token"].as_str().context("no token")?);
    check("mesh-accept", &accept.output().await?)?;
    compare("mesh-accept", &next().await?)
}

fn commands_of_a_site_keep_their_json(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let outcome = federation.end(&THREE, 1..).await?;
        commands(&federation).await?;
        invitation(&federation).await.map(|()| outcome)
    })
}

fn adopt_keeps_its_json(minor: Minor) -> Result<Outcome> {
    beside_external(minor, |sites| async move {
        let external = ExternalEtcd::start(&sites, 3).await?;
        sites.start_all().await?;
        let ca = external.ca();
        let more = ["--peer-ca-key", &ca.key.display().to_string(), "--yes"];
        check("adopt", &external.adopt(sites.site("east")?, &ca.cert, &more).await?)?;
        Ok(Outcome::default())
    })
}
