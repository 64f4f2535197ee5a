//! User settings for etcd.

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{THREE, on_sites};

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases =
    Cases::of(module_path!(), &[Suite::Scenarios], &[Case::new("settings_reach_every_member", settings)]);

/// The members are restarted with the settings one after the other; etcd accepts and applies all of them.
fn settings(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let etcd = "etcd: {autoCompactionMode: periodic, autoCompactionRetention: 30m, maxRequestBytes: 4194304, maxTxnOps: 1000, \
                    snapshotCount: 20000, flags: {warning-apply-duration: 250ms, max-wals: \"7\", enable-pprof: \"false\"}}";
        federation.apply(&federation.spec(&THREE, &["members: 3", etcd]))?;
        federation
            .wait_for("etcds with the settings", || {
                let all = THREE.iter().map(|site| federation.mesh.run.of(site, Kind::Etcd));
                let set = |flag: &str| {
                    all.clone().all(|etcds| {
                        etcds.iter().any(|etcd| etcd.args.iter().any(|argument| argument.ends_with(flag)))
                    })
                };
                let flags =
                    ["--auto-compaction-retention=30m", "warning-apply-duration=250ms", "--max-wals=7"];
                Ok(flags.iter().all(|flag| set(flag)).then_some(()))
            })
            .await?;
        federation.settled(&THREE).await?;
        for site in THREE {
            // Twice etcd's default limit of a request.
            federation.client(site).await?.put("large", vec![b'x'; 3_000_000]).await?;
        }
        let voters = federation.voters().await?;
        ensure!(voters.len() == 3, "{} voters", voters.len());
        federation.end(&THREE, 0..).await
    })
}
