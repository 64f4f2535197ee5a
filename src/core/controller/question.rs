//! What agents ask each other about a federation.

use std::sync::Arc;

use crate::adopt::CertificateRequest;
use crate::ballot::Ballot;
use crate::federation::observed::RecordSummary;
use crate::federation::spec::Spec;
use crate::id::{Digest, Epoch, Uid};
use crate::intent::record::Record;
use crate::intent::{Intent, Resolution};
use crate::reason::Reason;
use crate::restart::token::{TokenGrant, TokenRequest};

/// A request of a peer.
#[derive(Debug, Clone)]
pub enum Question {
    /// The summary of the record.
    Record,
    /// The whole record, to rebuild a lost one.
    WholeRecord,
    /// Whether there is a record of a federation of this name; for agents that do not participate in it.
    NameTaken,
    /// The spec with this digest; a site has that of its CR and the effective one.
    Spec(Digest),
    /// A vote.
    Vote(Arc<Ballot>),
    /// An acknowledgement of an intent.
    Propose(Arc<Intent>),
    /// Recording the result of an intent.
    Resolve(Arc<Resolution>),
    /// The restart token.
    Token(TokenRequest),
    /// A certificate of the external CA.
    Certify(Box<CertificateRequest>),
    /// Whether copies of backups are accepted.
    LocalBackups,
}

/// The answer to a [`Question`].
#[derive(Debug, Clone)]
pub enum Reply {
    /// The site does not participate in this federation, and gets no other information.
    NotAMember,
    /// The summary.
    Record(Box<RecordSummary>),
    /// The record; none if there is no readable one.
    WholeRecord(Option<Box<Record>>),
    /// Whether there is one.
    NameTaken(bool),
    /// The spec; none if this site does not have it.
    Spec(Option<Arc<Spec>>),
    /// The summary of the record with the vote, or the reason for refusing it.
    Vote(Box<Result<RecordSummary, Reason>>),
    /// `sent_by_me`, or the reason for refusing it.
    Ack(Result<bool, Reason>),
    /// `Ok(true)` if it was persisted.
    Resolved(Result<bool, Reason>),
    /// The token, or the reason for refusing it.
    Token(Result<TokenGrant, Reason>),
    /// The certificate chain; none = not yet.
    Certified(Result<Option<String>, Reason>),
    /// The federation, and the highest epoch that is accepted; none if this site keeps no backups.
    LocalBackups(Option<(Uid, Epoch)>),
}

/// Identifies the federation for which an agent sends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sender {
    /// The uid, once bound.
    pub uid: Option<Uid>,
    /// The epoch.
    pub epoch: Epoch,
}

/// The driver's number of a peer's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// The controller's number of a question to other sites.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundId(pub u64);
