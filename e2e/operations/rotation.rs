//! The CA roots are replaced under load.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use quorate_demo::mesh::MESH_PORT;
use quorate_e2e::field::FEDERATION;
use quorate_e2e::stranger::handshake;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::options::{self, Options};
use quorate_link::pki::{Leaf, Pair, Root};

use crate::course::Course;
use crate::planned::{SITES, SLOTS, begin, count, end, on, run_at};

pub(crate) const CASES: &[Case] = &[
    Case { short: Some(Minor::V3_6), ..on(ALL, "rotation::of_all_sites_and_then_without_a_restart", all) },
    on(&[Minor::V3_6], "rotation::after_a_theft_with_an_agent_that_is_away", theft),
];

const PAGE: &str = "rotate-certificates.md";
const ROTATE: (&str, usize) = (PAGE, 0);
const CONTINUE: (&str, usize) = (PAGE, 1);
const STATUS: (&str, usize) = (PAGE, 2);
const COMPROMISED: (&str, usize) = (PAGE, 3);

/// The application of a site gets its new certificate, and the operator confirms that.
async fn confirm(course: &Course, name: &str) -> Result<()> {
    let site = course.field.site(name)?;
    ensure!(
        site.pki()?.ensure(&Leaf::User { name: "demo".to_owned() }, &site.user_pair())?,
        "it is the old one"
    );
    run_at(course, name, CONTINUE, 0, &["no rotation"]).await
}

fn all(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &[]).await?;
        let (members, begun) = (course.field.members(), course.now());
        run_at(&course, "east", CONTINUE, 3, &["no rotation"]).await?;
        for round in 0..2 {
            let etcds = course.field.etcds();
            try_join_all(SITES.map(|site| run_at(&course, site, ROTATE, 0, &["ApplicationsUnconfirmed"])))
                .await?;
            try_join_all(SITES.map(|site| confirm(&course, site))).await?;
            course.settled(&course.field.sites, &SLOTS).await?;
            let kept = course.field.etcds().iter().filter(|etcd| etcds.contains(etcd)).count();
            ensure!(kept == 3 * round, "round {round}: {:#?}", course.told());
        }
        ensure!(course.field.members() == members, "a member was replaced");
        end(course, begun).await
    })
}

/// Copies of certificates that the roots of east have signed.
struct Loot {
    folder: PathBuf,
}

impl Loot {
    fn take(course: &Course) -> Result<Self> {
        let (pki, folder) = (course.field.site("east")?.pki()?, course.field.folder().join("loot"));
        let uid = course.field.watch.statuses().values().find_map(|status| status.uid);
        let uid = uid.map(|uid| uid.to_string()).unwrap_or_default();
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
    async fn accepted(&self, course: &Course) -> Result<Vec<bool>> {
        let west = course.field.site("west")?;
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
async fn while_all_pairs_trust(course: &Course, work: impl Future<Output = Result<()>>) -> Result<()> {
    let mut connected = BTreeSet::new();
    let probes = async {
        for (from, to) in
            SITES.iter().flat_map(|from| SITES.map(|to| (*from, to))).filter(|(a, b)| a != b).cycle()
        {
            let volume = course.field.site(from)?.member(FEDERATION, &format!("{FEDERATION}-{from}-0"));
            let own = Options::load(&volume.join(options::FILE))?.certificates;
            let address = format!("{}:2380", course.field.site(to)?.address);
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
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &[]).await?;
        let (loot, begun) = (Loot::take(&course)?, course.now());
        ensure!(loot.accepted(&course).await? == [true; 4], "{:?}", loot.accepted(&course).await);
        course.kill_agents(&["west"]).await?;
        let away = async {
            course
                .for_a("the beginning", |course| Ok((count(course, "RootsRotating") == 1).then_some(())))
                .await?;
            let named = async {
                while run_at(&course, "east", STATUS, 0, &["Add", "RootsUnknown", "site west"]).await.is_err()
                {
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            };
            tokio::time::timeout(crate::course::PATIENCE, named).await?;
            course.start("west").await
        };
        let rotation = async {
            tokio::try_join!(run_at(&course, "east", COMPROMISED, 0, &["theft", "Applications"]), away)?;
            course.kill_agents(&["east"]).await?;
            course.start("east").await?;
            confirm(&course, "east").await
        };
        Box::pin(while_all_pairs_trust(&course, rotation)).await?;
        course.settled(&course.field.sites, &SLOTS).await?;
        ensure!(count(&course, "Restarting") == 6, "{:#?}", course.told());
        ensure!(loot.accepted(&course).await? == [false; 4], "{:?}", loot.accepted(&course).await);
        end(course, begun).await
    })
}
