//! The etcds, as one site reaches them.

use super::*;

#[derive(Debug)]
pub(in super::super) struct FakeEtcd {
    pub(super) net: Arc<Net>,
    pub(super) runtime: Arc<FakeRuntime>,
}

impl Etcd for FakeEtcd {
    async fn status(&self, slot: &Slot) -> Option<Status> {
        self.runtime.asked.fetch_add(1, Ordering::Relaxed);
        self.runtime.status(slot)
    }

    fn told(&self, _: &Slot, _: &Sample) {}

    async fn list(&self, _: &Slot) -> Option<(MemberList, Term)> {
        let cluster = self.net.cluster();
        cluster.leader()?;
        Some((cluster.list(), Term(cluster.term)))
    }

    async fn call(&self, _: &Slot, call: &Call, deadline_ms: u64) -> CallResult {
        if self.net.cluster().hang {
            self.net.cluster().calls.push(format!("{call:?} hangs"));
            tokio::time::sleep(Duration::from_millis(deadline_ms)).await;
            return CallResult::Unknown;
        }
        self.net.cluster().apply(call)
    }

    async fn hash(&self, _: &Slot, _: Revision, _: Duration) -> Option<DataHash> {
        Some(DataHash { hash: 7, compacted: Revision(0) })
    }

    async fn remembered(&self, _: &Slot) -> Option<(Revision, DataHash)> {
        None
    }

    async fn disarm(&self, _: &Slot, _: Alarm) -> bool {
        true
    }

    async fn compact(&self, _: &Slot, _: Revision) -> bool {
        true
    }

    async fn probe(&self, target: &Target) -> Option<u32> {
        let rtt_us = self.net.distance_us.load(Ordering::Relaxed).max(300);
        if self.net.unreachable.lock().unwrap().contains(&target.peer_url) {
            return None;
        }
        self.net.cluster().running.get(&target.member).map(|_| rtt_us)
    }

    async fn peer_hash(&self, target: &Target, _: Revision, _: Duration) -> Option<DataHash> {
        let open = !self.net.unreachable.lock().unwrap().contains(&target.peer_url);
        let differs = self.net.divergent.lock().unwrap().contains(&target.peer_url);
        // The last writes before the alarm are applied while the first member is compared.
        let mut cluster = self.net.cluster();
        if cluster.corrupt && cluster.writes == 0 {
            cluster.writes = 5;
        }
        open.then_some(DataHash { hash: if differs { 8 } else { 7 }, compacted: Revision(0) })
    }

    async fn foreign(&self, site: &SiteName, _: &[String]) -> Vec<(Slot, Status)> {
        let ids: Vec<MemberId> = self.net.cluster().foreign().map(|m| m.id).collect();
        let mut found = Vec::new();
        for slot in ids.into_iter().map(|id| Slot::external(site, id)) {
            found.extend(self.status(&slot).await.map(|status| (slot, status)));
        }
        found
    }

    fn endpoints(&self) -> Vec<(MemberId, String)> {
        Vec::new()
    }
}
