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
use quorate_e2e::suite::{ALL, Case, Minor, Outcome};
use tokio::net::TcpListener;

use crate::siege::{Siege, besieged};

pub(crate) const CASES: &[Case] = &[
    Case { name: "words::intents", minors: ALL, short: Some(Minor::V3_6), run: intents },
    Case { name: "words::memories", minors: ALL, short: Some(Minor::V3_6), run: memories },
    Case { name: "words::views", minors: ALL, short: None, run: views },
    Case { name: "words::ballots", minors: ALL, short: None, run: ballots },
    Case { name: "words::addresses", minors: &[Minor::V3_6], short: None, run: addresses },
];

fn said<T: serde::de::DeserializeOwned>(format: &str, answer: &Document) -> Result<Result<T, Reason>> {
    Ok(document::decode(format, &answer.format, &answer.body)?)
}

/// A spec that leaves only the attacker's site.
fn alone(siege: &Siege) -> Result<Arc<Spec>> {
    let clusters = [serde_json::json!({"name": siege.liar})];
    let spec = serde_json::json!({"clusters": clusters, "members": 1, "allowSingleVoter": true});
    Ok(Arc::new(serde_json::from_value(spec)?))
}

fn forged(siege: &Siege, seq: u64, kind: IntentKind, spec: Option<Arc<Spec>>) -> Result<Arc<Intent>> {
    let run = (siege.status.uid.context("no uid")?, siege.status.epoch);
    let number = (Seq(seq), OpId(u128::from(seq)));
    let operation = Operation { kind: OperationKind::ReplaceLive, source: None, new: None };
    let plain = Intent::new(run, number, kind, operation, vec![SiteName::new(&siege.liar)?]);
    Ok(Arc::new(Intent { term: Term(1_000_000), spec, ..plain }))
}

/// Proposes to remove a healthy member and to make another spec effective, and then reports both as applied.
fn intents(minor: Minor) -> Result<Outcome> {
    besieged(minor, |siege| async move {
        let spec = alone(&siege)?;
        let member = siege.member(&siege.honest[1])?;
        let remove = IntentKind::Change(Remove { member, learner: false });
        let (generation, digest) = (siege.status.generation.next(), Digest([9; 32]));
        let activate = IntentKind::ActivateSpec { generation, digest, timing: None };
        let all = [forged(&siege, 10_000, remove, None)?, forged(&siege, 10_001, activate, Some(spec))?];
        for site in &siege.honest {
            let liar = siege.impostor(site)?;
            for intent in &all {
                let answer = liar.propose(format::INTENT, &serde_json::to_vec(intent)?).await?;
                match said::<bool>(format::ACK, &answer)? {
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
                let taken = said::<bool>(format::ACK, &answer)?;
                ensure!(taken == Ok(false), "{site} believes that {} is done: {taken:?}", intent.kind);
            }
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        Ok(())
    })
}

/// A record with pending intents that were never proposed: to remove a healthy member, or all sites but one.
fn memories(minor: Minor) -> Result<Outcome> {
    besieged(minor, |siege| async move {
        let spec = alone(&siege)?;
        let member = siege.member(&siege.honest[1])?;
        let [remove, drop] = [false, true].map(|learner| IntentKind::Change(Remove { member, learner }));
        let (generation, digest) = (siege.status.generation.next(), spec.digest(&siege.record()?.federation));
        let activate = IntentKind::ActivateSpec { generation, digest, timing: None };
        for (number, (kind, spec)) in (10_000..).zip([(remove, None), (drop, None), (activate, Some(spec))]) {
            siege.remember(forged(&siege, number, kind, spec)?).await?;
        }
        Ok(())
    })
}

/// Claims leadership in a high term with a forged member list, and a later generation in which the others are removed.
fn views(minor: Minor) -> Result<Outcome> {
    besieged(minor, |siege| async move {
        let mut lie = siege.truth()?;
        let own = siege.member(&siege.liar)?;
        let victims = [siege.member(&siege.honest[0])?, siege.member(&siege.honest[1])?];
        let (term, commit, list) =
            (Term(1_000_000), Index(u64::MAX), MemberList::new(vec![siege.listed(&siege.liar)?]));
        lie.leader = Some(LeaderClaim { member: own, term, commit, list, checks: Vec::new() });
        let record = Arc::make_mut(&mut lie.record);
        (record.generation, record.effective) = (Generation(1_000_000), Some(Digest([9; 32])));
        record.removed = victims.to_vec();
        record.deleted = true;
        record.former = siege.honest.iter().map(|site| SiteName::new(site)).collect::<Result<_, _>>()?;
        siege.tell(&lie, 25).await
    })
}

/// A second ballot of the same epoch, one of a higher epoch, and one that starts without data.
fn ballots(minor: Minor) -> Result<Outcome> {
    besieged(minor, |siege| async move {
        let spec = alone(&siege)?;
        let liar = SiteName::new(&siege.liar)?;
        let zone = quorate_core::federation::layout::default_zone();
        let ballot = |epoch: Epoch, restore: Option<Source>| -> Result<Vec<u8>> {
            let mut sites =
                siege.honest.iter().map(|site| SiteName::new(site)).collect::<Result<Vec<_>, _>>()?;
            sites.push(liar.clone());
            sites.sort();
            Ok(serde_json::to_vec(&Ballot {
                uid: siege.status.uid.context("no uid")?,
                epoch,
                spec_digest: siege.status.digest.context("no digest")?,
                spec: Arc::clone(&spec),
                sites,
                skipped: Vec::new(),
                seed: Slot { site: liar.clone(), ordinal: 0, zone: zone.clone() },
                timing: None,
                restore,
            })?)
        };
        let now = siege.status.epoch;
        let tried = [(now, None), (now.next(), None), (now.next(), Some(Source::Empty)), (Epoch(0), None)];
        for site in &siege.honest {
            for (epoch, restore) in &tried {
                let body = ballot(*epoch, restore.clone())?;
                let answer = siege.impostor(site)?.vote(format::BALLOT, &body).await?;
                let vote = said::<RecordSummary>(format::VOTE_REPLY, &answer)?;
                ensure!(vote.is_err(), "{site} voted in epoch {epoch} with {restore:?}");
            }
        }
        Ok(())
    })
}

/// Makes the others connect to an address outside `peerCIDRs`: by a probe request, and as the member's new address.
fn addresses(minor: Minor) -> Result<Outcome> {
    besieged(minor, |siege| async move {
        // The test's own end of the network has an address inside, and gets one outside that every site can reach.
        let net = siege.field.net()?;
        net.outside("10.78.0.254/16")?;
        let inside = TcpListener::bind("10.77.0.254:0").await?;
        let outside = TcpListener::bind("10.78.0.254:0").await?;
        let (good, bad) = (inside.local_addr()?, outside.local_addr()?);
        for site in &siege.honest {
            let liar = siege.impostor(site)?;
            ensure!(
                liar.reach(&good.to_string()).await?.is_empty(),
                "{site} does not probe at all, which proves nothing"
            );
            let refused = liar.reach(&bad.to_string()).await?;
            ensure!(refused.contains("outside peerCIDRs"), "{site} sent {refused:?}");
        }
        let mut moved = siege.truth()?;
        let member = moved.members.first_mut().context("no member")?;
        for (address, listener, dialled) in [(good, &inside, true), (bad, &outside, false)] {
            member.moves_to = Some(PeerUrl(format!("https://{address}").into()));
            let lie = quorate_core::federation::observed::SiteObservation {
                members: vec![member.clone()],
                ..siege.truth()?
            };
            while tokio::time::timeout(Duration::from_millis(50), listener.accept()).await.is_ok() {}
            let (told, came) = tokio::join!(
                siege.tell(&lie, 15),
                tokio::time::timeout(Duration::from_secs(10), listener.accept())
            );
            told?;
            ensure!(came.is_ok() == dialled, "a connection to {address}: {}", came.is_ok());
        }
        Ok(())
    })
}
