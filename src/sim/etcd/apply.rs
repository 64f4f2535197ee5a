//! How an entry changes data and membership when it is applied.

use std::sync::Arc;

use quorate_core::federation::observed::ListedMember;

use super::{Answer, At, Cluster, Conf, Entry, Node, REMOVED_STOPS_MS, Refusal};

/// The digest of the data after a write.
fn written(digest: u64, number: u32) -> u64 {
    (digest ^ u64::from(number)).wrapping_mul(0x0000_0100_0000_01b3)
}

impl Cluster {
    /// The digest of a member's data at a revision that it has applied.
    pub fn digest_at(&self, at: At, revision: i64) -> Option<u64> {
        let node = self.nodes.get(at).filter(|node| revision <= node.revision)?;
        let puts = node.log.iter().filter(|number| self.entries[**number as usize].entry == Entry::Put);
        Some(
            puts.take(usize::try_from(revision - 1).ok()?).fold(0, |digest, number| written(digest, *number)),
        )
    }

    /// A committed revision, by default the last one, with the digest of its data.
    pub fn committed(&self, revision: Option<i64>) -> Option<(i64, u64)> {
        let revision = revision.or_else(|| self.digests.len().try_into().ok())?;
        Some((revision, *self.digests.get(usize::try_from(revision - 1).ok()?)?))
    }

    pub(super) fn apply(&mut self, at: At) {
        loop {
            let Some(node) = self.nodes.get(at) else { return };
            if !node.running || node.applied >= node.commit.min(node.log.len()) {
                return;
            }
            let Some(number) = node.log.get(node.applied).copied() else {
                return;
            };
            if node.applied == 0 {
                // The first entries of a real log name the initial members; here they are known without entries.
                let initial = Arc::clone(&self.initial);
                if let Some(node) = self.nodes.get_mut(at) {
                    node.conf = initial;
                }
            }
            if self.ends(at, number) {
                self.stop(at);
                return;
            }
            self.apply_entry(at, number);
        }
    }

    /// Whether a member exits because of an entry. etcd does not check the URL in an update: with a path in it, every
    /// member but the updated one exits when it applies the update, and again at each start.
    fn ends(&self, at: At, number: u32) -> bool {
        let Some(Entry::Update(id, url)) = self.entries.get(number as usize).map(|logged| &logged.entry)
        else {
            return false;
        };
        let path = url.0.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
        path && self.nodes.get(at).is_some_and(|node| node.id != *id)
    }

    pub(super) fn apply_entry(&mut self, at: At, number: u32) {
        let Some(logged) = self.entries.get(number as usize) else {
            return;
        };
        let ticket = logged.ticket.filter(|(handler, _)| *handler == at).map(|(_, ticket)| ticket);
        let mut outcome = Ok(());
        match &logged.entry {
            Entry::Nothing => {}
            Entry::Put => {
                if let Some(node) = self.nodes.get_mut(at) {
                    node.revision += 1;
                    node.digest = written(node.digest, number);
                    if usize::try_from(node.revision).is_ok_and(|revision| revision > self.digests.len()) {
                        self.digests.push(node.digest);
                    }
                }
            }
            Entry::Users => self.nodes.get_mut(at).into_iter().for_each(|node| node.users += 1),
            Entry::Publish(_)
            | Entry::Add { .. }
            | Entry::Promote(_)
            | Entry::Remove(_)
            | Entry::Update(..) => {
                outcome = self.apply_membership(at, number);
            }
        }
        if let Some(node) = self.nodes.get_mut(at) {
            node.applied += 1;
        }
        if let Some(ticket) = ticket {
            self.answer(ticket, outcome.map_or_else(Answer::Refused, |()| Answer::Done));
        }
    }

    pub(super) fn apply_membership(&mut self, at: At, number: u32) -> Result<(), Refusal> {
        let Some(before) = self.nodes.get(at).map(|n| Arc::clone(&n.conf)) else {
            return Ok(());
        };
        let Some(logged) = self.entries.get(number as usize) else {
            return Ok(());
        };
        let known =
            logged.after.as_ref().filter(|(b, _)| Arc::ptr_eq(b, &before)).map(|(_, after)| after.clone());
        let after = known.unwrap_or_else(|| self.change(&before, &logged.entry).map(Arc::new));
        if let Some(logged) = self.entries.get_mut(number as usize) {
            logged.after.get_or_insert_with(|| (before, after.clone()));
        }
        let conf = after?;
        let now = self.now;
        if let Some(node) = self.nodes.get_mut(at) {
            let went = node.conf.has(at) && !conf.has(at);
            node.conf = conf;
            if went {
                node.stops_at = Some(now + REMOVED_STOPS_MS);
                if node.leader == Some(at) {
                    node.leader = None;
                    node.silent_since = Some(now);
                }
            }
        }
        self.refresh_links();
        Ok(())
    }

    /// The membership after an entry, with the same checks in the same order as when etcd applies one.
    pub(super) fn change(&self, before: &Conf, entry: &Entry) -> Result<Conf, Refusal> {
        let mut members: Vec<(At, ListedMember)> =
            before.list.iter().filter_map(|m| Some((self.find(m.id)?, m.clone()))).collect();
        let mut gone = before.gone.clone();
        match entry {
            Entry::Nothing | Entry::Put | Entry::Users => {}
            Entry::Publish(who) => {
                if let (Some((_, member)), Some(node)) =
                    (members.iter_mut().find(|(at, _)| at == who), self.nodes.get(*who))
                {
                    member.name = node.name.clone();
                }
            }
            Entry::Add { at, learner } => {
                let Some(node) = self.nodes.get(*at) else {
                    return Err(Refusal::NotFound);
                };
                self.check_add(before, node, *learner)?;
                let (id, peer_url) = (node.id, node.url.clone());
                members.push((*at, ListedMember { id, name: "".into(), peer_url, learner: *learner }));
            }
            Entry::Promote(id) => {
                let member = members.iter_mut().find(|(_, m)| m.id == *id).ok_or(Refusal::NotFound)?;
                if !member.1.learner {
                    return Err(Refusal::NotLearner);
                }
                member.1.learner = false;
            }
            Entry::Remove(id) => {
                if before.gone.contains(id) || before.list.get(*id).is_none() {
                    return Err(Refusal::NotFound);
                }
                members.retain(|(_, m)| m.id != *id);
                gone.insert(*id);
            }
            Entry::Update(id, url) => {
                if before.list.get(*id).is_none() {
                    return Err(Refusal::NotFound);
                }
                if before.list.iter().any(|m| m.peer_url == *url && m.id != *id) {
                    return Err(Refusal::UrlExists);
                }
                for (_, member) in members.iter_mut().filter(|(_, m)| m.id == *id) {
                    member.peer_url = url.clone();
                }
            }
        }
        members.sort_by_key(|(_, m)| m.id);
        Ok(Conf::new(members, gone))
    }

    pub(super) fn check_add(&self, before: &Conf, node: &Node, learner: bool) -> Result<(), Refusal> {
        if before.gone.contains(&node.id) {
            return Err(Refusal::NotFound);
        }
        if before.list.get(node.id).is_some() {
            return Err(Refusal::IdExists);
        }
        if before.list.by_url(&node.url).is_some() {
            return Err(Refusal::UrlExists);
        }
        if learner && before.list.learners().count() >= self.max_learners {
            return Err(Refusal::TooManyLearners);
        }
        Ok(())
    }

    /// The log was cut below the applied index: what is left is applied again, as after a restart.
    pub(super) fn rewind(&mut self, at: At) {
        let Some(node) = self.nodes.get_mut(at) else {
            return;
        };
        node.commit = node.commit.min(node.log.len());
        if node.applied <= node.log.len() {
            return;
        }
        let keep = node.log.len();
        node.applied = 0;
        node.revision = 1;
        (node.digest, node.users) = (0, 0);
        node.publishing = 0;
        node.conf = Arc::clone(&self.initial);
        let log = node.log.clone();
        for number in log.into_iter().take(keep) {
            self.apply_entry(at, number);
        }
    }
}
