//! Paths in a member's pod.

/// The folder into which the init container copies the supervisor.
pub(super) const PROGRAM_FOLDER: &str = "/opt/quorate";
/// The supervisor.
pub(super) const PROGRAM: &str = "/opt/quorate/quorate";
/// The mounted Secret of the member: `member.json` and its certificates.
pub(super) const CONFIG: &str = "/etc/quorate/member";
/// The configuration file of the supervisor.
pub(super) const MEMBER: &str = "/etc/quorate/member/member.json";
/// The Secret with the high-water mark.
pub(super) const HIGHWATER: &str = "/etc/quorate/highwater";
/// The volume that the supervisor owns.
pub(super) const VOLUME: &str = "/var/lib/quorate";
/// The folder of the programs in the official etcd images.
pub(super) const ETCD: &str = "/usr/local/bin";
