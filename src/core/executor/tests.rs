//! One run of the executor as a story: `testdata/executor.txt` has the words, and every effect of each run.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::*;
use crate::federation::observed::ListedMember;
use crate::id::{Epoch, PeerUrl, Uid};
use crate::intent::crossings::{act, activation, intent, rec, site};
use crate::intent::record::Record;
use crate::membership::scenario::{Story, slot, url};

/// The words that follow a keyword, up to the next one.
fn after<'a>(words: &'a [&'a str], keyword: &'a str) -> impl Iterator<Item = &'a str> {
    let rest = words.iter().copied().skip_while(move |word| *word != keyword).skip(1);
    rest.take_while(|word| !["by", "closes", "at", "before"].contains(word))
}

/// An op is the first letter of its name.
fn name(op: OpId) -> char {
    char::from(u8::try_from(op.0).unwrap())
}

fn declared(words: &[&str], known: &BTreeMap<&str, Arc<Intent>>) -> Arc<Intent> {
    let closed: Vec<_> = after(words, "closes").map(|name| Arc::clone(&known[name])).collect();
    let member = || words[3].parse().unwrap();
    let change = |change, operation| (IntentKind::Change(change), operation);
    let (kind, operation) = match words[2] {
        "void" => (IntentKind::Void { closes: closed[0].op }, closed[0].operation.kind),
        "activate" => (activation("east").kind.clone(), OperationKind::Activate),
        "promote" => change(Promote { member: member() }, OperationKind::ScaleUp),
        "remove" => change(Remove { member: member(), learner: false }, OperationKind::ScaleDown),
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
        closed: if words[2] == "void" { closed } else { Vec::new() },
        spec: activation("east").spec.clone().filter(|_| plain.activates()),
        epoch: Epoch(u64::from(!words.contains(&"older"))),
        ..Arc::unwrap_or_clone(plain)
    })
}

/// The list after a call.
fn applied(list: &MemberList, call: &Call) -> MemberList {
    let mut members: Vec<_> = list.iter().filter(|m| *call != Call::Remove(m.id)).cloned().collect();
    members.iter_mut().for_each(|m| m.learner &= *call != Call::Promote(m.id));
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
    records
}

/// The effects of one run, and how it ends.
pub(crate) fn run(story: &Story, facts: &[String]) -> String {
    let lines: Vec<Vec<&str>> = facts.iter().map(|line| line.split(' ').collect()).collect();
    let odd = |what: &str, how: &str| lines.iter().any(|l| l[..2] == ["odd", what] && l[2..].contains(&how));
    let (mut records, view) = (records(story, &lines), story.view());
    let (mut list, me) = (view.list.clone().unwrap(), view.me.clone());
    let mut machine =
        Executor::new(Identity { me: me.clone(), uid: Uid(7), epoch: Epoch(1), deadline_ms: 7_000 });
    let (mut answer, mut out, mut roles) = (Answer::Start, String::new(), 0);
    loop {
        let effect = machine.step(answer);
        out += &match &effect {
            Effect::Propose(intent, sites) => proposal(intent, sites),
            Effect::Send { call, not_after_ms, .. } => format!("\nsend {call:?} until {not_after_ms}\n"),
            Effect::Tell(r, _) => {
                let closed: String = r.closed.iter().copied().map(name).collect();
                format!("\ntell {} {} {:?} {closed}\n", name(r.op), r.seq, r.state)
            }
            Effect::MarkSent(_, sent) => format!("sent={sent} "),
            Effect::Finish(_) => "\n".to_owned(),
            other => format!("{} ", format!("{other:?}").split('(').next().unwrap()),
        };
        answer = match effect {
            Effect::ProveRole => {
                roles += 1;
                let odd = |how| odd(&format!("role{roles}"), how);
                let list =
                    if odd("list") { applied(&list, &Call::Remove(MemberId(1))) } else { list.clone() };
                let (term, at_ms) = (Term(3 + u64::from(odd("term"))), 13_000 + u64::from(odd("late")));
                Answer::Role((!odd("fails")).then_some(Role { leads: !odd("follows"), term, list, at_ms }))
            }
            Effect::Collect(_) => Answer::Records(Vec::from_iter(records.iter().map(|(site, record)| {
                let odd = |how| odd(site.as_str(), how);
                let summary = RecordSummary {
                    uid: Some(Uid(7 + u128::from(odd("stranger")))),
                    epoch: Epoch(1 + u64::from(odd("newer")) - u64::from(odd("older"))),
                    generation: Generation(if odd("ahead") { 9 } else { 1 }),
                    missing: odd("missing"),
                    ..record.summary()
                };
                (site.clone(), view.heard(site).map(|_| summary))
            }))),
            Effect::Look => {
                let raw = if odd("look", "blind") { Vec::new() } else { story.raw() };
                let view = View { own_leads: !odd("look", "follows"), ..view.clone() };
                let (spec, fresh) = (activation("east").spec.clone(), OpId(b'n'.into()));
                Answer::Looked(Box::new(Look { view, wish: story.wish(), raw, spec, fresh, at_ms: 10_000 }))
            }
            Effect::Propose(intent, _) => {
                let heard =
                    records.iter_mut().filter(|(s, _)| view.heard(s).is_some() && !odd(s.as_str(), "mute"));
                Answer::Acks(Vec::from_iter(heard.map(|(site, record)| {
                    // What the CRs have to agree on is tested with the record.
                    let plain = Intent {
                        lost_members: Vec::new(),
                        exception: None,
                        kind: if intent.activates() {
                            activation("east").kind.clone()
                        } else {
                            intent.kind.clone()
                        },
                        ..(*intent).clone()
                    };
                    let next = if odd(site.as_str(), "refuses") {
                        Err(Code::Stale)
                    } else {
                        act(record, site.as_str(), &Arc::new(plain))
                    };
                    *record = next.clone().unwrap_or_else(|_| record.clone());
                    let sent = |r: Record| r.intent.unwrap().sent_by_me || odd(site.as_str(), "sends");
                    (site.clone(), next.map(sent).map_err(|code| Reason::new(code).site(site)))
                })))
            }
            Effect::MarkSent(..) => Answer::Marked(!odd("mark", "fails")),
            Effect::Send { call, .. } => {
                let ends = [
                    ("refused", CallResult::Refused("unhealthy cluster".into())),
                    ("unknown", CallResult::Unknown),
                    ("late", CallResult::NotSent),
                ];
                if !odd("call", "ineffective") {
                    list = applied(&list, &call);
                }
                Answer::Sent(
                    ends.into_iter()
                        .find(|(how, _)| odd("call", how))
                        .map_or(CallResult::Done, |(_, end)| end),
                )
            }
            Effect::Wait(_) => Answer::Waited,
            Effect::Tell(..) => Answer::Told,
            Effect::Finish(outcome) => break ending(&out, outcome),
        };
    }
}

fn ending(effects: &str, outcome: Outcome) -> String {
    let mut out = String::new();
    for line in effects.lines().map(str::trim).filter(|line| !line.is_empty()) {
        writeln!(out, "{}", line.replace(".quorate.test:2380", "")).unwrap();
    }
    out + &match outcome {
        Outcome::Applied(kind, _) => format!("applied: {}\n", kind.name()),
        Outcome::Voided(_, reason) => format!("given up: {reason}\n"),
        Outcome::Interrupted(reason) => format!("interrupted: {reason}\n"),
        Outcome::Decided(decision) => {
            format!("decided: {:?}\n", decision.step().map(|step| step.kind.name()))
        }
        other => format!("{other:?}\n"),
    }
}
