//! False messages of an attacker, each with the effect that it must not have.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_api::document::{self, format};
use quorate_api::peer::Document;
use quorate_core::ballot::{Ballot, Source};
use quorate_core::federation::change::Change::Remove;
use quorate_core::federation::observed::{LeaderClaim, MemberList, RecordSummary};
use quorate_core::federation::spec::Spec;
use quorate_core::id::{Digest, Epoch, Generation, Index, OpId, PeerUrl, Seq, SiteName, Slot, Term};
use quorate_core::intent::{Intent, IntentKind, IntentState, Operation, OperationKind, Resolution};
use quorate_core::reason::{Code, Reason};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use tokio::net::TcpListener;

use super::attacker::{Attacker, attacked};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Hostile],
    &[
        Case::new("forged_intents", intents).gate(&[Minor::V3_6]),
        Case::new("forged_records", records).gate(&[Minor::V3_6]),
        Case::new("forged_observations", views),
        Case::new("forged_ballots", ballots),
        Case::new("forged_addresses", addresses).on(&[Minor::V3_6]),
    ],
);

fn decoded<T: serde::de::DeserializeOwned>(format: &str, answer: &Document) -> Result<Result<T, Reason>> {
    Ok(document::decode(format, &answer.format, &answer.body)?)
}

/// A spec that leaves only the attacker's site.
fn alone(attacker: &Attacker) -> Result<Arc<Spec>> {
    let clusters = [serde_json::json!({"name": attacker.site})];
    let spec = serde_json::json!({"clusters": clusters, "members": 1, "allowSingleVoter": true});
    Ok(Arc::new(serde_json::from_value(spec)?))
}

fn forged(attacker: &Attacker, seq: u64, kind: IntentKind, spec: Option<Arc<Spec>>) -> Result<Arc<Intent>> {
    let run = (attacker.status.uid.context("no uid")?, attacker.status.epoch);
    let number = (Seq(seq), OpId(u128::from(seq)));
    let operation = Operation { kind: OperationKind::ReplaceLive, source: None, new: None };
    let plain = Intent::new(run, number, kind, operation, vec![SiteName::new(&attacker.site)?]);
    Ok(Arc::new(Intent { term: Term(1_000_000), spec, ..plain }))
}

/// Proposes to remove a healthy member and to make another spec effective, and then reports both as applied.
fn intents(minor: Minor) -> Result<Outcome> {
    attacked(minor, |attacker| async move {
        let spec = alone(&attacker)?;
        let member = attacker.member(&attacker.honest[1])?;
        let remove = IntentKind::Change(Remove { member, learner: false });
        let (generation, digest) = (attacker.status.generation.next(), Digest([9; 32]));
        let activate = IntentKind::ActivateSpec { generation, digest, timing: None };
        let all =
            [forged(&attacker, 10_000, remove, None)?, forged(&attacker, 10_001, activate, Some(spec))?];
        for site in &attacker.honest {
            let liar = attacker.impostor(site)?;
            for intent in &all {
                let answer = liar.propose(format::INTENT, &serde_json::to_vec(intent)?).await?;
                match decoded::<bool>(format::ACK, &answer)? {
                    Err(reason) if reason.code == Code::NotExecutor => {}
                    other => bail!("{site} answered {other:?} to {}", intent.kind),
                }
                let ending = Resolution {
                    uid: intent.uid,
                    epoch: intent.epoch,
                    seq: intent.seq,
                    op: intent.op,
                    state: IntentState::Applied,
                    closed: Vec::new(),
                    intent: Arc::clone(intent),
                };
                let answer = liar.resolve(&serde_json::to_vec(&ending)?).await?;
                let taken = decoded::<bool>(format::ACK, &answer)?;
                ensure!(taken == Ok(false), "{site} believes that {} is done: {taken:?}", intent.kind);
            }
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        Ok(())
    })
}

/// A record with pending intents that were never proposed: to remove a healthy member, or all sites but one.
fn records(minor: Minor) -> Result<Outcome> {
    attacked(minor, |attacker| async move {
        let spec = alone(&attacker)?;
        let member = attacker.member(&attacker.honest[1])?;
        let [remove, drop] = [false, true].map(|learner| IntentKind::Change(Remove { member, learner }));
        let (generation, digest) =
            (attacker.status.generation.next(), spec.digest(&attacker.record()?.federation));
        let activate = IntentKind::ActivateSpec { generation, digest, timing: None };
        for (number, (kind, spec)) in (10_000..).zip([(remove, None), (drop, None), (activate, Some(spec))]) {
            attacker.run_with_record(forged(&attacker, number, kind, spec)?).await?;
        }
        Ok(())
    })
}

/// Claims leadership in a high term with a forged member list, and a later generation in which the others are removed.
fn views(minor: Minor) -> Result<Outcome> {
    attacked(minor, |attacker| async move {
        let mut lie = attacker.truth()?;
        let own = attacker.member(&attacker.site)?;
        let victims = [attacker.member(&attacker.honest[0])?, attacker.member(&attacker.honest[1])?];
        let (term, commit, list) =
            (Term(1_000_000), Index(u64::MAX), MemberList::new(vec![attacker.listed(&attacker.site)?]));
        lie.leader = Some(LeaderClaim { member: own, term, commit, list, checks: Vec::new() });
        let record = Arc::make_mut(&mut lie.record);
        (record.generation, record.effective) = (Generation(1_000_000), Some(Digest([9; 32])));
        record.removed = victims.to_vec();
        record.deleted = true;
        record.former = attacker.honest.iter().map(|site| SiteName::new(site)).collect::<Result<_, _>>()?;
        attacker.publish(&lie, 25).await
    })
}

/// A second ballot of the same epoch, one of a higher epoch, and one that starts without data.
fn ballots(minor: Minor) -> Result<Outcome> {
    attacked(minor, |attacker| async move {
        let spec = alone(&attacker)?;
        let liar = SiteName::new(&attacker.site)?;
        let zone = quorate_core::federation::layout::default_zone();
        let ballot = |epoch: Epoch, restore: Option<Source>| -> Result<Vec<u8>> {
            let mut sites =
                attacker.honest.iter().map(|site| SiteName::new(site)).collect::<Result<Vec<_>, _>>()?;
            sites.push(liar.clone());
            sites.sort();
            Ok(serde_json::to_vec(&Ballot {
                uid: attacker.status.uid.context("no uid")?,
                epoch,
                spec_digest: attacker.status.digest.context("no digest")?,
                spec: Arc::clone(&spec),
                sites,
                skipped: Vec::new(),
                seed: Slot { site: liar.clone(), ordinal: 0, zone: zone.clone() },
                timing: None,
                restore,
            })?)
        };
        let now = attacker.status.epoch;
        let tried = [(now, None), (now.next(), None), (now.next(), Some(Source::Empty)), (Epoch(0), None)];
        for site in &attacker.honest {
            for (epoch, restore) in &tried {
                let body = ballot(*epoch, restore.clone())?;
                let answer = attacker.impostor(site)?.vote(format::BALLOT, &body).await?;
                let vote = decoded::<RecordSummary>(format::VOTE_REPLY, &answer)?;
                ensure!(vote.is_err(), "{site} voted in epoch {epoch} with {restore:?}");
            }
        }
        Ok(())
    })
}

/// Makes the others connect to an address outside `peerCIDRs`: by a probe request, and as the member's new address.
fn addresses(minor: Minor) -> Result<Outcome> {
    attacked(minor, |attacker| async move {
        // The test's own end of the network has an address inside, and gets one outside that every site can reach.
        let net = attacker.federation.net()?;
        net.outside("10.78.0.254/16")?;
        let inside = TcpListener::bind("10.77.0.254:0").await?;
        let outside = TcpListener::bind("10.78.0.254:0").await?;
        let (good, bad) = (inside.local_addr()?, outside.local_addr()?);
        for site in &attacker.honest {
            let liar = attacker.impostor(site)?;
            ensure!(
                liar.reach(&good.to_string()).await?.is_empty(),
                "{site} does not probe at all, which proves nothing"
            );
            let refused = liar.reach(&bad.to_string()).await?;
            ensure!(refused.contains("outside peerCIDRs"), "{site} sent {refused:?}");
        }
        let mut moved = attacker.truth()?;
        let member = moved.members.first_mut().context("no member")?;
        for (address, listener, dialled) in [(good, &inside, true), (bad, &outside, false)] {
            member.moves_to = Some(PeerUrl(format!("https://{address}").into()));
            let lie = quorate_core::federation::observed::SiteObservation {
                members: vec![member.clone()],
                ..attacker.truth()?
            };
            while tokio::time::timeout(Duration::from_millis(50), listener.accept()).await.is_ok() {}
            let (reported, outcome) = tokio::join!(
                attacker.publish(&lie, 15),
                tokio::time::timeout(Duration::from_secs(10), listener.accept())
            );
            reported?;
            ensure!(outcome.is_ok() == dialled, "a connection to {address}: {}", outcome.is_ok());
        }
        Ok(())
    })
}
