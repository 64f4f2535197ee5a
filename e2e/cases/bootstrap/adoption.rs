//! Adopts an etcd that quorate did not create, and removes its original members.

use std::future::Future;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::external::{self, ExternalEtcd, file, report};
use quorate_harness::mesh::{CLIENT_PORT, NAMESPACE, Site};
use quorate_harness::page::{self, Runner};
use quorate_harness::process::Kind;
use quorate_harness::programs::binary;
use quorate_harness::sites::{FEDERATION, THREE, UP, WAIT_TIMEOUT, beside_external};
use quorate_link::clock::Clock;
use quorate_link::etcd::PeerPort;
use quorate_link::pki::{Leaf, Pair, SitePki};
use quorate_link::tls::EtcdTls;
use serde_json::Value;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("one_external_member", one).gate(&[Minor::V3_6]),
        Case::new("three_external_members", three),
        Case::new("extended_and_returned", given_back),
        Case::new("agents_die_meanwhile", agents_die),
        Case::new("signed_by_hand_as_documented", as_documented),
    ],
);

const ADDED: [&str; 6] =
    ["LearnerAdded", "LearnerPromoted", "LearnerAdded", "LearnerPromoted", "LearnerAdded", "LearnerPromoted"];

/// An external etcd with this many members and a writer, and three sites whose agents have no federation yet.
fn beside<F>(
    minor: Minor,
    members: u16,
    case: impl FnOnce(TestFederation, ExternalEtcd) -> F + Send,
) -> Result<Outcome>
where
    F: Future<Output = Result<Outcome>>,
{
    beside_external(minor, |sites| async move {
        let external = ExternalEtcd::start(&sites, members).await?;
        sites.start_all().await?;
        let writer = external.writer(&sites).await?;
        case(TestFederation::with_writer(sites, writer), external).await
    })
}

/// Applies the manifest that `quorate adopt` has written at the other sites too.
fn apply_elsewhere(federation: &TestFederation, at: &str, manifest: &str) -> Result<()> {
    let mut others = federation.mesh.sites.iter().filter(|site| site.name != at);
    others.try_for_each(|site| site.apply(&file(), manifest))
}

/// Checks that only our members are listed, that the old ones have exited by themselves, and the cluster id.
async fn let_go(federation: &TestFederation, external: &ExternalEtcd, cluster: &str) -> Result<()> {
    federation.settled(&THREE).await?;
    let removals = vec!["VoterRemoved"; usize::from(external.members)];
    federation.took(&[&ADDED[..], &removals].concat()).await?;
    federation.mesh.run.gone(external::NAME, &[Kind::Etcd], UP).await?;
    let ids: Vec<String> = federation.watch.cluster_ids().into_iter().collect();
    ensure!(ids == [cluster], "these clusters were seen: {ids:?}, not {cluster} alone");
    for voter in federation.voters().await? {
        let found = format!("{:x}", voter.status().await?.header.cluster_id);
        ensure!(found == cluster, "{} is of cluster {found}, not of {cluster}", voter.endpoint());
    }
    Ok(())
}

/// A whole adoption without a fault; gaps of the writer count as planned.
async fn taken_over(federation: &TestFederation, external: &ExternalEtcd, at: &str) -> Result<String> {
    let cluster = external.cluster_id().await?;
    let begun = federation.now();
    let manifest = external.hand_over(federation.site(at)?).await?;
    apply_elsewhere(federation, at, &manifest)?;
    let_go(federation, external, &cluster).await?;
    federation.planned_since(begun);
    Ok(manifest)
}

/// One member, after a dry run that changes nothing.
fn one(minor: Minor) -> Result<Outcome> {
    beside(minor, 1, |federation, external| async move {
        dry_run(&federation, &external).await?;
        taken_over(&federation, &external, "west").await?;
        federation.end(&THREE, 0..=0).await
    })
}

/// Two members join, and leave again; the same federation then replaces the external members.
fn given_back(minor: Minor) -> Result<Outcome> {
    beside(minor, 3, |federation, external| async move {
        let site = federation.site("west")?;
        let manifest = external.hand_over(site).await?;
        ensure!(manifest.contains("    clusterId:"), "another manifest: {manifest}");
        for (mode, own) in [("Extend", 2), ("Return", 0)] {
            let changed = manifest.replace("    clusterId:", &format!("    mode: {mode}\n    clusterId:"));
            federation.mesh.sites.iter().try_for_each(|site| site.apply(&file(), &changed))?;
            let there = |status: &Status| {
                let external = status.members.iter().filter(|m| m.zone == "external").count();
                (external, status.arithmetic.alive, status.members.len()) == (3, 3 + own, 3 + own)
                    && status.decision == "Done"
            };
            federation.until(mode, |all| all.len() == THREE.len() && all.values().all(there)).await?;
            if own > 0 {
                let is_saved =
                    |status: &Status| status.backup.revision.is_some() && status.endpoints.len() == own;
                federation
                    .until("a backup beside an external leader", |all| all.values().all(is_saved))
                    .await?;
            }
        }
        federation.mesh.sites.iter().try_for_each(|site| site.apply(&file(), &manifest))?;
        federation.settled(&THREE).await?;
        federation.end(&THREE, 1..=1).await
    })
}

/// A dry run reports what is missing, or what would be done, and changes nothing. So does a refused run.
async fn dry_run(federation: &TestFederation, external: &ExternalEtcd) -> Result<()> {
    let (site, ca) = (federation.site("west")?, external.ca());
    let outsider = SitePki::init(&federation.folder().join("stranger"), "x", "x.test")?;
    let wrong = Pair::at(outsider.folder(), "peer-ca");
    let key = wrong.key.display().to_string();
    let refused = external.adopt(site, &wrong.cert, &["--peer-ca-key", &key, "--yes"]).await?;
    let reported = report(&refused)?;
    ensure!(refused.status.code() == Some(3), "a wrong peer CA is no reason to refuse: {reported:#}");
    let all = reported["checks"].as_array().context("no checks")?;
    let missing: Vec<&Value> = all.iter().filter(|check| check["verdict"] == "missing").collect();
    ensure!(missing.len() == 1 && missing[0]["what"] == "peer ports", "not the peer ports: {missing:?}");

    let key = ca.key.display().to_string();
    let dry_run_output = external.adopt(site, &ca.cert, &["--peer-ca-key", &key]).await?;
    let reported = report(&dry_run_output)?;
    ensure!(dry_run_output.status.success(), "a dry run found something missing: {reported:#}");
    ensure!(
        reported["clusterId"].as_str() == Some(&external.cluster_id().await?),
        "another cluster: {reported:#}"
    );
    // Three learners, three promotions, a transfer of leadership, and only on request the removal.
    let replacing = report(&external.adopt(site, &ca.cert, &["--peer-ca-key", &key, "--replace"]).await?)?;
    for (reported, steps) in [(&reported, 7), (&replacing, 8)] {
        ensure!(reported["plan"].as_array().map(Vec::len) == Some(steps), "not the whole plan: {reported:#}");
    }
    for reported in [report(&refused)?, reported] {
        ensure!(reported["written"].as_array().is_some_and(Vec::is_empty), "it has written: {reported:#}");
    }
    ensure!(!site.manifests().join(format!("{}.yaml", file())).exists(), "a dry run applied a manifest");
    for client in external.clients().await? {
        let list = client.member_list(true).await?.members;
        ensure!(list.len() == usize::from(external.members), "the members have changed: {list:?}");
    }
    Ok(())
}

/// Runs the commands of docs/operate/adopt.md: the check, and an adoption in which no agent has the key of the CA.
fn as_documented(minor: Minor) -> Result<Outcome> {
    beside(minor, 1, |federation, external| async move {
        let lines = page::commands("operate/adopt.md", Runner::Adoption)?;
        let [check, prepare, sign] = lines.as_slice() else { bail!("not three commands: {lines:?}") };
        let cluster = external.cluster_id().await?;
        let site = federation.site("west")?;
        let (home, ca, user) = (federation.folder().join("operator"), external.ca(), external.user());
        std::fs::create_dir(&home)?;
        std::os::unix::fs::symlink(binary()?.canonicalize()?, home.join("quorate"))?;
        for (name, pair) in [("ca", &ca), ("peer-ca", &ca), ("client", &user)] {
            let copy = Pair::at(&home, name);
            std::fs::copy(&pair.cert, copy.cert)?;
            std::fs::copy(&pair.key, copy.key)?;
        }
        let check = check
            .command
            .replace("etcd/main", &format!("{NAMESPACE}/{FEDERATION}"))
            .replace("https://10.0.0.5:2379", &external.endpoint(0))
            .replace("/etc/quorate/quorate.yaml", &site.config().display().to_string());
        let written = site.manifests().join(format!("{}.yaml", file()));
        shell(&home, &check)?;
        ensure!(!written.exists(), "the check applied a manifest");
        shell(&home, &check.replace("--peer-ca-key peer-ca.key", "--replace --yes"))?;
        apply_elsewhere(&federation, "west", &std::fs::read_to_string(written)?)?;

        let folder = site.state().join("adopt").join(file());
        shell(&folder, &prepare.command)?;
        let sign = sign.command.replace("~/peer-ca.key", &ca.key.display().to_string());
        let adopted = || {
            sign_requests(&folder, &sign)?;
            Ok(federation.steps().iter().any(|step| step == "VoterRemoved").then_some(()))
        };
        federation.wait_for("an adoption with certificates that are signed by hand", adopted).await?;
        let_go(&federation, &external, &cluster).await?;
        federation.end(&THREE, 0..=0).await
    })
}

/// Runs the page's command for each request that has no certificate yet.
fn sign_requests(folder: &Path, command: &str) -> Result<()> {
    // The folder appears with the first request.
    for entry in std::fs::read_dir(folder.join("requests")).into_iter().flatten() {
        let request = entry?.file_name();
        if let Some(name) = request.to_str().and_then(|name| name.strip_suffix(".csr"))
            && !folder.join(format!("signed/{name}.crt")).exists()
        {
            shell(folder, &command.replace("west-main-west-0-server", name))?;
        }
    }
    Ok(())
}

/// Runs a command in a folder, which is also on its PATH.
fn shell(folder: &Path, command: &str) -> Result<()> {
    let script = format!("PATH=\"$PWD:$PATH\"\n{command}");
    let output = Command::new("sh").args(["-ec", &script]).current_dir(folder).output()?;
    let (text, error) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command}\nended with {}:\n{text}{error}", output.status);
    Ok(())
}

/// Three members; afterwards the trust in their CA is removed, without a restart.
fn three(minor: Minor) -> Result<Outcome> {
    beside(minor, 3, |federation, external| async move {
        let manifest = taken_over(&federation, &external, "east").await?;
        let uid = federation.watch.statuses()["east"].uid.context("no uid")?.to_string();
        for site in &federation.mesh.sites {
            ensure!(!on_own_roots(&federation, site, &uid).await?, "{} dropped the old CA early", site.name);
            ensure!(
                flag(&federation, &site.name, "peer-cert-allowed-cn").is_none(),
                "the common name is pinned"
            );
        }

        // etcd reads certificates at each handshake, so the external ones are removed together with spec.adopt.
        let (etcds, generation) = (federation.etcds(), federation.generation());
        let (without, _) = manifest.split_once("  adopt:").context("no adopt in the manifest")?;
        federation.mesh.sites.iter().try_for_each(|site| site.apply(&file(), without))?;
        federation.effective(&federation.names, generation).await?;
        let clock = Clock::start();
        for site in &federation.mesh.sites {
            while !on_own_roots(&federation, site, &uid).await? {
                ensure!(clock.elapsed() < WAIT_TIMEOUT, "{} still uses the old CA", site.name);
                tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            }
        }
        federation.settled(&THREE).await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted for that");

        federation.observer.margin_was(1)?;

        // What etcd reads only at start-up changes at its next start.
        let leader = federation.leader().await?;
        let follower = federation.other_than(&[&leader])?;
        federation.mesh.run.kill(&follower, Kind::Member);
        let pinned = || Ok(flag(&federation, &follower, "peer-cert-allowed-cn").map(drop));
        federation.wait_for("a follower that pins the common name again", pinned).await?;
        let bundle = federation.site(&follower)?.member(FEDERATION, &format!("{FEDERATION}-{follower}-0"));
        ensure!(bundle.exists(), "{} is gone", bundle.display());
        federation.settled(&THREE).await?;
        federation.observer.forget();
        federation.end(&THREE, 1..=1).await
    })
}

/// The value of a flag of the etcd at a site.
fn flag(federation: &TestFederation, site: &str, name: &str) -> Option<String> {
    federation.mesh.run.of(site, Kind::Etcd).first()?.flag(name).map(str::to_owned)
}

/// Whether the peer port of a site presents a certificate of that site's own root, and accepts one of ours.
async fn on_own_roots(federation: &TestFederation, site: &Site, uid: &str) -> Result<bool> {
    let pair = Pair::at(&federation.folder().join("probe"), &site.name);
    let pki = site.pki()?;
    pki.ensure(&Leaf::Probe { uid: uid.to_owned() }, &pair)?;
    let tls = EtcdTls::load(pki.trust().peer_path(&site.name), pair)?;
    let url = format!("https://{FEDERATION}-{0}-0.{0}.quorate.test:2380", site.name);
    let port = PeerPort::new(&url, tls)?.at(format!("{}:{}", site.address, CLIENT_PORT + 1));
    Ok(port.probe().await.is_ok())
}

/// The agent that represents the external members dies twice: after a learner was added, and between the removals.
/// Meanwhile writes continue and nothing is removed; afterwards the adoption ends as it does without a fault.
fn agents_die(minor: Minor) -> Result<Outcome> {
    beside(minor, 3, |federation, external| async move {
        let cluster = external.cluster_id().await?;
        let manifest = external.hand_over(federation.site("east")?).await?;
        apply_elsewhere(&federation, "east", &manifest)?;
        for step in ["LearnerAdded", "VoterRemoved"] {
            let taken = || Ok(federation.steps().iter().any(|taken| taken == step).then_some(()));
            federation.wait_for(step, taken).await?;
            federation.kill_agents(&["east"]).await?;
            federation.writes().await?;
            federation.start("east").await?;
        }
        let_go(&federation, &external, &cluster).await?;
        federation.end(&THREE, 1..=1).await
    })
}
