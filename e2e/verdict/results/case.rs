//! What the name of a case reveals: how it is run, and in which tier it is.

/// The group of the cases with etcd processes on this machine.
pub(crate) const MACHINES: &str = "machines";
/// The group of the cases in Kubernetes clusters.
pub(crate) const KUBERNETES: &str = "kubernetes";

/// The name of a case without its minor of etcd, if it runs on machines.
pub(crate) fn without_minor(case: &str) -> Option<&str> {
    case.rsplit_once("::etcd_3_").filter(|(_, minor)| minor.parse::<u8>().is_ok()).map(|(name, _)| name)
}

/// [`MACHINES`], [`KUBERNETES`], or the first word of a case of `e2e/stack/commands.sh`.
pub(crate) fn group(case: &str) -> &str {
    if without_minor(case).is_some() { MACHINES } else { case.split("::").next().unwrap_or(case) }
}

/// The folder or file of a case among those of its group.
pub(crate) fn subject(case: &str) -> &str {
    case.strip_prefix("kubernetes::").unwrap_or(case).split("::").next().unwrap_or(case)
}

/// Whether it belongs to the tier for load, which is due only before a release.
pub(crate) fn is_load(case: &str) -> bool {
    case.ends_with("::load")
}
