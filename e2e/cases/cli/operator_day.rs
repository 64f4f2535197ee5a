//! An operator's day on the command line: dry runs, `apply`, `doctor`, the loss of a site, and a support bundle.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_core::federation::view::REACHABLE_MS;
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::manifest;
use quorate_harness::process::Kind;
use quorate_harness::programs::etcd;
use quorate_harness::sites::{FEDERATION, FOUR, Sites, THREE, on_sites};
use quorate_harness::watch::{Statuses, member_ids};
use quorate_link::clock::Clock;
use serde_json::Value;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[Case::new("a_day_on_the_command_line", a_day_on_the_command_line)
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6])],
);

/// By then three probes in a row have failed.
const MISSED: Duration = Duration::from_mins(1);

/// A command line at one site.
struct Terminal<'a> {
    sites: &'a Arc<Sites>,
    site: &'static str,
}

/// The result of a command.
struct Printed {
    code: i32,
    out: String,
    err: String,
}

impl Printed {
    fn json(&self) -> Result<Value> {
        serde_json::from_str(&self.out).with_context(|| format!("not JSON: {}\n{}", self.out, self.err))
    }
}

impl Terminal<'_> {
    async fn run(&self, args: &[&str]) -> Result<Printed> {
        let site = self.sites.site(self.site)?;
        let mut command = self.sites.mesh.command(site);
        // As in the pod of an agent.
        command.env("QUORATE_STATE_DIR", site.state()).args(args).arg("--config").arg(site.config());
        let Output { status, stdout, stderr } =
            tokio::process::Command::from(command).stdin(std::process::Stdio::null()).output().await?;
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Ok(Printed { code: status.code().unwrap_or(-1), out: text(stdout), err: text(stderr) })
    }

    /// The same, and it has to end with this code.
    async fn expect(&self, code: i32, args: &[&str]) -> Result<Printed> {
        let printed = self.run(args).await?;
        if printed.code != code {
            bail!(
                "{args:?} at {} ended with {}, not {code}:\n{}{}",
                self.site,
                printed.code,
                printed.out,
                printed.err
            );
        }
        Ok(printed)
    }
}

fn contains(text: &str, words: &[&str]) -> Result<()> {
    match words.iter().find(|word| !text.contains(**word)) {
        Some(missing) => bail!("{missing:?} is not in:\n{text}"),
        None => Ok(()),
    }
}

/// The findings of a doctor as `severity check place`.
fn findings(doctor: &Value, severity: &str) -> Vec<String> {
    let all = doctor.get("findings").and_then(Value::as_array).into_iter().flatten();
    let wanted = all.filter(|finding| finding["severity"] == severity);
    wanted.map(|f| format!("{} {}: {}", f["check"], f["place"], f["message"]).replace('"', "")).collect()
}

fn file(folder: &Path, name: &str, text: &str) -> Result<String> {
    let path = folder.join(name);
    std::fs::write(&path, text)?;
    Ok(path.display().to_string())
}

fn a_day_on_the_command_line(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        bootstrap(&sites).await?;
        connect(&sites).await?;
        foresee(&sites).await?;
        examine(&sites).await?;
        let outcome = swap(&sites).await?;
        lose(&sites).await?;
        bundle(&sites).await?;
        without_agent(&sites).await.map(|()| outcome)
    })
}

fn terminal<'a>(sites: &'a Arc<Sites>, site: &'static str) -> Terminal<'a> {
    Terminal { sites, site }
}

/// The first manifest: a dry run, a refusal without `--yes`, and `apply` at three sites until it is effective.
async fn bootstrap(sites: &Arc<Sites>) -> Result<()> {
    sites.start_all().await?;
    let three = sites.spec(&["east", "west", "north"], &[]);
    let main = file(sites.folder(), "main.yaml", &three)?;
    let east = terminal(sites, "east");
    let manifests = sites.site("east")?.manifests();

    let dry = east.expect(0, &["apply", "-f", &main, "--dry-run"]).await?;
    contains(
        &dry.out,
        &[
            "demo/main: a new federation",
            "plan: 4 steps",
            "AddLearner north/default-0",
            "it is needed at:      west, north",
        ],
    )?;
    contains(
        &dry.out,
        &[
            "I12: 2 voters survive no more losses than 1",
            "afterwards it survives the loss of any one cluster",
        ],
    )?;
    let refused = east.expect(2, &["apply", "-f", &main]).await?;
    contains(&refused.err, &["not applied", "--yes"])?;
    let broken = file(sites.folder(), "broken.yaml", &three.replace("clusters", "clustres"))?;
    let refused = east.expect(2, &["apply", "-f", &broken, "--yes"]).await?;
    contains(&refused.err, &["broken.yaml:5: spec.clustres: unknown field", "did you mean"])?;
    if std::fs::read_dir(&manifests)?.next().is_some() {
        bail!("something was written");
    }

    // One site alone waits for the others, and reports that.
    east.expect(0, &["apply", "-f", &main, "--yes", "--wait=false"]).await?;
    sites.reported(&["WaitingForClusters"]).await?;
    contains(&east.expect(0, &["status", "--problems"]).await?.out, &["main", "WaitingForClusters"])?;
    let late = east.expect(5, &["apply", "-f", &main, "--yes", "--timeout", "3"]).await?;
    contains(&late.err, &["timed out after 3 s", "WaitingForClusters"])?;
    terminal(sites, "west").expect(0, &["apply", "-f", &main, "--yes", "--wait=false"]).await?;
    let done =
        terminal(sites, "north").expect(0, &["apply", "-f", &main, "--yes", "--timeout", "120"]).await?;
    contains(
        &done.out,
        &["written: ", "demo.main.yaml", "demo/main: generation 1 is effective, 3 of 3 voters alive"],
    )?;
    contains(&done.err, &["demo/main: "])?;
    sites.settled(&THREE).await?;
    let again = east.expect(0, &["apply", "-f", &main, "--yes", "-o", "json"]).await?.json()?;
    assert_eq!(
        (&again[0]["unchanged"], &again[0]["written"], &again[0]["done"]),
        (&true.into(), &Value::Null, &true.into())
    );
    Ok(())
}

/// Lists the endpoints for clients, and prints the variables with which etcdctl reaches every member.
async fn connect(sites: &Arc<Sites>) -> Result<()> {
    let east = terminal(sites, "east");
    let list = east.expect(0, &["endpoints"]).await?.out;
    let urls: Vec<&str> = list.lines().collect();
    assert_eq!(urls.len(), 3, "{list}");
    let object = east.expect(0, &["endpoints", "demo/main", "-o", "json"]).await?.json()?;
    assert_eq!(object, serde_json::json!({"federation": "demo/main", "endpoints": urls}));
    let unknown = east.expect(2, &["endpoints", "demo/other"]).await?;
    contains(&unknown.err, &["knows no federation demo/other", "it knows demo/main"])?;

    let variables = east.expect(0, &["endpoints", "--shell"]).await?.out;
    let site = sites.site("east")?;
    let mut shell = sites.mesh.spawn_other("operator", site, site.network.as_deref(), Path::new("sh"));
    shell
        .args(["-c", "eval \"$0\" && \"$1\" member list && \"$1\" endpoint health", &variables])
        .arg(etcd(Minor::V3_6)?.join("etcdctl"));
    let Output { status, stdout, stderr } = shell.stdout(Stdio::piped()).stderr(Stdio::piped()).output()?;
    let (out, err) = (String::from_utf8(stdout)?, String::from_utf8(stderr)?);
    anyhow::ensure!(status.success(), "{variables}{err}");
    contains(&out, &["main-east-0", "main-west-0", "main-north-0"])
}

/// Without an agent etcd itself is asked for the list.
async fn without_agent(sites: &Arc<Sites>) -> Result<()> {
    let east = terminal(sites, "east");
    let list = east.expect(0, &["endpoints"]).await?.out;
    sites.mesh.run.kill("east", Kind::Agent);
    sites.gone("east", &[Kind::Agent], MISSED).await?;
    let alone = east.expect(0, &["endpoints"]).await?;
    contains(&alone.err, &["the agent does not answer"])?;
    assert_eq!(alone.out, list);
    Ok(())
}

/// The plan of a change, and the simulation of a loss: neither changes anything.
async fn foresee(sites: &Arc<Sites>) -> Result<()> {
    let east = terminal(sites, "east");
    let before = sites.watch.statuses();
    let swapped = file(sites.folder(), "swap.yaml", &sites.spec(&["east", "north", "south"], &[]))?;
    let dry = east.expect(0, &["apply", "-f", &swapped, "--dry-run"]).await?;
    contains(
        &dry.out,
        &["generation 1 -> 2", "+ member south/default-0", "- member west/default-0", "plan: "],
    )?;
    contains(
        &dry.out,
        &["waits   ActivationPending", "Promote the new member of south/default-0", "I12: 4 voters"],
    )?;
    contains(&dry.out, &["of west/default-0   (ReplaceLive/", "it is needed at:      north, south"])?;
    contains(&dry.out, &["-- name: west", "+- name: south"])?;
    let plan = east.expect(0, &["apply", "-f", &swapped, "--dry-run", "-o", "json"]).await?.json()?;
    let margins = plan[0]["plan"].as_array().context("no plan")?.iter();
    assert!(
        margins
            .map(|line| line["after"].as_str().unwrap_or_default())
            .all(|after| after.ends_with("margin 1")),
        "{plan}"
    );
    let live = east.expect(0, &["plan", "demo/main"]).await?;
    contains(&live.out, &["up to date: the members match the spec"])?;

    let leader = sites.leader().await?;
    let lost = format!("site={leader}");
    let reported = east.expect(0, &["simulate", "--lose", &lost, "-o", "json"]).await?.json()?;
    assert_eq!(
        (&reported[0]["writable"], &reported[0]["election"]),
        (&true.into(), &true.into()),
        "{reported}"
    );
    assert_eq!(reported[0]["next"]["reason"]["code"], "LostMemberUnconfirmed", "{reported}");
    assert!(
        reported[0]["second"]
            .as_array()
            .context("no second")?
            .iter()
            .all(|second| second["writable"] == false)
    );
    let two = east.expect(0, &["simulate", "--lose", "site=west", "--lose", "member=main-north-0"]).await?;
    contains(&two.out, &["WRITES STOP", "I11 QuorumLost"])?;
    let unknown = east.expect(2, &["simulate", "--lose", "zone=nowhere"]).await?;
    contains(&unknown.err, &["no member is in zone nowhere", "hint: its members are in"])?;

    let after = sites.watch.statuses();
    let ids = |statuses: &Statuses| {
        statuses.get("east").map(|status| {
            (status.generation, status.members.iter().map(|m| m.id.clone()).collect::<Vec<_>>())
        })
    };
    assert_eq!(ids(&before), ids(&after));
    Ok(())
}

/// A healthy mesh has no errors, and each site has measured the round-trip time to every other one.
async fn examine(sites: &Arc<Sites>) -> Result<()> {
    for site in ["east", "west", "south"] {
        let printed = terminal(sites, site).run(&["doctor", "-o", "json"]).await?;
        let doctor = printed.json()?;
        let errors: Vec<String> =
            findings(&doctor, "error").into_iter().filter(|text| !text.starts_with("disk")).collect();
        assert_eq!(errors, [] as [String; 0], "{}", printed.out);
        assert!(printed.code <= 2, "{}", printed.code);
        let peers = doctor["agent"]["peers"].as_array().context("no peers")?;
        assert_eq!(peers.len(), 3);
        for peer in peers {
            assert!(peer["ageMs"].as_u64().is_some_and(|age| age < REACHABLE_MS), "{peer}");
            assert!(
                peer["rttUs"].as_u64().is_some_and(|us| us < 1_000_000) && peer["trouble"].is_null(),
                "{peer}"
            );
            assert!(peer["clockSkewMs"].as_i64().is_some_and(|skew| skew.abs() < 2_000), "{peer}");
            assert!(peer["certificateEnds"].as_u64().is_some() && peer["protocol"] == 1, "{peer}");
            assert_eq!(peer["hears"].as_array().map(Vec::len), Some(3), "{peer}");
        }
        assert!(doctor["host"]["certificates"].as_array().is_some_and(|files| files.len() > 5));
        assert!(doctor["host"]["etcds"].as_array().is_some_and(|etcds| !etcds.is_empty()), "{doctor}");
        if site != "south" {
            let ports = doctor["host"]["peerPorts"].as_array().context("no peer ports")?;
            assert_eq!(ports.len(), 3, "{ports:?}");
            assert_eq!(doctor["federations"][0]["links"].as_array().map(Vec::len), Some(9), "{doctor}");
        }
    }
    let text = terminal(sites, "east").run(&["doctor"]).await?;
    contains(&text.out, &["AGENT REACHES", "REACHES PEER PORT", "HOLDS SPEC", "state folder", "3.6."])?;
    Ok(())
}

/// South replaces west while a writer runs.
async fn swap(sites: &Arc<Sites>) -> Result<Outcome> {
    let federation = TestFederation::with_writer(Arc::clone(sites), sites.start_writer().await?);
    sites.observer.forget();
    let spec = sites.spec(&["east", "north", "south"], &[]);
    let swapped = file(sites.folder(), "swap.yaml", &spec)?;
    for site in ["east", "north", "west"] {
        terminal(sites, site).expect(0, &["apply", "-f", &swapped, "--yes", "--wait=false"]).await?;
    }
    let done = terminal(sites, "south")
        .expect(0, &["apply", "-f", &swapped, "--yes", "--timeout", "180", "-o", "json"])
        .await?;
    assert_eq!(done.json()?[0]["done"], true);
    sites.settled(&["east", "north", "south"]).await?;
    // The removed site reports it a moment later than those that stay.
    sites.until("no site to list a member at west", |now| member_ids(now, "west").is_empty()).await?;
    federation.end(&["east", "north", "south"], 1..).await
}

/// A lost site is named by the doctor and by the plan, which also prints the lines to paste.
async fn lose(sites: &Arc<Sites>) -> Result<()> {
    for kind in [Kind::Agent, Kind::Member, Kind::Etcd] {
        sites.mesh.run.kill("south", kind);
    }
    sites
        .until("south to be missing", |now| {
            now.get("east").is_some_and(|status| status.arithmetic.alive == 2 && status.reason.is_some())
        })
        .await?;
    let east = terminal(sites, "east");
    // A link is down once three probes in a row have failed.
    let words = [
        "mesh south to east: last message from south",
        "links demo/main: north to south/default-0",
        "peer ports",
    ];
    let clock = Clock::start();
    loop {
        let doctor = east.expect(2, &["doctor", "-o", "json"]).await?.json()?;
        match contains(&findings(&doctor, "error").join("\n"), &words) {
            Err(missing) if clock.elapsed() > MISSED => return Err(missing),
            Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
            Ok(()) => break,
        }
    }
    let back = file(sites.folder(), "back.yaml", &sites.spec(&["east", "north", "west"], &[]))?;
    let dry = east.expect(0, &["apply", "-f", &back, "--dry-run"]).await?;
    contains(
        &dry.out,
        &["I3 LostMemberUnconfirmed", "lostMembers: [", "Only if that member's disk is permanently lost"],
    )?;
    // With these lines in the manifest the plan is complete.
    let id =
        member_ids(&sites.watch.statuses(), "south").into_iter().next().context("south has no member")?;
    let clusters = ["east", "north", "west"].map(|site| format!("{{name: {site}}}")).join(", ");
    let text = manifest(FEDERATION, &[]).replace(
        "clusters: []",
        &format!("clusters: [{clusters}, {{name: south, members: 0, lostMembers: [\"{id}\"]}}]"),
    );
    let lost = file(sites.folder(), "lost.yaml", &text)?;
    let dry = east.expect(0, &["apply", "-f", &lost, "--dry-run"]).await?;
    contains(&dry.out, &["of south/default-0   (ReplaceDead/", "AddLearner west/default-0"])?;
    Ok(())
}

/// Every line of a key file that contains a part of its secret: the first two. The third is the end of the public key,
/// and a certificate can have the same line.
fn secrets(state: &Path) -> Result<Vec<String>> {
    let mut folders = vec![state.to_owned()];
    let mut lines = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder)? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "key") {
                let text = std::fs::read_to_string(&path)?;
                lines.extend(text.lines().filter(|line| !line.starts_with('-')).take(2).map(str::to_owned));
            }
        }
    }
    Ok(lines)
}

fn read_all(folder: &Path, into: &mut Vec<(PathBuf, Vec<u8>)>) -> Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() { read_all(&path, into)? } else { into.push((path.clone(), std::fs::read(&path)?)) }
    }
    Ok(())
}

/// The support bundle contains all of a real site, but no line of its private keys and no key of the writer.
async fn bundle(sites: &Arc<Sites>) -> Result<()> {
    let to = sites.folder().join("bundle");
    terminal(sites, "east").expect(0, &["support-bundle", "-o", &to.display().to_string()]).await?;
    let mut files = Vec::new();
    read_all(&to, &mut files)?;
    let names: Vec<String> = files
        .iter()
        .filter_map(|(path, _)| Some(path.strip_prefix(&to).ok()?.display().to_string()))
        .collect();
    for wanted in [
        "README.md",
        "agent.log",
        "config.yaml",
        "doctor.json",
        "doctor.txt",
        "metrics.txt",
        "site.json",
        "version.json",
        "federations/demo.main/status.json",
        "federations/demo.main/view.json",
        "federations/demo.main/events.json",
        "federations/demo.main/manifest.yaml",
        "state/federations/demo.main/record.json",
        "state/federations/demo.main/members/main-east-0/etcd.log",
        "state/federations/demo.main/members/main-east-0/supervisor.log",
    ] {
        assert!(names.iter().any(|name| name == wanted), "{wanted} is not in {names:#?}");
    }
    let secrets = secrets(&sites.site("east")?.state())?;
    assert!(secrets.len() > 14, "{}", secrets.len());
    let key = String::from_utf8_lossy(quorate_harness::writer::key(0).as_ref()).into_owned();
    let prefix = key.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned();
    assert!(prefix.len() > 2, "{key}");
    for (path, content) in &files {
        let text = String::from_utf8_lossy(content);
        let found = secrets.iter().find(|secret| text.contains(secret.as_str()));
        assert!(found.is_none(), "a private key is in {}", path.display());
        assert!(!text.contains(&prefix), "a key of a user is in {}", path.display());
    }
    let archive = sites.folder().join("east.tar.zst").display().to_string();
    terminal(sites, "east").expect(0, &["support-bundle", "-o", &archive]).await?;
    assert!(std::fs::metadata(&archive)?.len() > 10_000);
    Ok(())
}
