//! Why an object of gardenlet is not applied.

/// Why an object is not applied; gardenlet shows it to the owner of the shoot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: &'static str,
    pub(crate) description: String,
}

impl Refusal {
    pub(crate) fn new(code: &'static str, description: impl Into<String>) -> Self {
        Self { code, description: description.into() }
    }
}

/// Why a pass ends early.
pub(crate) enum Stop {
    Refused(Vec<Refusal>),
    Failed(kube::Error),
}

impl From<kube::Error> for Stop {
    fn from(error: kube::Error) -> Self {
        match error {
            // The schema of the `FederatedEtcd`: only another spec helps.
            kube::Error::Api(status) if status.code == 422 => {
                Refusal::new("ERR_INVALID", status.message).into()
            }
            error => Self::Failed(error),
        }
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(vec![refusal])
    }
}
