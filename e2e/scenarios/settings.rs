//! User settings for etcd.

use anyhow::{Result, ensure};
use quorate_demo::process::Kind;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};

use crate::stage::{Stage, THREE};

pub(crate) const CASES: &[Case] =
    &[Case { name: "settings_reach_every_member", minors: ALL, short: None, run: settings }];

/// The members are restarted with the settings one after the other; etcd accepts and applies all of them.
fn settings(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let etcd = "etcd: {autoCompactionMode: periodic, autoCompactionRetention: 30m, maxRequestBytes: 4194304, maxTxnOps: 1000, \
                    snapshotCount: 20000, flags: {warning-apply-duration: 250ms, max-wals: \"7\", enable-pprof: \"false\"}}";
        stage.field.apply(&stage.field.spec(&THREE, &["members: 3", etcd]))?;
        stage
            .for_a("etcds with the settings", || {
                let all = THREE.iter().map(|site| stage.field.mesh.run.of(site, Kind::Etcd));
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
        stage.settled(&THREE).await?;
        for site in THREE {
            // Twice etcd's default limit of a request.
            stage.client(site).await?.put("large", vec![b'x'; 3_000_000]).await?;
        }
        let voters = stage.field.voters().await?;
        ensure!(voters.len() == 3, "{} voters", voters.len());
        stage.end(&THREE, 0).await
    })
}
