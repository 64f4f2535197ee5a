//! Paths in a member's pod.

/// The folder into which the init container copies the supervisor.
pub(crate) const PROGRAM_FOLDER: &str = "/opt/quorate";
/// The supervisor.
pub(crate) const PROGRAM: &str = "/opt/quorate/quorate";
/// The mounted Secret of the member: `member.json` and its certificates.
pub(crate) const CONFIG: &str = "/etc/quorate/member";
/// The configuration file of the supervisor.
pub(crate) const MEMBER: &str = "/etc/quorate/member/member.json";
/// The Secret with the high-water mark.
pub(crate) const HIGHWATER: &str = "/etc/quorate/highwater";
/// The volume that the supervisor owns.
pub(crate) const VOLUME: &str = "/var/lib/quorate";
/// The folder of the programs in the official etcd images.
pub(crate) const ETCD: &str = "/usr/local/bin";
