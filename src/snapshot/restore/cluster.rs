//! The members of a new cluster, with the ids that etcd itself would assign (docs/internals/etcd.md).

use serde::Serialize;
use sha1::{Digest as _, Sha1};

/// A member of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its peer URLs.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Its name.
    pub name: String,
}

/// A new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Its id.
    pub id: u64,
    /// Its members, ordered by id.
    pub members: Vec<Member>,
}

impl Cluster {
    /// Creates a cluster from the names and peer URLs of its members. The token distinguishes it from all others.
    pub fn new(members: impl IntoIterator<Item = (String, Vec<String>)>, token: &str) -> Self {
        let member = |(name, mut peer_urls): (String, Vec<String>)| {
            peer_urls.sort();
            let id = id(Sha1::new().chain_update(peer_urls.concat()).chain_update(token));
            Member { id, peer_urls, name }
        };
        let mut members: Vec<_> = members.into_iter().map(member).collect();
        members.sort_by_key(|member| member.id);
        let all = members.iter().fold(Sha1::new(), |hash, member| hash.chain_update(member.id.to_be_bytes()));
        Self { id: id(all), members }
    }
}

/// An id consists of the first eight bytes of a hash.
fn id(hash: Sha1) -> u64 {
    let hash: [u8; 20] = hash.finalize().into();
    hash.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_those_of_etcd() {
        let member = |port: u16| (port.to_string(), vec![format!("http://127.0.0.1:{port}")]);
        let cluster = Cluster::new([member(24_203), member(24_205)], "etcd-cluster");
        let ids: Vec<_> = cluster.members.iter().map(|member| member.id).collect();
        assert_eq!(ids, [0x3ea8_9fbb_641b_929a, 0xeadb_6a22_567c_6dde]);
        assert_eq!(cluster.id, 0x7b27_54d5_ca83_1967);
    }
}
