//! Runs of the executor as stories: `testdata/executor.txt` has the words, and every effect of each run.

use std::collections::BTreeMap;

use super::*;
use crate::federation::observed::ListedMember;
use crate::id::{Epoch, PeerUrl, Uid};
use crate::intent::crossings::{activation, intent, key, rec, site};
use crate::intent::record::{Record, Witness};
use crate::membership::scenario::{Story, slot, url};

/// The words that follow a keyword, up to the next one.
fn after<'a>(words: &'a [&'a str], keyword: &'a str) -> impl Iterator<Item = &'a str> {
    let rest = words.iter().copied().skip_while(move |word| *word != keyword).skip(1);
    rest.take_while(|word| !["by", "closes", "with", "at", "before"].contains(word))
}

/// An op is the first letter of its name.
fn name(op: OpId) -> char {
    char::from(u8::try_from(op.0).unwrap())
}

fn declared(words: &[&str], known: &BTreeMap<&str, Arc<Intent>>) -> Arc<Intent> {
    let named = |keyword| after(words, keyword).map(|name| Arc::clone(&known[name])).collect::<Vec<_>>();
    let (closed, bodies) = (named("closes"), named(if words.contains(&"with") { "with" } else { "closes" }));
    let member = || words[3].parse().unwrap();
    let change = |change, operation| (IntentKind::Change(change), operation);
    let (kind, operation) = match words[2] {
        "void" => (IntentKind::Void { closes: closed[0].op }, closed[0].operation.kind),
        "activate" => (activation("east").kind.clone(), OperationKind::Activate),
        "promote" => change(Promote { member: member() }, OperationKind::ScaleUp),
        "remove" => change(Remove { member: member(), learner: false }, OperationKind::ScaleDown),
        "update" => {
            change(UpdateUrl { member: member(), peer_url: url(&slot("other")) }, OperationKind::ChangeUrl)
        }
        "drop" => change(Remove { member: member(), learner: true }, OperationKind::DropLearner),
        _ => {
            let (slot, incarnation) = (slot(words[3]), crate::id::IncarnationId(99));
            change(AddLearner { peer_url: url(&slot), slot, incarnation }, OperationKind::ScaleUp)
        }
    };
    let plain = intent(words[1].parse().unwrap(), words[0].as_bytes()[0].into(), kind, "east", operation);
    Arc::new(Intent {
        executors: after(words, "by").map(site).collect(),
        closes: closed.iter().map(|intent| intent.seq).collect(),
        closes_ops: closed.iter().map(|intent| intent.op).collect(),
        closed: if words[2] == "void" { bodies } else { Vec::new() },
        spec: activation("east").spec.clone().filter(|_| plain.activates()),
        epoch: Epoch(u64::from(!words.contains(&"older"))),
        ..Arc::unwrap_or_clone(plain)
    })
}

/// The list after a call.
fn applied(list: &MemberList, call: &Call) -> MemberList {
    let mut members: Vec<_> = list.iter().filter(|m| *call != Call::Remove(m.id)).cloned().collect();
    for m in &mut members {
        m.learner &= *call != Call::Promote(m.id);
    }
    if let Call::AddLearner(url) = call {
        let peer_url = PeerUrl::clone(url);
        members.push(ListedMember { id: MemberId(9), name: "".into(), peer_url, learner: true });
    }
    MemberList::new(members)
}

fn proposal(i: &Intent, sites: &[SiteName]) -> String {
    let join = |words: Vec<String>| words.join(",");
    let sites_of = |sites: &[SiteName]| join(sites.iter().map(ToString::to_string).collect());
    let parts = [
        ("by", sites_of(&i.executors)),
        ("closes", join(i.closes.iter().map(ToString::to_string).collect())),
        ("ops", i.closes_ops.iter().copied().map(name).collect()),
        ("bodies", i.closed.iter().map(|body| name(body.op)).collect()),
        ("lost", join(i.lost_members.iter().map(ToString::to_string).collect())),
        ("exception", i.exception.iter().map(|exception| exception.rule.to_string()).collect()),
        ("spec", i.spec.iter().map(|spec| spec.clusters.len().to_string()).collect()),
        ("fence", format!("{}/{}", i.term, &i.list.to_string()[..4])),
        ("to", sites_of(sites)),
    ];
    let parts =
        parts.into_iter().filter(|(_, text)| !text.is_empty()).map(|(word, text)| format!("{word} {text}"));
    let kind = if i.closed.is_empty() { i.kind.to_string() } else { i.kind.name().to_owned() };
    format!(
        "\npropose {} {} {kind} ({}) {}\n",
        name(i.op),
        i.seq,
        i.operation,
        parts.collect::<Vec<_>>().join(" ")
    )
}

/// The records of all sites before the run.
fn records(story: &Story, lines: &[Vec<&str>]) -> BTreeMap<SiteName, Record> {
    let mut records: BTreeMap<_, _> = story.raw().into_iter().map(|(site, _)| (site, rec(None))).collect();
    let mut intents = BTreeMap::new();
    for words in lines {
        if words[0] == "intent" {
            intents.insert(words[1], declared(&words[1..], &intents));
        }
        let state = [("applied", IntentState::Applied), ("void", IntentState::Void)];
        let state = state.iter().find(|(word, _)| words[0] == *word).map_or(IntentState::Open, |(_, s)| *s);
        for name in after(words, "at") {
            let held = HeldIntent::new(Arc::clone(&intents[words[1]]), state, words[0] == "sent");
            let before = after(words, "before").map(|name| Arc::clone(&intents[name])).collect();
            records.insert(site(name), rec(Some(Arc::new(HeldIntent { before, ..held }))));
        }
    }
    for words in lines.iter().filter(|words| words[0] == "rebuilt") {
        let others = records.values().cloned().collect::<Vec<_>>();
        records.extend(
            Record::recover(key(), &site(words[1]), &others, (Epoch(1), Seq(5))).map(|r| (site(words[1]), r)),
        );
    }
    records
}

/// The world around an executor.
struct Fixture<'a> {
    story: &'a Story,
    view: View,
    lines: Vec<Vec<&'a str>>,
    records: BTreeMap<SiteName, Record>,
    list: MemberList,
    roles: u32,
    fresh: OpId,
}

impl Fixture<'_> {
    fn odd(&self, what: &str, how: &str) -> bool {
        self.lines.iter().any(|words| words[..2] == ["odd", what] && words[2..].contains(&how))
    }

    fn answers(&self, site: &SiteName) -> bool {
        self.view.reachable(site).is_some() && !self.odd(site.as_str(), "gone")
    }

    fn role(&self) -> Option<Role> {
        let odd = |how| self.odd(&format!("role{}", self.roles), how);
        let list = applied(&self.list, &Call::Remove(MemberId(odd("list").into())));
        let (term, at_ms) = (Term(3 + u64::from(odd("term"))), 13_000 + u64::from(odd("late")));
        (!odd("fails")).then_some(Role { leads: !odd("follows"), term, list, at_ms })
    }

    fn summary(&self, site: &SiteName) -> (SiteName, Option<RecordSummary>) {
        let odd = |how| self.odd(site.as_str(), how);
        let summary = RecordSummary {
            uid: Some(Uid(7 + u128::from(odd("stranger")))),
            epoch: Epoch(1 + u64::from(odd("newer")) - u64::from(odd("older"))),
            generation: Generation(if odd("ahead") { 9 } else { 1 }),
            missing: odd("missing"),
            ..self.records[site].summary()
        };
        (site.clone(), self.answers(site).then_some(summary))
    }

    fn acknowledge(&mut self, site: &SiteName, intent: &Intent) -> Option<(SiteName, Result<bool, Reason>)> {
        let (desired, odd) = (self.story.desired(), |how| self.odd(site.as_str(), how));
        let lost_members = if odd("disagrees") { &[] } else { desired.lost_members.as_slice() };
        let witness = Witness {
            site,
            record_missing: odd("refuses"),
            exception: desired.exception.as_ref(),
            lost_members,
        };
        // The specs of stories have no real digest.
        let kind = if intent.activates() { activation("east").kind.clone() } else { intent.kind.clone() };
        let intent = Arc::new(Intent { kind, ..intent.clone() });
        let next =
            (self.answers(site) && !odd("mute")).then(|| self.records[site].propose(&intent, witness))?;
        let sent = next.clone().map(|next| next.intent.unwrap().sent_by_me || odd("sends"));
        self.records.extend(next.map(|next| (site.clone(), next)));
        Some((site.clone(), sent))
    }

    fn answer(&mut self, effect: Effect) -> Option<Answer> {
        let (sites, me) = (self.records.keys().cloned().collect::<Vec<_>>(), self.view.me.clone());
        Some(match effect {
            Effect::ProveRole => {
                self.roles += 1;
                Answer::Role(self.role())
            }
            Effect::Collect(_) => Answer::Records(sites.iter().map(|site| self.summary(site)).collect()),
            Effect::Observe => {
                let raw = if self.odd("look", "blind") { Vec::new() } else { self.story.raw() };
                let mut view = View { own_leads: !self.odd("look", "follows"), ..self.view.clone() };
                view.sites.retain(|site| !self.odd(site.name.as_str(), "unseen"));
                let desired = self.story.desired();
                let spec = activation("east").spec.clone().filter(|_| desired.pending.is_some());
                Answer::Observed(Box::new(Observed {
                    view,
                    desired,
                    raw,
                    spec,
                    fresh: self.fresh,
                    at_ms: 10_000,
                }))
            }
            Effect::Propose(intent, _) => {
                Answer::Acks(sites.iter().filter_map(|s| self.acknowledge(s, &intent)).collect())
            }
            Effect::MarkSent(seq, sent) => {
                let next = self.records[&me].mark_sent(seq, sent).filter(|_| !self.odd("mark", "fails"));
                Answer::Marked(next.and_then(|next| self.records.insert(me, next)).is_some())
            }
            Effect::Send { call, .. } => {
                if !self.odd("call", "ineffective") {
                    self.list = applied(&self.list, &call);
                }
                let refused = CallResult::Refused("unhealthy cluster".into());
                let ends =
                    [("refused", refused), ("unknown", CallResult::Unknown), ("late", CallResult::NotSent)];
                let end = ends.into_iter().find(|(how, _)| self.odd("call", how));
                Answer::Sent(end.map_or(CallResult::Done, |(_, end)| end))
            }
            Effect::Wait(_) => Answer::Waited,
            Effect::SendResolution(resolution, _) => {
                let reported = sites.iter().filter(|site| self.answers(site));
                let reported = reported
                    .map(|site| (site.clone(), self.records[site].resolve(&resolution)))
                    .collect::<Vec<_>>();
                self.records.extend(reported);
                Answer::ResolutionSent
            }
            Effect::Finish(_) => return None,
        })
    }
}

fn shown(effect: &Effect) -> String {
    match effect {
        Effect::Propose(intent, sites) => proposal(intent, sites),
        Effect::Send { call, not_after_ms, .. } => format!("\nsend {call:?} until {not_after_ms}\n"),
        Effect::SendResolution(r, _) => {
            format!(
                "\ntell {} {} {:?} {}",
                name(r.op),
                r.seq,
                r.state,
                r.closed.iter().copied().map(name).collect::<String>()
            )
        }
        Effect::MarkSent(_, sent) => format!("sent={sent} "),
        Effect::Finish(Outcome::Applied(kind, _)) => format!("\napplied: {}\n", kind.name()),
        Effect::Finish(Outcome::Voided(_, reason)) => {
            format!("\ngiven up: {reason} (member {:?})\n", reason.member)
        }
        Effect::Finish(Outcome::Interrupted(reason)) => format!("\ninterrupted: {reason}\n"),
        Effect::Finish(Outcome::Decided(d)) => {
            format!("\ndecided: {:?}\n", d.step().map(|step| step.kind.name()))
        }
        Effect::Finish(other) => format!("\n{other:?}\n"),
        other => format!("{} ", format!("{other:?}").split('(').next().unwrap()),
    }
}

/// The effects of so many runs, and what is pending after them.
pub(crate) fn run(story: &Story, facts: &[String], runs: u8) -> String {
    let lines: Vec<Vec<&str>> = facts.iter().map(|line| line.split(' ').collect()).collect();
    let (first, view, mut out) = (records(story, &lines), story.view(), String::new());
    let id = Identity { me: view.me.clone(), uid: Uid(7), epoch: Epoch(1), deadline_ms: 7_000 };
    let (records, list) = (first.clone(), view.list.clone().unwrap());
    let mut stage = Fixture { story, view, lines, records, list, roles: 0, fresh: OpId(0) };
    for number in 0..runs {
        for (site, record) in &first {
            if stage.odd(site.as_str(), "insists") {
                let mut held = HeldIntent::clone(record.intent.as_ref().unwrap());
                Arc::make_mut(&mut held.intent).seq.0 += u64::from(number);
                stage.records.insert(site.clone(), rec(Some(Arc::new(held))));
            }
        }
        stage.fresh = OpId((b'n' + number).into());
        let (mut machine, mut next) = (Executor::new(id.clone()), Some(Answer::Start));
        while let Some(answer) = next {
            let effect = machine.step(answer);
            out += &shown(&effect);
            if let Effect::Propose(_, asked) = &effect {
                let needed = asked.iter().filter(|site| machine.needs_attestation(site, asked));
                out.extend(needed.map(|site| format!("awaits {site}\n")));
            }
            next = stage.answer(effect);
        }
    }
    for (site, record) in &stage.records {
        let pending =
            record.intent.iter().flat_map(|held| held.unended()).map(|i| name(i.op)).collect::<String>();
        out.extend((!pending.is_empty()).then(|| format!("{site} holds {pending}; ")));
    }
    let lines = out.lines().map(|line| line.trim_end_matches([' ', ';'])).filter(|line| !line.is_empty());
    lines.map(|line| line.replace(".quorate.test:2380", "") + "\n").collect()
}
