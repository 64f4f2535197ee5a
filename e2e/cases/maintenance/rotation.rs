//! The CA roots are replaced under load.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::impostor::handshake;
use quorate_harness::mesh::MESH_PORT;
use quorate_harness::sites::{FEDERATION, THREE, WAIT_TIMEOUT, on_sites};
use quorate_link::options::{self, Options};
use quorate_link::pki::{Leaf, Pair, Root};

use crate::support::planned::{GAPS, begin, end, run_at};
use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Day2],
    &[
        Case::new("of_all_sites_and_then_without_a_restart", all).gate(&[Minor::V3_6]).measures(GAPS),
        Case::new("after_a_theft_with_an_agent_that_is_away", theft).on(&[Minor::V3_6]).measures(GAPS),
    ],
);

const PAGE: &str = "operate/rotate-certificates.md";
const ROTATE: (&str, usize) = (PAGE, 0);
const CONTINUE: (&str, usize) = (PAGE, 1);
const STATUS: (&str, usize) = (PAGE, 2);
const COMPROMISED: (&str, usize) = (PAGE, 3);

/// The application of a site gets its new certificate, and the operator confirms that.
async fn confirm(federation: &TestFederation, name: &str) -> Result<()> {
    let site = federation.site(name)?;
    ensure!(
        site.pki()?.ensure(&Leaf::User { name: "demo".to_owned() }, &site.user_pair())?,
        "it is the old one"
    );
    run_at(federation, name, CONTINUE, 0, &["no rotation"]).await
}

fn all(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[]).await?;
        let (members, begun) = (federation.members(), federation.now());
        run_at(&federation, "east", CONTINUE, 3, &["no rotation"]).await?;
        for round in 0..2 {
            let etcds = federation.etcds();
            try_join_all(
                THREE.map(|site| run_at(&federation, site, ROTATE, 0, &["ApplicationsUnconfirmed"])),
            )
            .await?;
            try_join_all(THREE.map(|site| confirm(&federation, site))).await?;
            federation.settled(&THREE).await?;
            let kept = federation.etcds().iter().filter(|etcd| etcds.contains(etcd)).count();
            ensure!(kept == 3 * round, "round {round}: {:#?}", federation.events());
        }
        ensure!(federation.members() == members, "a member was replaced");
        end(federation, begun).await
    })
}

/// Copies of certificates that the roots of east have signed.
struct Loot {
    folder: PathBuf,
}

impl Loot {
    fn take(federation: &TestFederation) -> Result<Self> {
        let (pki, folder) = (federation.site("east")?.pki()?, federation.folder().join("loot"));
        let uid = federation.watch.statuses().values().find_map(|status| status.uid);
        let uid = uid.map_or_default(|uid| uid.to_string());
        let leaves = [
            ("user", Leaf::User { name: "root".to_owned() }),
            ("etcd-client", Leaf::AgentEtcdClient),
            ("probe", Leaf::Probe { uid }),
            ("agent", Leaf::Agent),
        ];
        for (name, leaf) in leaves {
            pki.ensure(&leaf, &Pair::at(&folder, name))?;
        }
        Ok(Self { folder })
    }

    /// Whether the ports of west accept them: etcd's client port two of them, its peer port, and the agent.
    async fn accepted(&self, federation: &TestFederation) -> Result<Vec<bool>> {
        let west = federation.site("west")?;
        let (roots, mut accepted) = (west.pki()?.root_path(Root::Client), Vec::new());
        for (name, port) in [("user", 2379), ("etcd-client", 2379), ("probe", 2380), ("agent", MESH_PORT)] {
            let (address, leaf) = (format!("{}:{port}", west.address), Pair::at(&self.folder, name));
            accepted.push(handshake(&address, &rustls::version::TLS13, &roots, &leaf).await.is_ok());
        }
        Ok(accepted)
    }
}

/// Shows the peer certificate of each member to the peer port of each other one, until `work` is done. Fails if one is
/// rejected, or if a pair never connects.
async fn while_all_pairs_trust(
    federation: &TestFederation,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let mut connected = BTreeSet::new();
    let probes = async {
        for (from, to) in
            THREE.iter().flat_map(|from| THREE.map(|to| (*from, to))).filter(|(a, b)| a != b).cycle()
        {
            let volume = federation.site(from)?.member(FEDERATION, &format!("{FEDERATION}-{from}-0"));
            let own = Options::load(&volume.join(options::FILE))?.certificates;
            let address = format!("{}:2380", federation.site(to)?.address);
            // A member that restarts does not answer at all.
            match handshake(&address, &rustls::version::TLS13, &own.peer_roots, &own.peer_client()).await {
                Ok(_) => drop(connected.insert((from, to))),
                Err(error) => {
                    ensure!(!format!("{error:#}").contains("alert"), "{to} rejects {from}: {error:#}");
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    };
    tokio::select! {
        done = work => done?,
        rejected = probes => rejected?,
    }
    ensure!(connected.len() == 6, "only these have connected: {connected:?}");
    Ok(())
}

fn theft(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[]).await?;
        let (loot, begun) = (Loot::take(&federation)?, federation.now());
        ensure!(loot.accepted(&federation).await? == [true; 4], "{:?}", loot.accepted(&federation).await);
        federation.kill_agents(&["west"]).await?;
        let away = async {
            federation
                .wait_for("the beginning", || Ok((federation.count("RootsRotating") == 1).then_some(())))
                .await?;
            let named = async {
                while run_at(&federation, "east", STATUS, 0, &["Add", "RootsUnknown", "site west"])
                    .await
                    .is_err()
                {
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            };
            tokio::time::timeout(WAIT_TIMEOUT, named).await?;
            federation.start("west").await
        };
        let rotation = async {
            tokio::try_join!(run_at(&federation, "east", COMPROMISED, 0, &["theft", "Applications"]), away)?;
            federation.kill_agents(&["east"]).await?;
            federation.start("east").await?;
            confirm(&federation, "east").await
        };
        Box::pin(while_all_pairs_trust(&federation, rotation)).await?;
        federation.settled(&THREE).await?;
        ensure!(federation.count("Restarting") == 6, "{:#?}", federation.events());
        ensure!(loot.accepted(&federation).await? == [false; 4], "{:?}", loot.accepted(&federation).await);
        end(federation, begun).await
    })
}
