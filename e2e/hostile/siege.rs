//! Three sites with a voter each. An attacker replaces the agent of one; its member keeps running as a follower.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_api::document::format;
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_core::federation::observed::{ListedMember, SiteObservation};
use quorate_core::id::{MemberId, SiteName};
use quorate_core::intent::record::Record;
use quorate_core::intent::{HeldIntent, Intent, IntentState};
use quorate_core::report::FederationReport;
use quorate_demo::mesh::NAMESPACE;
use quorate_demo::process::Kind;
use quorate_demo::socket;
use quorate_demo::watch::condition;
use quorate_demo::writer::Writer;
use quorate_e2e::field::{FEDERATION, Field, UP, record_file};
use quorate_e2e::stranger::Impostor;
use quorate_e2e::suite::{Minor, Outcome, on_sites};
use quorate_link::durable;

const SITES: [&str; 3] = ["east", "north", "west"];

/// See the module.
pub(crate) struct Siege {
    pub(crate) field: Arc<Field>,
    writer: Writer,
    /// The site whose certificate the attacker has.
    pub(crate) liar: String,
    /// The two others; the first one leads.
    pub(crate) honest: [String; 2],
    /// The status of the leader's agent before the attack.
    pub(crate) status: Status,
    report: FederationReport,
    etcds: Vec<(String, i32)>,
}

/// Runs a case against them. Afterwards the real agent returns, and a change of the spec is made.
pub(crate) fn besieged<F>(minor: Minor, case: impl FnOnce(Arc<Siege>) -> F + Send) -> Result<Outcome>
where
    F: Future<Output = Result<()>>,
{
    on_sites(minor, &SITES, &[], |field| async move {
        let siege = Arc::new(Siege::lay(field).await?);
        case(Arc::clone(&siege)).await?;
        siege.unharmed().await?;
        siege.lift().await
    })
}

impl Siege {
    async fn lay(field: Arc<Field>) -> Result<Self> {
        field.raise(&field.spec(&SITES, &["members: 3"]), 3).await?;
        let writer = field.writer().await?;
        let leader = field.leader().await?;
        let others: Vec<String> =
            SITES.map(str::to_owned).into_iter().filter(|site| *site != leader).collect();
        let [other, liar] = others.try_into().ok().context("three sites")?;
        let socket = field.site(&leader)?.socket();
        let status = socket::status(&socket, NAMESPACE, FEDERATION).await?;
        let (code, body) =
            socket::get(&socket, &format!("/v1/federations/{NAMESPACE}/{FEDERATION}/view")).await?;
        ensure!(code == 200, "no view: {code}");
        let report = serde_json::from_slice(&body)?;
        field.mesh.run.kill(&liar, Kind::Agent);
        field.gone(&liar, &[Kind::Agent], UP).await?;
        let etcds = field.etcds();
        Ok(Self { field, writer, liar, honest: [leader, other], status, report, etcds })
    }

    /// The attacker, as a client of an honest site.
    pub(crate) fn impostor(&self, at: &str) -> Result<Impostor> {
        Impostor::of(self.field.site(&self.liar)?, self.field.site(at)?, self.field.mesh.id())
    }

    /// The member of a site.
    pub(crate) fn member(&self, site: &str) -> Result<MemberId> {
        let member = self.status.members.iter().find(|member| member.site == site).context("no member")?;
        Ok(member.id.parse()?)
    }

    /// How the member of a site is listed.
    pub(crate) fn listed(&self, site: &str) -> Result<ListedMember> {
        let list = self.report.view.as_ref().and_then(|view| view.list.as_ref()).context("no list")?;
        list.get(self.member(site)?).cloned().context("not listed")
    }

    /// The last observation of the real agent.
    pub(crate) fn truth(&self) -> Result<SiteObservation> {
        let view = self.report.view.as_ref().context("no view")?;
        let site = view.site(&SiteName::new(&self.liar)?).and_then(|site| site.observation.as_ref());
        Ok(site.context("no observation")?.as_ref().clone())
    }

    /// Sends the same false observation to both, repeatedly.
    pub(crate) async fn tell(&self, lie: &SiteObservation, times: u64) -> Result<()> {
        let body = serde_json::to_vec(lie)?;
        let doors = [self.impostor(&self.honest[0])?, self.impostor(&self.honest[1])?];
        for version in 0..times {
            let say =
                |door: &Impostor| Impostor::view(door.next(), format::OBSERVATION, &body, 1_000 + version);
            for door in &doors {
                let end = door.stream(vec![say(door)], Duration::from_millis(400)).await;
                ensure!(end.is_none(), "the message was refused: {end:?}");
            }
        }
        Ok(())
    }

    fn record_file(&self) -> Result<PathBuf> {
        Ok(record_file(self.field.site(&self.liar)?, FEDERATION))
    }

    /// The record of the real agent.
    pub(crate) fn record(&self) -> Result<Record> {
        durable::read(&self.record_file()?, format::RECORD)?.context("no record")
    }

    /// Runs the agent of the attacker's site for a while with a record that contains a pending intent, marked as sent.
    pub(crate) async fn remember(&self, intent: Arc<Intent>) -> Result<()> {
        let truth = self.record()?;
        let held = HeldIntent::new(Arc::clone(&intent), IntentState::Open, true);
        let lie = Record { intent: Some(Arc::new(held)), ..truth.clone() };
        durable::write(&self.record_file()?, format::RECORD, &lie)?;
        let liar = self.field.site(&self.liar)?;
        self.field.mesh.start(liar)?;
        self.field.mesh.up(liar, UP).await?;
        // Long enough for the executor to read the record, to wait for one deadline and to act, twice.
        tokio::time::sleep(Duration::from_secs(30)).await;
        self.field.mesh.run.kill(&self.liar, Kind::Agent);
        self.field.gone(&self.liar, &[Kind::Agent], UP).await?;
        durable::write(&self.record_file()?, format::RECORD, &truth)?;
        self.unharmed().await.with_context(|| format!("believed: {}", intent.kind))
    }

    /// Checks that the same members run in the same processes, and that writes continue.
    pub(crate) async fn unharmed(&self) -> Result<()> {
        self.field.writes(&self.writer).await?;
        let leader = self.field.site(&self.honest[0])?;
        let list = leader.client().await?.member_list(true).await?;
        let mut ids: Vec<u64> = list.members.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        let mut before = SITES.iter().map(|site| Ok(self.member(site)?.0)).collect::<Result<Vec<u64>>>()?;
        before.sort_unstable();
        ensure!(ids == before, "the members were {before:x?} and are {ids:x?}");
        ensure!(self.field.etcds() == self.etcds, "{:?} became {:?}", self.etcds, self.field.etcds());
        Ok(())
    }

    async fn lift(&self) -> Result<Outcome> {
        let liar = self.field.site(&self.liar)?;
        self.field.mesh.start(liar)?;
        self.field.mesh.up(liar, UP).await?;
        let quota = self.field.spec(&SITES, &["members: 3", "etcd: {quotaBytes: 3221225472}"]);
        self.field.change(&quota, 3).await.context("after the siege")?;
        // Each voter is restarted for it, and all data are checked afterwards.
        let updated = |status: &Status| {
            status.executor.as_deref() == Some(status.observed_from.as_str())
                && condition(status, ConditionType::AllMembersUpdated) == Some(ConditionStatus::True)
        };
        self.field.until("voters with the new quota", |now| now.values().any(updated)).await?;
        self.field.outcome(&self.writer).await
    }
}
