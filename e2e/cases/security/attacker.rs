//! Three sites with a voter each. An attacker replaces the agent of one; its member keeps running as a follower.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_api::document::format;
use quorate_core::condition::Status;
use quorate_core::federation::observed::{ListedMember, SiteObservation};
use quorate_core::id::{MemberId, SiteName};
use quorate_core::intent::record::Record;
use quorate_core::intent::{HeldIntent, Intent, IntentState};
use quorate_core::report::FederationReport;
use quorate_harness::case::{Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::impostor::Impostor;
use quorate_harness::mesh::NAMESPACE;
use quorate_harness::sites::{FEDERATION, Sites, THREE, on_sites, record_file};
use quorate_harness::socket;
use quorate_link::durable;

/// The federation under attack, and what it was like before.
pub(crate) struct Attacker {
    pub(crate) federation: TestFederation,
    /// The site whose certificate the attacker has.
    pub(crate) site: String,
    /// The two others; the first one leads.
    pub(crate) honest: [String; 2],
    /// The status of the leader's agent before the attack.
    pub(crate) status: Status,
    report: FederationReport,
    etcds: Vec<(String, i32)>,
}

/// Runs a case against them. Afterwards the real agent returns, and a change of the spec is made.
pub(crate) fn attacked<F>(minor: Minor, case: impl FnOnce(Arc<Attacker>) -> F + Send) -> Result<Outcome>
where
    F: Future<Output = Result<()>>,
{
    on_sites(minor, &THREE, |sites| async move {
        let attacker = Arc::new(Attacker::begin(sites).await?);
        case(Arc::clone(&attacker)).await?;
        attacker.unchanged().await?;
        attacker.end().await
    })
}

impl Attacker {
    async fn begin(sites: Arc<Sites>) -> Result<Self> {
        let federation = TestFederation::three(sites).await?;
        let [leader, other, site] = federation.leader_and_followers().await?;
        let socket = federation.site(&leader)?.socket();
        let status = socket::status(&socket, NAMESPACE, FEDERATION).await?;
        let (code, body) =
            socket::get(&socket, &format!("/v1/federations/{NAMESPACE}/{FEDERATION}/view")).await?;
        ensure!(code == 200, "no view: {code}");
        let report = serde_json::from_slice(&body)?;
        federation.kill_agents(&[&site]).await?;
        let etcds = federation.etcds();
        Ok(Self { federation, site, honest: [leader, other], status, report, etcds })
    }

    /// The attacker, as a client of an honest site.
    pub(crate) fn impostor(&self, at: &str) -> Result<Impostor> {
        Impostor::of(self.federation.site(&self.site)?, self.federation.site(at)?, self.federation.mesh.id())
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
        let site = view.site(&SiteName::new(&self.site)?).and_then(|site| site.observation.as_ref());
        Ok(site.context("no observation")?.as_ref().clone())
    }

    /// Sends the same false observation to both, repeatedly.
    pub(crate) async fn publish(&self, lie: &SiteObservation, times: u64) -> Result<()> {
        let body = serde_json::to_vec(lie)?;
        let ports = [self.impostor(&self.honest[0])?, self.impostor(&self.honest[1])?];
        for version in 0..times {
            let send =
                |port: &Impostor| Impostor::view(port.next(), format::OBSERVATION, &body, 1_000 + version);
            for port in &ports {
                let end = port.stream(vec![send(port)], Duration::from_millis(400)).await;
                ensure!(end.is_none(), "the message was refused: {end:?}");
            }
        }
        Ok(())
    }

    fn record_file(&self) -> Result<PathBuf> {
        Ok(record_file(self.federation.site(&self.site)?, FEDERATION))
    }

    /// The record of the real agent.
    pub(crate) fn record(&self) -> Result<Record> {
        durable::read(&self.record_file()?, format::RECORD)?.context("no record")
    }

    /// Runs the agent of the attacker's site for a while with a record that contains a pending intent, marked as sent.
    pub(crate) async fn run_with_record(&self, intent: Arc<Intent>) -> Result<()> {
        let truth = self.record()?;
        let held = HeldIntent::new(Arc::clone(&intent), IntentState::Open, true);
        let lie = Record { intent: Some(Arc::new(held)), ..truth.clone() };
        durable::write(&self.record_file()?, format::RECORD, &lie)?;
        self.federation.start(&self.site).await?;
        // Long enough for the executor to read the record, to wait for one deadline and to act, twice.
        tokio::time::sleep(Duration::from_secs(30)).await;
        self.federation.kill_agents(&[&self.site]).await?;
        durable::write(&self.record_file()?, format::RECORD, &truth)?;
        self.unchanged().await.with_context(|| format!("believed: {}", intent.kind))
    }

    /// Checks that the same members run in the same processes, and that writes continue.
    pub(crate) async fn unchanged(&self) -> Result<()> {
        self.federation.writes().await?;
        let leader = self.federation.site(&self.honest[0])?;
        let list = leader.client().await?.member_list(true).await?;
        let mut ids: Vec<u64> = list.members.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        let mut before = THREE.iter().map(|site| Ok(self.member(site)?.0)).collect::<Result<Vec<u64>>>()?;
        before.sort_unstable();
        ensure!(ids == before, "the members were {before:x?} and are {ids:x?}");
        ensure!(
            self.federation.etcds() == self.etcds,
            "{:?} became {:?}",
            self.etcds,
            self.federation.etcds()
        );
        Ok(())
    }

    async fn end(&self) -> Result<Outcome> {
        self.federation.start(&self.site).await?;
        let quota = self.federation.spec(&THREE, &["etcd: {quotaBytes: 3221225472}"]);
        self.federation.change(&quota, &THREE).await.context("after the attack")?;
        // Each voter is restarted for it, and all data are checked afterwards.
        self.federation.end(&THREE, 0..).await
    }
}
