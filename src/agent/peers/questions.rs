//! How the questions between agents travel. Client and server follow from one table.

use quorate_api::document::{self, DocumentError, format};
use quorate_core::controller::{Question, Reply, Sender};
use quorate_core::id::SiteName;

use super::{FederationPeers, Rpc};

macro_rules! questions {
    ($($question:ident $(($body:ident))?: $rpc:ident, $asked:ident => $reply:ident, $answered:ident;)*) => {
        impl FederationPeers {
            pub(super) async fn send(&self, site: &SiteName, from: Sender, question: &Question) -> Result<Reply, String> {
                let to = (&self.channel_to(site).map_err(|fault| fault.to_string())?, from);
                match question {
                    $(Question::$question $(($body))? => {
                        let asked = (format::$asked, &($($body)?));
                        self.call(to, Rpc::$rpc, asked, format::$answered).await.map(Reply::$reply)
                    })*
                    Question::LocalBackups => Err("only the local agent is asked for its backup store".to_owned()),
                }
            }
        }

        /// The question in a call. `Record` carries several, and answers a format that it does not know with the summary.
        pub(super) fn read(rpc: Rpc, given: &str, bytes: &[u8]) -> Result<Question, DocumentError> {
            $(if rpc == Rpc::$rpc && (rpc != Rpc::Record || given == format::$asked) {
                $(let $body = document::decode(format::$asked, given, bytes)?;)?
                return Ok(Question::$question $(($body))?);
            })*
            Ok(Question::Record)
        }

        /// The format and the bytes of a reply; none for one that does not leave this agent.
        pub(super) fn write(reply: &Reply) -> Option<(&'static str, Result<Vec<u8>, DocumentError>)> {
            match reply {
                $(Reply::$reply(body) => Some((format::$answered, document::encode(body))),)*
                Reply::NotAMember | Reply::LocalBackups(_) => None,
            }
        }
    };
}

// Question: call, format => reply, format.
questions! {
    Record: Record, RECORD_SUMMARY => Record, RECORD_SUMMARY;
    WholeRecord: Record, RECORD => WholeRecord, RECORD;
    NameTaken: Record, NAME => NameTaken, NAME;
    Spec(digest): Record, SPEC => Spec, SPEC;
    Vote(ballot): Vote, BALLOT => Vote, VOTE_REPLY;
    Propose(intent): Propose, INTENT => Ack, ACK;
    Resolve(resolution): Resolve, RESOLUTION => Resolved, ACK;
    Token(request): Drain, TOKEN_REQUEST => Token, TOKEN_REPLY;
    Certify(request): Certify, CERTIFICATE_REQUEST => Certified, CERTIFICATE;
}
