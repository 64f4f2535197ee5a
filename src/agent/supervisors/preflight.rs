//! Asks the supervisors of members with etcd 3.5 whether 3.6 would start on their data.

use quorate_api::document::{self, format};
use quorate_api::member::{PreflightRequest, Report};
use quorate_core::federation::member::{MemberReport, Process};
use quorate_core::federation::observed::Version;
use quorate_core::id::Slot;
use quorate_core::reason::{Code, Reason};
use quorate_core::restart::upgrade::minor;

use super::{Supervisors, refused};
use crate::fault::Fault;

impl Supervisors {
    /// Why the running members must not get this version.
    pub async fn preflight(&self, target: Version) -> Result<(), Reason> {
        let changes = |report: &MemberReport| {
            let old = report.options.as_ref().is_some_and(|options| minor(&options.version) == 5);
            old && target.minor == 6 && report.process == Process::Running
        };
        for report in self.reports().into_iter().filter(changes) {
            let unchecked = |fault| Reason::new(Code::VersionUnchecked).detail(format!("its data: {fault}"));
            self.fit(&report.slot).await.map_err(unchecked)??;
        }
        Ok(())
    }

    async fn fit(&self, slot: &Slot) -> Result<Result<(), Reason>, Fault> {
        let Report { format: kind, body, .. } = match self.client(slot)?.preflight(PreflightRequest {}).await
        {
            Ok(answer) => answer.into_inner(),
            // An older supervisor: the upgrade itself replaces its pod, and can be rolled back.
            Err(status) if status.code() == tonic::Code::Unimplemented => return Ok(Ok(())),
            Err(status) => return Err(refused(&status)),
        };
        document::decode(format::PREFLIGHT, &kind, &body).map_err(|error| Fault::from_error(&error))
    }
}
