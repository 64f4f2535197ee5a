//! The kinds of faults: how each one is injected, and how it is undone.

use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_harness::mesh::{Site, wipe};
use quorate_harness::net::Traffic;
use quorate_harness::process::{Kind, Process};
use quorate_harness::sites::Sites;
use quorate_harness::slow_disk::SlowDisk;
use quorate_link::clock::Clock;
use quorate_link::pki::{Leaf, needs_renewal};
use rustix::process::Signal;
use serde::Serialize;

use crate::machines::{Frozen, Full, Machines};

/// Certificates are valid from an hour before the time of their issuer, so no clock may be further ahead of the others.
const SKEWS: [&str; 2] = ["-50m", "+50m"];
/// Two thirds of the lifetime of a certificate, when its renewal is due.
const OLD: Duration = Duration::from_hours(61 * 24);

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fault {
    /// etcd is killed. Its supervisor restarts it.
    KillEtcd,
    /// The supervisor is killed together with etcd. The agent restarts it.
    KillSupervisor,
    /// The agent is killed.
    KillAgent,
    /// All processes of the site are killed.
    KillSite,
    /// etcd is suspended.
    StopEtcd,
    /// The agent is suspended, and later continues what it was about to do.
    StopAgent,
    /// A member loses its data.
    Wipe,
    /// The site is unreachable, and reaches no other site.
    Isolate,
    /// The site can send, but receives nothing.
    Deafen,
    /// One link is cut.
    CutLink,
    /// Agents do not reach each other, but etcd members do.
    CutMesh,
    /// The disk accepts no writes for a while.
    FreezeDisk,
    /// The disk is full.
    FillDisk,
    /// The wall clock of agent and supervisor is wrong.
    SkewClock,
    /// The renewal of the agent's certificate is due, and the running agent renews it.
    RenewCertificate,
    /// The program file is replaced while processes run, and the agent restarts with the new one.
    Upgrade,
    /// The agent is stopped for longer than the others wait for it.
    AgentAway,
    /// One direction of one link is cut.
    CutOneWay,
    /// One link loses its large packets.
    LoseLargePackets,
    /// The site keeps its connections, and gets no new ones.
    RefuseConnections,
    /// A firewall forgets all connections.
    ForgetConnections,
    /// Each sync takes 400 ms.
    SlowSyncs,
}

impl Fault {
    pub(crate) const ALL: [Self; 22] = [
        Self::KillEtcd,
        Self::KillSupervisor,
        Self::KillAgent,
        Self::KillSite,
        Self::StopEtcd,
        Self::StopAgent,
        Self::Wipe,
        Self::Isolate,
        Self::Deafen,
        Self::CutLink,
        Self::CutMesh,
        Self::FreezeDisk,
        Self::FillDisk,
        Self::SkewClock,
        Self::RenewCertificate,
        Self::Upgrade,
        Self::AgentAway,
        Self::CutOneWay,
        Self::LoseLargePackets,
        Self::RefuseConnections,
        Self::ForgetConnections,
        Self::SlowSyncs,
    ];

    /// For how many seconds it lasts. quorate reacts to some only after a while.
    pub(crate) const fn seconds(self) -> std::ops::Range<u64> {
        match self {
            Self::AgentAway | Self::SlowSyncs => 50..80,
            Self::CutOneWay | Self::LoseLargePackets => 15..40,
            _ => 2..20,
        }
    }
}

/// Whether a voter may lose its data permanently: all voters are alive, and the cluster tolerates the loss of a member.
fn spare(sites: &Sites) -> bool {
    let statuses = sites.watch.statuses();
    let executing = statuses.values().find(|s| s.executor.as_deref() == Some(s.observed_from.as_str()));
    executing.is_some_and(|status| {
        let now = &status.arithmetic;
        now.voters >= 3 && now.alive == now.voters && now.can_lose_members > 0
    })
}

/// Installs a valid certificate whose renewal is due.
fn age(site: &Site) -> Result<()> {
    let pki = site.pki()?;
    pki.issue_at(&Leaf::Agent, &pki.agent_pair(), Clock::wall() - OLD)?;
    Ok(())
}

/// Whether the agent of a site has renewed its certificate since [`Fault::RenewCertificate`].
pub(crate) fn renewed(site: &Site) -> Result<bool> {
    Ok(!needs_renewal(&site.pki()?.agent_pair().cert)?)
}

/// A fault that lasts until it is undone.
#[derive(Default)]
pub(crate) struct Struck {
    site: String,
    stopped: Vec<Process>,
    restart: bool,
    frozen: Option<Frozen>,
    full: Option<Full>,
    slow: Option<SlowDisk>,
}

impl Struck {
    /// Injects a fault at a site, or between it and another one. Returns `None` if that is not possible there now.
    pub(crate) fn by(
        fault: Fault,
        sites: &Sites,
        machines: &Machines,
        site: &str,
        other: &str,
    ) -> Result<Option<Self>> {
        let (run, net, place) = (&sites.mesh.run, sites.net()?, sites.site(site)?);
        let mut struck = Self { site: site.to_owned(), ..Self::default() };
        // Without a member at this site, the fault would only affect the agent.
        let member = !run.of(site, Kind::Etcd).is_empty();
        let done = match fault {
            Fault::KillEtcd => !run.kill(site, Kind::Etcd).is_empty(),
            Fault::KillSupervisor => !run.kill(site, Kind::Member).is_empty(),
            Fault::KillAgent | Fault::AgentAway => {
                struck.restart = true;
                !run.kill(site, Kind::Agent).is_empty()
            }
            Fault::KillSite => {
                struck.restart = true;
                member && run.kill_site(site).is_ok()
            }
            Fault::StopEtcd | Fault::StopAgent => {
                let kind = if fault == Fault::StopEtcd { Kind::Etcd } else { Kind::Agent };
                struck.stopped = run.of(site, kind);
                struck.stopped.iter().for_each(|process| process.signal(Signal::STOP));
                !struck.stopped.is_empty()
            }
            Fault::Wipe => spare(sites) && wipe(&sites.mesh, place).is_ok(),
            Fault::Isolate => net.isolate(site, Traffic::All).is_ok(),
            Fault::Deafen => net.deafen(site).is_ok(),
            Fault::CutLink => net.cut(site, other, Traffic::All).is_ok(),
            Fault::CutMesh => net.isolate(site, Traffic::Mesh).is_ok(),
            Fault::CutOneWay => net.cut_one_way(site, other, Traffic::All).is_ok(),
            Fault::LoseLargePackets => net.cut(site, other, Traffic::Large).is_ok(),
            Fault::RefuseConnections => net.isolate(site, Traffic::New).is_ok(),
            Fault::ForgetConnections => net.forget().is_ok(),
            Fault::SlowSyncs => {
                let slow = |etcd| SlowDisk::of(etcd, Duration::from_millis(400));
                struck.slow = run.of(site, Kind::Etcd).first().map(slow).transpose()?;
                member
            }
            Fault::FreezeDisk => {
                struck.frozen = if member { Some(Frozen::at(place)?) } else { None };
                member
            }
            Fault::FillDisk => {
                struck.full = if member { Some(Full::at(place)?) } else { None };
                member
            }
            Fault::SkewClock => {
                let offset = if site < other { SKEWS[0] } else { SKEWS[1] };
                machines.set_clock(place, offset).is_ok()
            }
            Fault::RenewCertificate => age(place).is_ok(),
            Fault::Upgrade => {
                struck.restart = true;
                if member {
                    machines.upgrade(place)?;
                }
                // The supervisor still runs the old program, and must restart its etcd.
                !run.kill(site, Kind::Etcd).is_empty()
            }
        };
        Ok(done.then_some(struck))
    }

    /// Undoes the fault.
    pub(crate) async fn mend(self, sites: &Sites, machines: &Machines, timeout: Duration) -> Result<()> {
        let Self { site, stopped, restart, frozen, full, slow } = self;
        drop((frozen, full, slow));
        let place = sites.site(&site)?;
        sites.net()?.heal()?;
        machines.set_clock(place, "+0")?;
        for process in &stopped {
            process.signal(Signal::CONT);
        }
        if restart {
            sites.mesh.run.kill(&site, Kind::Agent);
            sites.gone(&site, &[Kind::Agent], timeout).await?;
            machines.start(sites, place)?;
            sites.mesh.up(place, timeout).await.with_context(|| format!("the agent of {site}"))?;
        }
        Ok(())
    }
}
