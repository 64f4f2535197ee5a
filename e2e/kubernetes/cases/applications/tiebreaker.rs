//! Two clusters and a machine, set up as `docs/operate/two-data-centres.md` says.

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_harness::page::{self, Runner};
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use super::{AWAY, Applications, HEALED};
use crate::balancer;
use crate::case::Measured;
use crate::cluster::{Cluster, namespace, until};
use crate::machine::{ADDRESS, Machine};
use crate::mesh::{self, MAIN};
use crate::terminal::{Terminal, own};
use crate::writes::Writes;

const PAGE: &str = "operate/two-data-centres.md";
const START: &str = "systemctl enable --now quorate-agent";
const STOP: &str = "systemctl disable --now quorate-agent";
const CONTEXTS: &str = "--context east --context west";

/// The three sites. The terminal and the machine share a folder, in the place of `scp`.
struct Sites<'a> {
    clusters: &'a [Cluster],
    terminal: Terminal<'a>,
    vm: Machine,
}

impl<'a> Sites<'a> {
    async fn set_up(all: &'a [Cluster]) -> Result<Self> {
        all[2].script("stop", &[]).await?;
        let terminal = Terminal::open(&all[0]).await?;
        let sites = Self { clusters: &all[..2], vm: Machine::new(terminal.folder()).await?, terminal };
        sites.follow("Set it up").await?;
        sites.settled().await?;
        let checked = sites.follow("Check the result").await?;
        ensure!(
            checked.contains("3 of 3 voters alive") && checked.contains("voter (tiebreaker)"),
            "{checked}"
        );
        Ok(sites)
    }

    /// Takes the steps of a section; their output.
    async fn follow(&self, section: &str) -> Result<String> {
        let mut output = String::new();
        for line in page::commands(PAGE, Runner::Kubernetes)?.iter().filter(|line| line.section == section) {
            let command = own(&line.command).replace("192.0.2.7", ADDRESS);
            if line.is_spec() {
                self.terminal.write("main.yaml", &command)?;
            } else if line.place == "vm" {
                output += &self.vm.run(&command).await?;
            } else {
                output += &self.terminal.step(&line.command).await?;
            }
        }
        ensure!(!output.is_empty(), "{PAGE} has no steps under {section:?}");
        Ok(output)
    }

    async fn settled(&self) -> Result<()> {
        mesh::until_settled(self.clusters, MAIN, 3, HEALED).await
    }

    /// The value of a metric of the machine's etcd.
    async fn metric(&self, name: &str) -> Result<f64> {
        let text = self
            .vm
            .run(&format!("curl -sf --max-time 2 http://{ADDRESS}:2381/metrics | grep '^{name} '"))
            .await?;
        Ok(text.trim_start_matches(name).trim().parse()?)
    }

    async fn until_it_leads(&self, leads: bool) -> Result<()> {
        until(if leads { "the machine to lead" } else { "the hand-over" }, HEALED, async || {
            Ok(((self.metric("etcd_server_is_leader").await? > 0.5) == leads).then_some(()))
        })
        .await
    }

    /// Waits until the machine's etcd applies the entries of a leader in a cluster.
    async fn until_it_follows(&self) -> Result<()> {
        const APPLIED: &str = "etcd_server_proposals_applied_total";
        self.until_it_leads(false).await?;
        let before = self.metric(APPLIED).await?;
        until("new entries at the machine", HEALED, async || {
            Ok((self.metric(APPLIED).await? > before + 100.0).then_some(()))
        })
        .await
    }

    /// Checks that the applications of the clusters are neither led to the machine nor admitted there.
    async fn refuses_applications(&self) -> Result<()> {
        let (east, folder) = (&self.clusters[0], self.terminal.folder().join("client"));
        east.save_secret(namespace(), "main-client-tls", &folder).await?;
        let listed = std::fs::read_to_string(folder.join("endpoints"))?
            + &mesh::status(east, MAIN).await?["endpoints"].to_string();
        ensure!(!listed.contains("main-vm") && !listed.contains(ADDRESS), "{listed}");
        let fallbacks = east.names(namespace(), "endpointslice", "quorate.dev/kind=fallback").await?;
        ensure!(fallbacks.iter().all(|name| name.starts_with("main-west")), "{fallbacks:?}");
        let get = format!(
            "curl --local-port 31999 --insecure --cert client/tls.crt --key client/tls.key https://{ADDRESS}:2379/version"
        );
        let log = format!("/var/lib/quorate/federations/{}.main/members/main-vm-0/etcd.log", namespace());
        self.vm.run(&format!("! {get}")).await?;
        let cause = format!("grep ':31999.*incompatible key usage' {log}");
        until("the cause in the log", HEALED, async || self.vm.run(&cause).await.map(|_| Some(()))).await
    }

    /// The seconds from a cut between the clusters until both write, and from its end until the machine has handed over.
    async fn cut(&self, applications: &Applications<'_>) -> Result<Value> {
        self.clusters[0].script("cut", &["west"]).await?;
        let clock = Clock::start();
        self.until_it_leads(true).await?;
        for user in &applications.users {
            let before = user.progress.count();
            until("a write", HEALED, async || Ok((user.progress.count() > before).then_some(()))).await?;
        }
        let both_write_s = clock.elapsed().as_secs();
        tokio::time::sleep(AWAY).await;
        ensure!(
            self.metric("etcd_server_is_leader").await? > 0.5,
            "the machine has handed over during the cut"
        );
        self.clusters[0].script("mend", &[]).await?;
        let clock = Clock::start();
        self.until_it_leads(false).await?;
        Ok(json!({"both_write_s": both_write_s, "hand_over_s": clock.elapsed().as_secs()}))
    }

    /// The gateway of the leader moves. Later the machine's etcd restarts while no agent runs.
    async fn move_and_restart(&self) -> Result<()> {
        self.until_it_leads(false).await?;
        let leader = until("a leader in a cluster", HEALED, async || {
            let status = mesh::status(&self.clusters[0], MAIN).await?;
            Ok(self.clusters.iter().find(|cluster| status["executor"] == cluster.name.as_str()))
        });
        let leader = leader.await?;
        let address = balancer::spare(leader);
        balancer::readdress(leader, &address).await?;
        let stored = format!("grep -l {address} /var/lib/quorate/federations/*/members/*/peers.json");
        until("the new address at the machine", HEALED, async || self.vm.run(&stored).await.map(Some))
            .await?;
        self.restart_etcd().await?;
        ensure!(self.follow("When a cluster is added or gets another address").await?.contains(&address));
        self.settled().await?;
        self.vm.run(STOP).await?;
        mesh::without_agents(self.clusters, self.restart_etcd()).await?;
        self.vm.run(START).await?;
        self.settled().await
    }

    async fn restart_etcd(&self) -> Result<()> {
        self.vm
            .run("pid=$(pidof etcd); kill -9 $pid; while kill -0 $pid 2>/dev/null; do sleep 0.1; done")
            .await?;
        self.until_it_follows().await
    }

    /// The proportional memory of the agent and the supervisor, MiB.
    async fn memory(&self) -> Result<u64> {
        let lines =
            self.vm.run("for pid in $(pidof quorate); do grep '^Pss:' /proc/$pid/smaps_rollup; done").await?;
        Ok(lines.split_whitespace().filter_map(|word| word.parse::<u64>().ok()).sum::<u64>() / 1024)
    }
}

pub(super) fn losses(all: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let mut sites = Sites::set_up(&all).boxed_local().await?;
        let (clusters, mut times) = (sites.clusters, Value::Null);
        let mut applications = Applications::beside(clusters, "site_off_gap_ms").await?;
        let result = async {
            applications.at_home().await?;
            sites.refuses_applications().await?;
            times = sites.cut(&applications).await?;
            times["memory_mib"] = sites.memory().await?.into();
            applications.at_home().await?;
            let off_and_on = async {
                sites.vm.switch_off().await?;
                tokio::time::sleep(AWAY).await;
                sites.vm.switch_on().await?;
                sites.vm.run(START).await?;
                sites.settled().await
            };
            applications.during(None, off_and_on).await?;
            sites.move_and_restart().await?;
            for cluster in clusters {
                applications.at_home().await?;
                let off_and_on = async {
                    cluster.script("stop", &[]).await?;
                    tokio::time::sleep(AWAY).await;
                    cluster.script("start", &[]).await?;
                    sites.settled().await
                };
                applications.during(Some(cluster), off_and_on).await?;
            }
            Ok(())
        };
        let result: Result<()> = result.boxed_local().await;
        let mut measured = applications.end(result.with_context(|| sites.vm.log())).await?;
        measured.figures["tiebreaker"] = times;
        Ok(measured)
    }
    .boxed_local()
}

pub(super) fn lifecycle(all: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let mut sites = Sites::set_up(&all).boxed_local().await?;
        let writes = Writes::start(sites.clusters, MAIN).await?;
        let id = async |sites: &Sites<'_>| {
            let members = mesh::status(&sites.clusters[0], MAIN).await?["members"].take();
            Ok::<_, anyhow::Error>(
                members
                    .as_array()
                    .into_iter()
                    .flatten()
                    .find(|member| member["site"] == "vm")
                    .map(|member| member["id"].clone()),
            )
        };
        let old = id(&sites).await?;
        sites.vm.switch_off().await?;
        sites.vm = Machine::new(sites.terminal.folder()).await?;
        sites.vm.run(&format!("quorate mesh init --site vm --address {ADDRESS} --export vm.json")).await?;
        sites
            .terminal
            .refuses("kubectl quorate mesh add --machine vm.json --via east", "add --replace")
            .await?;
        sites.follow("Replace a lost machine").await?;
        until("another member", HEALED, async || {
            Ok(id(&sites).await?.filter(|new| Some(new) != old.as_ref()))
        })
        .await?;
        sites.settled().await?;

        sites
            .vm
            .run("quorate certs rotate; quorate certs rotate --continue; quorate mesh join mesh.json")
            .await?;
        sites.until_it_follows().await?;
        sites.terminal.refuses("kubectl quorate mesh remove vm --via east", "its member main-vm-0").await?;

        let apply = format!("kubectl quorate apply -f main.yaml --yes {CONTEXTS}");
        sites.terminal.run("sed -i 's/^spec:/&\\n  survive: Member/' main.yaml").await?;
        sites
            .terminal
            .refuses(&format!("{apply} --timeout 10"), "machine vm; run there: quorate apply -f main.yaml")
            .await?;
        sites.terminal.run("sed -i 's/, {name: vm, role: Tiebreaker}//' main.yaml").await?;
        sites.vm.run("quorate apply -f main.yaml --yes --wait=false").await?;
        sites.terminal.run(&apply).await?;
        until("the end of its etcd", HEALED, async || sites.vm.run("! pidof etcd").await.map(Some)).await?;
        until("its removal from the mesh", HEALED, async || sites.follow("Remove a machine").await.map(Some))
            .await?;
        sites.settled().await?;
        writes.kept().await
    }
    .boxed_local()
}
