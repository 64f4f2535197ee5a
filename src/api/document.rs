//! JSON documents inside messages. Each one names its format, and its size is limited.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The largest document; gRPC refuses larger messages anyway (docs/internals/networking.md).
pub const LIMIT: usize = 4 * 1024 * 1024;

/// The formats that this version supports. New fields keep the number; a change of meaning requires the next one.
pub mod format {
    /// The addresses of the members of other sites.
    pub const ROUTES: &str = "quorate.routes/1";
    /// The observation of one agent: its local members and its links.
    pub const OBSERVATION: &str = "quorate.observation/1";
    /// The durable record of an agent.
    pub const RECORD: &str = "quorate.record/1";
    /// The part of its record that an agent sends to others.
    pub const RECORD_SUMMARY: &str = "quorate.recordsummary/1";
    /// The spec with a given digest.
    pub const SPEC: &str = "quorate.spec/1";
    /// Whether a site has a record of a federation with a given name.
    pub const NAME: &str = "quorate.name/1";
    /// A ballot.
    pub const BALLOT: &str = "quorate.ballot/1";
    /// The answer to a ballot.
    pub const VOTE_REPLY: &str = "quorate.vote-reply/1";
    /// A proposed intent.
    pub const INTENT: &str = "quorate.intent/1";
    /// The answer to an intent.
    pub const ACK: &str = "quorate.ack/1";
    /// The outcome of an intent.
    pub const RESOLUTION: &str = "quorate.resolution/1";
    /// A request for the token to restart a voter.
    pub const TOKEN_REQUEST: &str = "quorate.drain/1";
    /// The answer to it.
    pub const TOKEN_REPLY: &str = "quorate.drain-reply/1";
    /// A certificate request of a site to the peer CA of an external etcd.
    pub const CERTIFICATE_REQUEST: &str = "quorate.certificate-request/1";
    /// The certificate chain, once it is issued.
    pub const CERTIFICATE: &str = "quorate.certificate/1";
    /// Files of a backup, by their ids.
    pub const COPIES: &str = "quorate.copies/1";
    /// The manifest entry of a backup file that is copied; the answer is its SHA-256.
    pub const COPY: &str = "quorate.copy/1";
    /// A beat for a standby, with the manifest entry of its piece; the answer is a receipt.
    pub const TAIL: &str = "quorate.tail/1";
    /// The CA roots of a site, and the demand of its rotation.
    pub const ROTATION: &str = "quorate.rotation/1";
    /// The reasons why that demand does not hold yet.
    pub const ROTATION_REPLY: &str = "quorate.rotation-reply/1";
    /// The CA roots of a member.
    pub const HELD: &str = "quorate.held/1";
    /// Whether etcd 3.6 would start on the data of a member.
    pub const PREFLIGHT: &str = "quorate.preflight/1";
    /// The permission for a member to run etcd.
    pub const GRANT: &str = "quorate.grant/1";
    /// The report of a member.
    pub const REPORT: &str = "quorate.report/1";
    /// The status of a member's etcd.
    pub const SAMPLE: &str = "quorate.sample/1";
}

/// Why a document was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// Another format, usually of a newer version.
    #[error("the document has format {given:?}, this version reads {expected:?} here; update the older side")]
    Format {
        /// The expected format.
        expected: String,
        /// The received format.
        given: String,
    },
    /// Too large.
    #[error("the {format} document has {size} bytes, at most {LIMIT} are accepted")]
    TooLarge {
        /// Its format, if known.
        format: String,
        /// Its size.
        size: usize,
    },
    /// The content does not match the format.
    #[error("the {format} document cannot be read; the sender has a bug or another version")]
    Unreadable {
        /// Its format.
        format: String,
        /// The error of the parser.
        #[source]
        source: serde_json::Error,
    },
    /// It cannot be expressed as JSON.
    #[error("a document cannot be expressed as JSON")]
    Encode(#[source] serde_json::Error),
}

/// Encodes a document as JSON.
pub fn encode<T: Serialize>(document: &T) -> Result<Vec<u8>, DocumentError> {
    let bytes = serde_json::to_vec(document).map_err(DocumentError::Encode)?;
    if bytes.len() > LIMIT {
        return Err(DocumentError::TooLarge { format: "new".to_owned(), size: bytes.len() });
    }
    Ok(bytes)
}

/// Decodes a document with format `given`, if that is the expected one.
pub fn decode<T: DeserializeOwned>(expected: &str, given: &str, bytes: &[u8]) -> Result<T, DocumentError> {
    if given != expected {
        // The sender chooses this text: keep no more than a format name can have.
        let given = given.chars().take(64).collect();
        return Err(DocumentError::Format { expected: expected.to_owned(), given });
    }
    if bytes.len() > LIMIT {
        return Err(DocumentError::TooLarge { format: expected.to_owned(), size: bytes.len() });
    }
    serde_json::from_slice(bytes)
        .map_err(|source| DocumentError::Unreadable { format: expected.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_format_of_bounded_size_is_read() {
        let bytes = encode(&vec![1, 2]).unwrap();
        assert_eq!(decode::<Vec<u8>>(format::ACK, format::ACK, &bytes).unwrap(), [1, 2]);
        let other = decode::<Vec<u8>>(format::ACK, "quorate.ack/2", &bytes).unwrap_err();
        assert!(other.to_string().contains("\"quorate.ack/2\""), "{other}");
        let large = decode::<Vec<u8>>(format::ACK, format::ACK, &vec![b' '; LIMIT + 1]).unwrap_err();
        assert!(matches!(large, DocumentError::TooLarge { .. }));
        assert!(matches!(encode(&"x".repeat(LIMIT)), Err(DocumentError::TooLarge { .. })));
        assert!(matches!(
            decode::<u8>(format::ACK, format::ACK, b"{"),
            Err(DocumentError::Unreadable { .. })
        ));
        let long = decode::<u8>(format::ACK, &"y".repeat(1000), b"1").unwrap_err();
        assert!(long.to_string().len() < 300);
    }
}
