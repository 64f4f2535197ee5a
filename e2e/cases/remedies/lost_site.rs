//! A machine is destroyed, and another one is set up afterwards: docs/operate/replace-a-lost-site.md.

use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::condition::Status;
use quorate_core::remedy::{Action, LOST_MEMBERS};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::TRUST_DOMAIN;
use quorate_harness::page::{self, Line, Runner};
use quorate_harness::sites::{FEDERATION, FOUR, PACE, Sites, THREE, UP, on_sites};
use quorate_harness::writer::Writer;
use quorate_link::pki::{Leaf, SitePki};
use quorate_verdict::limits;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::support::operator::quorate;
use crate::support::remedy::{printed, remedies};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("comes_back_under_a_new_name", new_name).gate(&[Minor::V3_6]),
        Case::new("comes_back_under_its_name", same_name),
    ],
);

const STAY: [&str; 2] = ["east", "west"];

/// Writes the configuration of these sites, with each other as the only peers.
fn introduce(sites: &Sites, names: &[&str]) -> Result<()> {
    for name in names {
        let site = sites.site(name)?;
        let mut peers = sites.mesh.peers_of(site);
        peers.retain(|(peer, _)| names.contains(&peer.as_str()));
        sites.mesh.configure(site, &peers)?;
    }
    Ok(())
}

/// Three voters that know of no other site, with a writer at east and west. Then north is destroyed.
async fn lose_north(sites: Arc<Sites>) -> Result<(TestFederation, String)> {
    introduce(&sites, &THREE)?;
    for name in THREE {
        sites.site(name)?.pki()?.trust().forget("south")?;
        sites.site(name)?.apply(FEDERATION, &sites.one_voter_each(&THREE))?;
        sites.start(name).await?;
    }
    sites.settled(&THREE).await?;
    if sites.leader().await? == "north" {
        sites.move_leader("north", "east").await?;
        sites.until_executor("another leader", |status| status.observed_from == "east").await?;
    }
    let clients = vec![sites.client("east").await?, sites.client("west").await?];
    let writer = Writer::paced(clients, sites.clock, PACE);
    let federation = TestFederation::with_writer(sites, writer);
    federation.writes().await?;
    federation.saved().await?;
    let old = federation.member("north")?;
    federation.kill_site("north").await?;
    let missed = |status: &Status| status.arithmetic.alive == 2;
    federation.until("a missing voter", |now| now.len() == 2 && now.values().all(missed)).await?;
    let status = printed(&federation, "east").await?;
    ensure!(
        status.arithmetic.can_lose_clusters.is_empty(),
        "another loss is tolerated: {:?}",
        status.arithmetic
    );
    let starts = status.conditions.iter().find(|condition| condition.reason == "Starting");
    ensure!(starts.is_none(), "a member without a machine is starting: {starts:?}");
    Ok((federation, old))
}

/// A new machine with new roots and a running agent.
async fn set_up(sites: &Sites, name: &str) -> Result<()> {
    let site = sites.site(name)?;
    for folder in [site.state(), site.manifests()] {
        std::fs::remove_dir_all(&folder)?;
        std::fs::create_dir(&folder)?;
    }
    SitePki::init(&site.state(), name, TRUST_DOMAIN)?
        .ensure(&Leaf::User { name: "demo".to_owned() }, &site.user_pair())?;
    introduce(sites, &["east", "west", name])?;
    sites.start(name).await
}

/// A command of the page at its machine, which is `new` for south.
fn command(sites: &Sites, line: &Line, new: &str, token: &str) -> Result<Command> {
    let site = sites.site(if line.place == "south" { new } else { &line.place })?;
    let text = line.command.replace("/etc/quorate/quorate.yaml", &site.config().to_string_lossy());
    let mut command = Command::from(sites.mesh.command(site));
    command.args(text.replace("<token>", token).split(' ').skip(1));
    command.stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
    Ok(command)
}

/// Runs the commands of the page. `remedy` is the command that the status has named, if any.
async fn connect(sites: &Sites, new: &str, remedy: Option<&str>) -> Result<()> {
    for pair in page::commands("operate/replace-a-lost-site.md", Runner::LostMachine)?.chunks(2) {
        let [invite, accept] = pair else { bail!("an invitation is not accepted: {pair:?}") };
        ensure!(
            remedy.is_none_or(|remedy| invite.command.starts_with(remedy)),
            "{invite:?} is not {remedy:?}"
        );
        let mut waiting = command(sites, invite, new, "")?.spawn()?;
        let mut lines = BufReader::new(waiting.stdout.take().context("no output")?).lines();
        let token = tokio::time::timeout(UP, lines.next_line()).await??.context("no token")?;
        ensure!(command(sites, accept, new, &token)?.output().await?.status.success(), "{accept:?} failed");
        ensure!(tokio::time::timeout(UP, waiting.wait()).await??.success(), "{invite:?} failed");
    }
    Ok(())
}

/// Until the third voter is promoted, no write fails and no voter is restarted. The first restart follows within
/// milliseconds, so the order of the events decides, not the moment at which they are read.
async fn undisturbed_until_promoted(federation: &TestFederation) -> Result<()> {
    let before = federation.writer.failures();
    let first =
        |name| federation.events().iter().find(|logged| logged.event == name).map(|logged| logged.timestamp);
    let promotion = federation.wait_for("the promotion", || Ok(first("LearnerPromoted"))).await?;
    ensure!(
        first("Restarting").is_none_or(|restart| promotion < restart),
        "one of two voters was restarted: {:#?}",
        federation.events()
    );
    let writer = &federation.writer;
    ensure!(writer.failures_before(promotion) == before, "a write has failed: {:?}", writer.last_error());
    Ok(())
}

/// Does the rest of the page. The two old voters are restarted only once there is a third, and writes go on.
async fn replace_site(
    federation: &TestFederation,
    old: &str,
    new: &str,
    rest: impl Future<Output = Result<()>>,
) -> Result<Outcome> {
    let (begun, voters) = (federation.now(), ["east", "west", new]);
    federation.mark();
    tokio::try_join!(rest, undisturbed_until_promoted(federation))?;
    let three = |status: &Status| status.arithmetic.alive == 3 && status.members.iter().all(|m| m.id != old);
    federation.until_executor("three voters", three).await?;
    let took_s = federation.now().saturating_sub(begun).as_secs();
    federation
        .wait_for("certificates of its own", || Ok((federation.count("SponsorshipEnded") > 0).then_some(())))
        .await?;
    federation.settled(&voters).await?;
    ensure!(
        federation.count("Restarting") == 2,
        "not one restart for each old voter: {:#?}",
        federation.events()
    );
    let gap = federation.check_gap("lost_site_gap_ms", begun)?;
    println!("three voters after {took_s} s; the longest gap was {} ms", gap.ms());
    limits::check("lost_site_s", took_s).map_err(|missed| anyhow::anyhow!("{missed}"))?;
    federation.planned_since(begun);
    federation.end(&voters, 0..).await
}

fn new_name(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let (federation, old) = lose_north(sites).await?;
        set_up(&federation, "south").await?;
        let rest = async {
            connect(&federation, "south", None).await?;
            let apply = |east: &str| {
                let spec = federation.spec(&[east, "west", "south"], &[]);
                ["east", "west", "south"]
                    .iter()
                    .try_for_each(|site| federation.site(site)?.apply(FEDERATION, &spec))
            };
            apply("east")?;
            let lost =
                remedies(&federation, "east", "LostMemberUnconfirmed", Action::ChangeSpec).await?.remove(0);
            ensure!(lost.field.as_deref() == Some(LOST_MEMBERS), "{lost:?}");
            apply(&format!("east, lostMembers: [{}]", lost.value.context("no value")?))
        };
        Box::pin(replace_site(&federation, &old, "south", rest)).await
    })
}

fn same_name(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (federation, old) = lose_north(sites).await?;
        let config = federation.site("east")?.config().display().to_string();
        let live =
            quorate(&federation, "east", &["mesh", "invite", "--config", &config, "--replace", "west"])
                .await?;
        ensure!(live.status.code() == Some(3), "a site that answers can be replaced: {live:?}");
        set_up(&federation, "north").await?;
        federation.site("north")?.apply(FEDERATION, &federation.one_voter_each(&THREE))?;
        let mut named = None;
        for site in STAY {
            let all = remedies(&federation, site, "RootsDiffer", Action::Command).await?;
            named = all
                .into_iter()
                .filter_map(|remedy| remedy.command)
                .find(|command| command.contains("invite"));
        }
        let named = named.context("no command for machines")?;
        Box::pin(replace_site(&federation, &old, "north", connect(&federation, "north", Some(&named)))).await
    })
}
