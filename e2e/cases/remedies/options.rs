//! A spec with which etcd does not start, or that quorate refuses, and what happens meanwhile.

use anyhow::{Context as _, Result, ensure};
use etcd_client::DeleteOptions;
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::programs::etcd;
use quorate_harness::sites::{FEDERATION, Sites, THREE, WAIT_TIMEOUT, on_sites};
use quorate_link::etcd::Refused;

use crate::support::operator::{ONE, eventually, operate};
use crate::support::planned::{apply, waits_for};
use crate::support::remedy::{asks_to_change, printed, run_command};
use crate::support::versions::{begin, install, own_programs, program_that_hangs, reach, running, want};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Reports],
    &[
        Case::new("a_bad_flag_is_taken_back::by_the_only_voter", bad_flag_alone).gate(&[Minor::V3_6]),
        Case::new("a_bad_flag_is_taken_back::by_the_first_of_three", bad_flag),
        Case::new("the_only_voter_hangs_until_its_flag_is_taken_back", hangs_alone).on(&[Minor::V3_6]),
        Case::new("a_new_member_does_not_get_a_refused_quota", refused_quota),
        Case::new("nospace_and_a_lost_disk_end_with_one_command", full_and_lost),
        Case::new("a_reverted_downgrade_is_cancelled", reverted_downgrade).on(&[Minor::V3_6]),
        Case::new("a_single_voter_changes_its_minor", single_upgrade).on(&[Minor::V3_5]),
    ],
);

const BAD_FLAG: &str = "etcd: {flags: {auth-token: \"jwt,priv-key=/missing.pem,sign-method=RS256\"}}";
const SMALL: &str = "etcd: {quotaBytes: 16777216}";
const MIB: usize = 1 << 20;

/// Waits until the member runs again although the flag is still in the spec, and checks what the status says.
async fn went_back(sites: &Sites, voters: usize) -> Result<()> {
    asks_to_change(sites, "east", "OptionsRejected", "spec.etcd").await?;
    let all = |status: &Status| status.arithmetic.alive == voters;
    sites.until_executor("all voters with the earlier options", all).await?;
    let text = eventually(async || {
        let text = printed(sites, "east").await?.decision;
        ensure!(text.contains("OptionsRejected"), "{text}");
        Ok(text)
    });
    let text = text.await?;
    ensure!(text.contains("auth") || text.contains("missing.pem"), "etcd's line is missing: {text}");
    Ok(())
}

fn bad_flag_alone(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.raise(&[]).await?;
        operator.fill("before", 5).await?;
        operator.apply(&operator.spec_with(&[BAD_FLAG]))?;
        went_back(operator, 1).await?;
        operator.fill("during", 5).await?;
        operator.apply(&operator.spec_with(&[]))?;
        operator.all_serve().await?;
        operator.has(&[("before", 5), ("during", 5)]).await
    })
}

fn hangs_alone(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        own_programs(operator, minor)?;
        install(operator, &ONE, &minor.to_string(), &program_that_hangs(operator, minor)?)?;
        operator.raise(&[]).await?;
        operator.fill("before", 5).await?;
        operator.apply(&operator.spec_with(&["etcd: {flags: {max-wals: \"9\"}}"]))?;
        operator.reports("QuorumLost").await?;
        operator.kill_agents(&ONE).await?;
        operator.apply(&operator.spec_with(&[]))?;
        operator.start_all().await?;
        operator.all_serve().await?;
        operator.has(&[("before", 5)]).await
    })
}

fn bad_flag(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        apply(&federation, &[BAD_FLAG])?;
        went_back(&federation, 3).await?;
        apply(&federation, &[])?;
        federation.settled(&THREE).await?;
        let kept = federation.etcds().iter().filter(|etcd| etcds.contains(etcd)).count();
        ensure!(kept == 2 && federation.members() == members, "{:#?}", federation.events());
        federation.end(&THREE, 0..).await
    })
}

fn refused_quota(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let client = federation.client("east").await?.with_deadline(WAIT_TIMEOUT);
        for number in 0..24 {
            client.put(&format!("big/{number}"), vec![b'x'; MIB]).await?;
        }
        federation
            .until_executor("large databases", |status| status.members.iter().all(|m| m.db_size > 24 << 20))
            .await?;
        apply(&federation, &[SMALL])?;
        waits_for(&federation, "QuotaTooSmall").await?;
        let [_, follower, _] = federation.leader_and_followers().await?;
        let old = federation.member(&follower)?;
        federation.wipe(&follower)?;
        let replaced =
            |status: &Status| status.arithmetic.alive == 3 && status.members.iter().all(|m| m.id != old);
        let status = federation.until_executor("another member", replaced).await?;
        federation.writes().await?;
        ensure!(status.members.iter().all(|m| m.quota > 24 << 20), "{:?}", status.members);
        ensure!(!federation.watch.has_reported(&["NOSPACE"]), "the new member has raised the alarm");
        apply(&federation, &[])?;
        federation.end(&THREE, 0..).await
    })
}

fn full_and_lost(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &[SMALL]);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let [leader, follower, _] = federation.leader_and_followers().await?;
        let client = federation.client(&leader).await?.with_deadline(WAIT_TIMEOUT);
        let mut refusal = None;
        for number in 0..100 {
            refusal = refusal.or(client.put(&format!("big/{number}"), vec![b'x'; MIB]).await.err());
        }
        let refusal = refusal.context("100 MiB fit into 16")?;
        ensure!(refusal.refused() == Some(Refused::NoSpace), "{refusal}");
        let old = federation.member(&follower)?;
        federation.wipe(&follower)?;
        federation.reported(&["DataLost=True", &old]).await?;
        client.streams().await?.delete("big/", Some(DeleteOptions::new().with_prefix())).await?;
        run_command(&federation, &leader, "AlarmActive", &[FEDERATION, "--timeout", "170"]).await?;
        federation.writes().await?;
        federation.replaced(&follower, &old, &THREE).await?;
        // The two voters are restarted while the alarm refuses all writes.
        federation.end_after_outage(&THREE, -1, -2..).await
    })
}

/// The agents that have enabled it are restarted, and `allowDowngrade` goes with the version.
fn reverted_downgrade(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, minor).await?;
        install(&federation, &THREE, "3.5", &etcd(Minor::V3_5)?)?;
        want(&federation, "3.5", &["update: {soakSeconds: 600, allowDowngrade: true}"])?;
        federation
            .wait_for("the downgrade", || Ok((federation.count("DowngradeEnabled") > 0).then_some(())))
            .await?;
        federation.kill_agents(&THREE).await?;
        want(&federation, "3.6", &[])?;
        federation.start_all().await?;
        let cancelled = || Ok((federation.count("DowngradeCancelled") > 0).then_some(()));
        federation.wait_for("the end of the downgrade", cancelled).await?;
        reach(&federation, "3.6").await?;
        let [_, follower, _] = federation.leader_and_followers().await?;
        let old = federation.member(&follower)?;
        federation.wipe(&follower)?;
        federation.replaced(&follower, &old, &THREE).await?;
        federation.end(&THREE, 0..).await
    })
}

fn single_upgrade(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        own_programs(operator, minor)?;
        install(operator, &ONE, "3.6", &etcd(Minor::V3_6)?)?;
        operator.raise(&[]).await?;
        operator.fill("before", 5).await?;
        operator.apply(&operator.spec_with(&["update: {soakSeconds: 0}"]).replace("\"3.5\"", "\"3.6\""))?;
        let status = operator.until_executor("etcd 3.6", |status| running(status, "3.6") == 1).await?;
        ensure!(status.backup.revision.is_some(), "it was upgraded without a backup");
        operator.all_serve().await?;
        operator.has(&[("before", 5)]).await
    })
}
