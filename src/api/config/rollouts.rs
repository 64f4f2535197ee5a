//! The section `rollouts` of the configuration.

use quorate_core::id::ObjectName;
use quorate_core::restart::rollout::queue::Limits;
use schemars::JsonSchema;
use serde::Deserialize;

/// See [`Limits`].
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct RolloutsFile {
    /// How many etcds change at a time. Default: 4.
    #[schemars(range(min = 1))]
    pub(super) at_once: Option<u16>,
    /// After so many etcds have rejected a change, no further one begins it. Default: 2.
    #[schemars(range(min = 1))]
    pub(super) halt_after: Option<u16>,
    /// The namespaces whose waves and rejections count for all namespaces; `*` stands for every one. Those of any other
    /// namespace count only within it. Default: `*` with `kubernetes.gardener`, and otherwise none.
    pub(super) trusted_namespaces: Option<Vec<String>>,
}

impl RolloutsFile {
    /// The limits. In a seed of Gardener only the operator can write to the namespaces.
    pub(super) fn check(self, is_seed: bool, wrong: &mut dyn FnMut(&str, String)) -> Limits {
        let (Self { at_once, halt_after, trusted_namespaces }, default) = (self, Limits::default());
        for (path, _) in [("rollouts.atOnce", at_once), ("rollouts.haltAfter", halt_after)]
            .iter()
            .filter(|(_, n)| *n == Some(0))
        {
            wrong(path, "must be at least 1".to_owned());
        }
        let trusted_namespaces =
            trusted_namespaces.unwrap_or_else(|| Vec::from_iter(is_seed.then(|| "*".to_owned())));
        for (i, name) in trusted_namespaces.iter().enumerate().filter(|(_, name)| *name != "*") {
            if ObjectName::new(name).is_err() {
                wrong(
                    &format!("rollouts.trustedNamespaces[{i}]"),
                    format!("{name:?} is neither the name of a namespace nor \"*\""),
                );
            }
        }
        Limits {
            at_once: at_once.unwrap_or(default.at_once),
            halt_after: halt_after.unwrap_or(default.halt_after),
            trusted_namespaces,
        }
    }
}
