//! The result of [`super::desired::desired`]: the objects in their order, the deletions, and the next time. Pure.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use k8s_openapi::api::core::v1::Secret;
use quorate_agent::fault::Fault;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::Slot;
use serde::Serialize;

use super::calls::{Call, Reply, Timer};
use super::inputs::{Facts, Inputs};
use crate::objects::Id;

/// A part of a plan. Its steps are taken in order, and one that fails or hangs holds up no other subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    Finalizer,
    /// The removal of the owner references that quorate 0.3 has written.
    Owners,
    /// The deletion of objects that nothing needs.
    Unused,
    Policy,
    /// The Secrets of other programs.
    Secrets,
    Service(Slot),
    Budget(Slot),
    /// The Secret and the StatefulSet of a member.
    Member(Slot),
    Volume(Slot),
    /// Whether the client Service leads to a pod.
    Pod(Slot),
    Exposure,
    Dns,
    /// The addresses that are published for a member.
    Address(Slot),
    Alias(Slot),
    ClientService,
    ClientSecret,
    Probe(Slot),
    Fallbacks,
    Failback,
    TlsStatus,
}

/// The content of an object.
#[derive(Clone, PartialEq)]
pub(crate) enum Body {
    Json(Vec<u8>),
    /// It gets the files of this member, or else those of applications. Only their digest is kept in memory.
    Secret(Box<Secret>, Option<Slot>),
}

/// An object that should exist.
#[derive(Clone, PartialEq)]
pub(crate) struct Object {
    pub(crate) id: Id,
    pub(crate) body: Body,
    pub(crate) digest: u64,
    pub(crate) need: Need,
}

/// How much depends on a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Usual,
    /// The object is known to differ, although no write of this agent shows that.
    Urgent,
    /// The member can run without it: invalid pod settings or a failing webhook must not keep it from restarting.
    Optional,
}

impl Object {
    pub(super) fn new(id: Id, object: &impl Serialize) -> Self {
        // Objects of Kubernetes have only texts as keys, so this cannot fail.
        let json = serde_json::to_vec(object).unwrap_or_default();
        let mut hasher = DefaultHasher::new();
        json.hash(&mut hasher);
        Self { id, digest: hasher.finish(), body: Body::Json(json), need: Need::Usual }
    }

    pub(super) fn secret(id: Id, secret: Secret, slot: Option<&Slot>, files: u64) -> Self {
        let empty = Self::new(id, &secret);
        Self { digest: empty.digest ^ files, body: Body::Secret(Box::new(secret), slot.cloned()), ..empty }
    }
}

/// One step of a subject.
#[derive(Clone, PartialEq)]
pub(crate) enum Step {
    Apply(Object),
    Delete(Id),
    /// Removes the owner references of an object.
    Disown(Id),
    /// Stores or removes the addresses of a local member with their sequence number, in an annotation of its Service.
    Publish(Id, Option<MemberEndpoint>),
    Call(Call),
    /// The following steps wait until that subject has nothing to do.
    After(Subject),
    /// The rest of this subject is unknown before that one has made progress.
    Wait(Subject),
    /// Nothing follows, for this reason.
    Fail(Fault),
}

/// The desired state of the objects of a federation.
pub(crate) struct Plan<'a> {
    pub(super) inputs: Inputs<'a>,
    pub(crate) steps: Vec<(Subject, Step)>,
    pub(crate) facts: Facts,
    /// The positions of the answers that are still needed.
    pub(crate) answers: Vec<usize>,
    pub(crate) timers: Vec<(Timer, u64)>,
    /// When the plan changes although its inputs do not.
    pub(crate) next_ms: u64,
}

impl<'a> Plan<'a> {
    pub(super) fn new(inputs: Inputs<'a>) -> Self {
        let (steps, answers, timers) = Default::default();
        Self { inputs, steps, facts: Facts::default(), answers, timers, next_ms: u64::MAX }
    }

    pub(super) fn push(&mut self, subject: &Subject, step: Step) {
        self.steps.push((subject.clone(), step));
    }

    pub(super) fn apply(&mut self, subject: &Subject, id: Id, object: &impl Serialize) {
        self.push(subject, Step::Apply(Object::new(id, object)));
    }

    /// Whether a time has come.
    pub(super) fn is_due(&mut self, at_ms: u64) -> bool {
        if at_ms > self.inputs.now_ms {
            self.next_ms = self.next_ms.min(at_ms);
        }
        at_ms <= self.inputs.now_ms
    }

    /// The reply to a call, which becomes a step if it has none. An expired reply serves until there is the next one.
    pub(super) fn call(&mut self, subject: &Subject, call: Call) -> Option<&'a Reply> {
        let mut answers = self.inputs.memory.answers.iter().enumerate();
        let found = answers.find(|(_, answer)| answer.call == call);
        self.answers.extend(found.map(|(position, _)| position));
        if found.is_none_or(|(_, answer)| answer.expires_ms().is_some_and(|at_ms| self.is_due(at_ms))) {
            let step = (subject.clone(), Step::Call(call));
            self.steps.extend(Some(step).filter(|step| !self.steps.contains(step)));
        }
        found.map(|(_, answer)| &answer.reply)
    }

    /// Whether a condition that holds now has held in all plans for so long.
    pub(super) fn has_lasted(&mut self, timer: Timer, ms: u64) -> bool {
        let running = self.inputs.memory.timers.iter().find(|(known, _)| *known == timer);
        let since_ms = running.map_or(self.inputs.now_ms, |(_, since_ms)| *since_ms);
        self.timers.push((timer, since_ms));
        self.is_due(since_ms.saturating_add(ms))
    }
}
