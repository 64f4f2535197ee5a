//! Two sites and a tiebreaker (rule I23), on machines without DNS records.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::sites::{FEDERATION, Sites, backup_folder, on_sites};
use quorate_harness::verify::verify;
use quorate_harness::watch::Statuses;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::{Leaf, Root};
use quorate_link::tls::EtcdTls;

use crate::support::operator::{eventually, quorate};
use crate::support::versions;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("admits_applications_only_without_its_role", admission).gate(&[Minor::V3_6]),
        Case::new("joins_without_the_rights_of_root", unprivileged),
        Case::new("never_leads_in_planned_work", planned).on(&[Minor::V3_5]),
        Case::new("is_the_only_survivor_and_has_no_key", survivor).on(&[Minor::V3_6]),
        Case::new("is_far_away", far).on(&[Minor::V3_6]),
    ],
);

/// The tiebreaker is the first by name, which would bootstrap and lead otherwise.
const SITES: [&str; 3] = ["aside", "east", "west"];
const ASIDE: &str = SITES[0];
const CLUSTERS: [&str; 3] = ["aside, role: Tiebreaker", "east", "west"];

/// The checks of the harness read every voter, so they get the certificate of an agent at the tiebreaker.
async fn begin(sites: Arc<Sites>, more: &[&str]) -> Result<TestFederation> {
    let aside = sites.site(ASIDE)?;
    aside.pki()?.ensure(&Leaf::AgentEtcdClient, &aside.user_pair())?;
    let spec = sites.spec(&CLUSTERS, more);
    TestFederation::with_spec(sites, &spec, &SITES).await
}

fn forget_names(sites: &Sites) -> Result<()> {
    SITES.iter().try_for_each(|at| SITES.iter().try_for_each(|of| sites.forget_name(at, of)))
}

/// Whether the tiebreaker, which has to serve, admits an application with a certificate of this site.
async fn admits(sites: &Sites, of: &str) -> Result<bool> {
    let (aside, pair) = (sites.site(ASIDE)?, quorate_link::pki::Pair::at(sites.folder(), of));
    sites.site(of)?.pki()?.ensure(&Leaf::User { name: "application".to_owned() }, &pair)?;
    let tls = EtcdTls::load(aside.pki()?.root_path(Root::Client), pair)?;
    let url = format!("https://{}:2379", aside.address);
    let read = async { EtcdClient::connect(&url, &tls).await?.barrier().await }.await;
    aside.client().await?.barrier().await?;

    Ok(read.is_ok())
}

fn admission(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        forget_names(&sites)?;
        let federation = begin(sites, &[]).await?;
        ensure!(federation.leader().await? == "east", "the bootstrap was elsewhere");
        ensure!(!federation.observer.etcd_logged("failed to resolve"), "etcd has waited for a name");
        ensure!(
            !admits(&federation, ASIDE).await? && !admits(&federation, "west").await?,
            "an application is admitted"
        );
        // The JSON gateway of etcd connects to its own port, and is refused too.
        let own = format!("\"remote-addr\":\"{}:", federation.site(ASIDE)?.address);
        let log = std::fs::read_to_string(federation.volume(ASIDE)?.join("etcd.log"))?;
        let is_refusal = |line: &str| line.contains("incompatible key usage") && !line.contains(&own);
        ensure!(log.lines().any(is_refusal), "the cause was not the certificate");
        for (clusters, endpoints) in [(SITES, 3), (CLUSTERS, 2)] {
            federation.change(&federation.spec(&clusters, &[]), &SITES).await?;
            eventually(async || {
                let admitted = [admits(&federation, ASIDE).await?, admits(&federation, "west").await?];
                ensure!(admitted == [endpoints == 3; 2], "{clusters:?}: {admitted:?}");
                Ok(())
            })
            .await?;
            federation
                .until("the endpoints", |now| now.values().all(|status| status.endpoints.len() == endpoints))
                .await?;
        }
        federation.end(&SITES, 0..=1).await
    })
}

/// Its etcd gets no hosts file, and compares the peer URLs as text after half a minute.
fn unprivileged(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        forget_names(&sites)?;
        let (program, binary) = (sites.site(ASIDE)?.program(), sites.mesh.binary().display());
        std::fs::write(
            &program,
            format!("#!/bin/sh\nexec setpriv --bounding-set=-sys_admin --inh-caps=-all '{binary}' \"$@\"\n"),
        )?;
        std::fs::set_permissions(program, std::fs::Permissions::from_mode(0o755))?;
        let federation = begin(sites, &[]).await?;
        ensure!(federation.observer.etcd_logged("failed to resolve"), "etcd had all names");
        federation.end(&SITES, 0..).await
    })
}

async fn succeeds(sites: &Sites, site: &str, args: &[&str]) -> Result<String> {
    let output = quorate(sites, site, args).await?;
    ensure!(output.status.success(), "{args:?} at {site}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// An upgrade, a rotation, five voters, and a hibernation.
fn planned(minor: Minor) -> Result<Outcome> {
    const FIVE: [&str; 5] = [ASIDE, "east", "east", "west", "west"];
    on_sites(minor, &SITES, |sites| async move {
        forget_names(&sites)?;
        versions::own_programs(&sites, minor)?;
        versions::install(&sites, &SITES, "3.6", &quorate_harness::programs::etcd(Minor::V3_6)?)?;
        let federation = begin(sites, &[]).await?;
        let spec = |more: &[&str]| {
            federation
                .spec(&CLUSTERS, &[&["update: {soakSeconds: 1}"], more].concat())
                .replace("\"3.5\"", "\"3.6\"")
        };
        federation.apply(&spec(&[]))?;
        versions::reach(&federation, "3.6").await?;
        succeeds(&federation, ASIDE, &["certs", "rotate"]).await?;
        federation.change(&spec(&["members: 5"]), &FIVE).await?;
        ensure!(!admits(&federation, ASIDE).await?, "the new roots admit applications");
        let log = std::fs::read_to_string(federation.volume(ASIDE)?.join("etcd.log"))?;
        ensure!(log.contains("became follower") && !log.contains("became leader"), "the tiebreaker has led");

        let acknowledged = federation.writer.stop().await;
        federation.apply(&spec(&["members: 5", "hibernate: true"]))?;
        let is_sealed = |status: &Status| status.hibernated.as_ref().is_some_and(|stopped| stopped.sealed);
        federation.until("the seal", |now| now.values().all(is_sealed)).await?;
        federation.apply(&spec(&["members: 5"]))?;
        federation.settled(&FIVE).await?;
        federation.until_executor("another leader", |status| status.observed_from != ASIDE).await?;
        let lost = verify(&federation.voters().await?, acknowledged).await?.lost;
        Ok(Outcome { acknowledged, lost, voters: 5, cluster_ids: 1, ..Outcome::default() })
    })
}

/// It keeps backups that it cannot read, starts the recovered etcd from its own data, and hands that over.
fn survivor(minor: Minor) -> Result<Outcome> {
    const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    on_sites(minor, &SITES, |sites| async move {
        forget_names(&sites)?;
        let federation =
            begin(sites, &[&format!("backup: {{encryption: {{recipients: [{RECIPIENT}]}}}}")]).await?;
        let folder = backup_folder(federation.site(ASIDE)?).display().to_string();
        eventually(async || {
            let refusal = quorate(&federation, ASIDE, &["snapshot", "verify", &folder]).await?.stderr;
            ensure!(String::from_utf8_lossy(&refusal).contains("is encrypted"), "no encrypted backup");
            Ok(())
        })
        .await?;
        let acknowledged = federation.writer.stop().await;
        federation.client(ASIDE).await?.barrier().await?;
        for site in ["east", "west"] {
            federation.kill_site(site).await?;
        }
        federation.expect_another_cluster();
        let recover =
            ["recover", FEDERATION, "--lost-site=east", "--lost-site=west", "--yes", "--wait=false"];
        eventually(async || succeeds(&federation, ASIDE, &recover).await).await?;
        let is_new =
            |now: &Statuses| now.values().all(|status| status.epoch.0 == 2 && status.leader.is_some());
        federation.until("a new etcd at the tiebreaker", is_new).await?;
        let warns = |now: &Statuses| {
            now.values().flat_map(|status| &status.warnings).any(|found| found.reason == "OnlyTiebreakers")
        };
        federation.until("the warning", warns).await?;
        let refusal = quorate(&federation, ASIDE, &["endpoints"]).await?.stderr;
        ensure!(String::from_utf8_lossy(&refusal).contains("I23"), "{}", String::from_utf8_lossy(&refusal));

        let file = federation.site(ASIDE)?.manifests().join(format!("{FEDERATION}.yaml"));
        federation.apply(&std::fs::read_to_string(file)?)?;
        for site in ["east", "west"] {
            federation.start(site).await?;
        }
        federation.until("all sites in the new etcd", |now| now.len() == 3 && is_new(now)).await?;
        federation.settled(&SITES).await?;
        federation.until("the end of the warning", |now| !warns(now)).await?;
        federation.until_executor("another leader", |status| status.observed_from != ASIDE).await?;
        let lost = verify(&federation.voters().await?, acknowledged).await?.lost;
        Ok(Outcome { acknowledged, lost, voters: 3, cluster_ids: 2, ..Outcome::default() })
    })
}

/// `doctor` says what the distance costs. The times of writes are printed, in turn with a near and a far tiebreaker.
fn far(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        let wan = sites.stretch()?;
        let distance = |ms| ["east", "west"].map(|site| wan.set_rtt(ASIDE, site, Duration::from_millis(ms)));
        distance(30);
        let federation = begin(sites, &[]).await?;
        eventually(async || {
            let text = String::from_utf8(quorate(&federation, "west", &["doctor"]).await?.stdout)?;
            ensure!(text.contains("the tiebreaker is 3"), "{text}");
            Ok(())
        })
        .await?;
        let (client, mut times) = (federation.client("east").await?, [Vec::new(), Vec::new()]);
        for (ms, at) in [(0, 0), (30, 1)].repeat(10) {
            distance(ms);
            for _ in 0..100 {
                let clock = Clock::start();
                client.put("timed", "").await?;
                times[at].push(clock.elapsed());
            }
        }
        let median = |all: &mut Vec<Duration>| {
            all.sort();
            all.get(all.len() / 2).copied().context("no write")
        };
        let (near, far) = (median(&mut times[0])?, median(&mut times[1])?);
        println!(
            "median of a write: {near:?} with a near tiebreaker, {far:?} with a far one: {:.2} times",
            far.div_duration_f64(near)
        );
        federation.end(&SITES, 0..).await
    })
}
