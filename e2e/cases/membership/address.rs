//! A voter's peer URL changes: etcd serves both URLs until every voter reaches the new one and the member list has it.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, THREE, on_sites};

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("another_name_and_port_for_a_voter", follower).gate(&[Minor::V3_6]),
        Case::new("another_name_and_port_for_the_leader", leader),
    ],
);

const DOMAIN: &str = "new.quorate.test";
const PORT: u16 = 2680;

fn follower(minor: Minor) -> Result<Outcome> {
    change(minor, false)
}

fn leader(minor: Minor) -> Result<Outcome> {
    change(minor, true)
}

fn change(minor: Minor, of_leader: bool) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let leads = federation.leader().await?;
        let site = if of_leader { leads } else { federation.other_than(&[&leads])? };
        let (slot, members, begun) = (format!("{site}-0"), federation.members(), federation.now());
        let id = federation.id(&slot)?;
        federation.mark();
        federation.readdress(&site, DOMAIN, PORT)?;
        // Another address needs a restart of the agent, which does not affect its member.
        let etcds = federation.etcds();
        federation.kill_agents(&[&site]).await?;
        ensure!(federation.etcds() == etcds, "the exit of an agent affected etcd");
        federation.start(&site).await?;

        let url = format!("https://{FEDERATION}-{slot}.{DOMAIN}:{PORT}");
        let all = federation.etcds().len();
        let mut both = false;
        let alone = format!("https://{}:{PORT}", federation.site(&site)?.address);
        let listens = || {
            ensure!(federation.etcds().len() + 1 >= all, "more than one etcd is down");
            let etcds = federation.mesh.run.of(&site, Kind::Etcd);
            let now = etcds.first().and_then(|etcd| etcd.flag("listen-peer-urls"));
            both |= now.is_some_and(|urls| urls.contains(":2380") && urls.contains(&alone));
            let updated = federation.events().iter().any(|logged| logged.event == "UrlUpdated");
            Ok((updated && now == Some(alone.as_str())).then_some(()))
        };
        federation.wait_for("etcd on the new port alone, after the update", listens).await?;
        ensure!(both, "it never listened on both ports");
        federation.settled(&THREE).await?;
        federation.planned_since(begun);
        federation.took(&["UrlUpdated"]).await?;
        ensure!(federation.members() == members, "a member was replaced");
        for voter in federation.voters().await? {
            let list = voter.member_list(true).await?;
            let listed = list.members.iter().find(|member| format!("{:x}", member.id) == id);
            let listed = listed.with_context(|| format!("{} does not list {id}", voter.endpoint()))?;
            ensure!(listed.peer_urls == [url.as_str()], "{} lists {:?}", voter.endpoint(), listed.peer_urls);
        }
        federation.writes().await?;
        federation.end(&THREE, 0..=1).await
    })
}
