//! The volume of a member. The claim template of a StatefulSet is immutable; the claim itself can still grow.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use quorate_agent::fault::Fault;
use quorate_core::federation::quantity::amount;
use quorate_core::id::FederationKey;
use quorate_link::causes::chain;
use serde_json::json;

use super::MemberObjects;
use crate::names;
use crate::objects::set::{STORAGE, requested};

/// Whether a claim has to grow. One with an unreadable size stays unchanged, and none ever shrinks.
fn grows(now: &str, wanted: &str) -> bool {
    amount(now).zip(amount(wanted)).is_some_and(|(now, wanted)| wanted > now)
}

impl MemberObjects {
    /// Expands the volume of a slot to the configured size. Its member needs no restart for that, and keeps running if
    /// the storage class does not permit it.
    pub(crate) async fn grow(&self, federation: &FederationKey, slot: &str, size: &str) -> Result<(), Fault> {
        let claims = self.api::<PersistentVolumeClaim>(federation);
        let name = names::claim(slot);
        let found = claims.get_opt(&name).await.map_err(|error| Fault::from_error(&error))?;
        let now = found.as_ref().and_then(|claim| requested(claim.spec.as_ref()));
        if !now.is_some_and(|now| grows(now, size)) {
            return Ok(());
        }
        let patch = json!({"spec": {"resources": {"requests": {STORAGE: size}}}});
        match claims.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => tracing::info!(%federation, slot, from = now, to = size, "volume expansion requested"),
            Err(error) => {
                let error = chain(&error);
                if self.repeats.is_new(format!("{federation} {slot} {size}: {error}")) {
                    tracing::warn!(%federation, slot, from = now, to = size, error, "cannot expand the volume");
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_grows_and_never_shrinks() {
        for (now, wanted, expected) in [
            ("1Gi", "2Gi", true),
            ("1Gi", "1Gi", false),
            ("2Gi", "1Gi", false),
            ("1024Mi", "1Gi", false),
            ("1G", "1Gi", true),
            ("900M", "0.5Gi", false),
            ("1000000000", "1e9", false),
            ("1e9", "1E10", true),
            ("8Gi", "a lot", false),
            ("1P", "1E", true),
        ] {
            assert_eq!(grows(now, wanted), expected, "{now} {wanted}");
        }
    }
}
