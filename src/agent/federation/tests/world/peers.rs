//! The links between agents: requests go to the task of the other site, unless the link is cut.

use super::*;

#[derive(Debug)]
pub(in crate::federation::tests) struct FakePeers {
    pub(super) me: SiteName,
    pub(super) net: Arc<Net>,
    pub(super) drain: Drain,
    pub(super) clock: Clock,
    /// The version that each peer has, with the number and time of its arrival.
    pub(super) told: Mutex<BTreeMap<SiteName, (u64, u64, u64)>>,
    /// The removal notice that each site was sent.
    pub(super) parted: Mutex<BTreeMap<SiteName, Retired>>,
}

impl Peers for FakePeers {
    async fn ask(&self, site: &SiteName, _: Sender, question: &Question) -> Result<Reply, Reason> {
        let reply = if let Some(handle) = self.net.handle(&self.me, site) {
            handle.ask(&self.me, question.clone()).await
        } else {
            tokio::time::sleep(Duration::from_secs(1)).await;
            None
        };
        reply.filter(|reply| !matches!(reply, Reply::NotAMember)).ok_or_else(|| Code::PeerUnreachable.into())
    }

    fn round_trip(&self, site: &SiteName) -> Option<Distance> {
        let rtt_us = self.net.distance_us.load(Ordering::Relaxed);
        self.net.handle(&self.me, site).map(|_| Distance { rtt_us, least_us: rtt_us })
    }

    fn mesh(&self) -> Vec<SiteName> {
        let mesh = self.net.mesh.lock().unwrap();
        mesh.iter().filter(|site| **site != self.me).cloned().collect()
    }

    fn publish(&self, publication: Publication) {
        let now = self.clock.now_ms();
        for Parting { site, retired: told } in publication.partings {
            let Some(handle) = self.net.handle(&self.me, &site) else { continue };
            let mut parted = self.parted.lock().unwrap();
            if parted.get(&site) != Some(&told) {
                parted.insert(site, told.clone());
                let me = self.me.clone();
                self.drain.spawn(async move {
                    handle.tell(Message::Retired { site: me, told: Box::new(told) }).await
                });
            }
        }
        for to in publication.sites {
            let Some(handle) = self.net.handle(&self.me, &to) else { continue };
            let mut told = self.told.lock().unwrap();
            let known = told.get(&to).copied().filter(|(version, ..)| *version == publication.version);
            // As on the real stream: new observations immediately, renewals of known ones every two seconds.
            if known.is_some_and(|(.., at)| now < at + 1_400) {
                continue;
            }
            let next = || self.net.arrivals.fetch_add(1, Ordering::Relaxed) + 1;
            let arrival = known.map_or_else(next, |(_, arrival, _)| arrival);
            told.insert(to, (publication.version, arrival, now));
            drop(told);
            let age_ms = now.saturating_sub(publication.true_at);
            let (site, observation) = (self.me.clone(), Arc::clone(&publication.observation));
            let message = if known.is_some() {
                Message::Fresh { site, arrival, age_ms }
            } else {
                Message::View { site, observation, age_ms, arrival }
            };
            self.drain.spawn(async move { handle.tell(message).await });
        }
    }
}
