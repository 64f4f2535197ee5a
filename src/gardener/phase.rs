//! The annotation of a namespace with which the operator steers an adoption or a move.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;

use crate::refusal::Refusal;

/// How far the operator wants an adoption or a move to go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Two new members join; the old ones keep the majority.
    Join,
    Complete,
    Abort,
}

impl Phase {
    pub(crate) fn of(namespace: &Namespace, annotation: &str) -> Result<Option<Self>, Refusal> {
        let phase = |text: &String| match text.to_ascii_lowercase().trim() {
            "join" => Ok(Self::Join),
            "complete" => Ok(Self::Complete),
            "abort" => Ok(Self::Abort),
            _ => {
                let text = format!("{annotation} of the namespace is {text:?}, not Join, Complete or Abort");
                Err(Refusal::new("ERR_INVALID", text))
            }
        };
        namespace.annotations().get(annotation).map(phase).transpose()
    }
}
