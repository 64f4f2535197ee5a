//! Writes a new log, byte for byte like etcd's encoder (docs/internals/etcd.md).

use crate::proto::Message;

/// The records of one segment.
#[derive(Debug, Default, Clone)]
pub(crate) struct Log {
    pub(crate) bytes: Vec<u8>,
    /// Checksum over the data of all records so far.
    pub(crate) crc: u32,
}

impl Log {
    /// The first record of each segment: the checksum of the previous segment, 0 for none.
    pub(crate) fn crc_record(&mut self) {
        self.frame(&Message::default().number(1, 4).number(2, self.crc.into()).0);
    }

    /// The record with the ids of member and cluster.
    pub(crate) fn metadata(&mut self, member: u64, cluster: u64) {
        self.record(1, &Message::default().number(1, member).number(2, cluster).0);
    }

    /// Adds a record: 2 is an entry, 3 raft's state, 5 a snapshot.
    pub(crate) fn record(&mut self, kind: u64, data: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, data);
        self.frame(&Message::default().number(1, kind).number(2, self.crc.into()).bytes(3, data).0);
    }

    /// Adds the length and the message, padded to a multiple of eight.
    pub(super) fn frame(&mut self, message: &[u8]) {
        let end = message.len().next_multiple_of(8);
        let padding = (end - message.len()) as u64;
        let mark = if padding == 0 { 0 } else { (0x80 | padding) << 56 };
        self.bytes.extend((message.len() as u64 | mark).to_le_bytes());
        let begin = self.bytes.len();
        self.bytes.extend(message);
        self.bytes.resize(begin + end, 0);
    }
}
