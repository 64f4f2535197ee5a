//! The one queue for the work of all federations of a site, fair between their namespaces.
//!
//! Without a limit a thousand federations that start together would need too much memory, and time out together. A
//! namespace gets another turn only while it has fewer than are free. So one whose requests hang, as behind a broken
//! webhook, holds half of the turns at most, the next one a quarter, and so on.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::id::ObjectName;
use tokio::sync::oneshot;

/// Less than the requests that the client sends at a time: records and statuses do not wait here.
const TURNS: usize = 24;

/// Urgent work goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// Something is missing or has changed.
    Urgent,
    /// A check that will probably find nothing.
    Routine,
}

#[derive(Default)]
struct Tenant {
    running: usize,
    /// For each priority, with the number of their arrival.
    waiting: [VecDeque<(u64, oneshot::Sender<Turn>)>; 2],
}

#[derive(Default)]
struct State {
    tenants: BTreeMap<ObjectName, Tenant>,
    running: usize,
    arrivals: u64,
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Queue(Arc<Mutex<State>>);

/// The permission to send one request at a time, until it is dropped.
pub(crate) struct Turn(Queue, ObjectName);

impl State {
    /// Counts a turn for the next one that waits.
    fn next(&mut self) -> Option<(ObjectName, oneshot::Sender<Turn>)> {
        let free = TURNS - self.running;
        let rank = |tenant: &Tenant| {
            let mut all = tenant.waiting.iter().enumerate();
            let (priority, arrival) = all.find_map(|(priority, all)| Some((priority, all.front()?.0)))?;
            (tenant.running < free).then_some((priority, tenant.running, arrival))
        };
        let ranked = self.tenants.iter_mut().filter_map(|(name, tenant)| Some((rank(tenant)?, name, tenant)));
        let ((priority, ..), name, tenant) = ranked.min_by_key(|(rank, ..)| *rank)?;
        let (_, sender) = tenant.waiting[priority].pop_front()?;
        tenant.running += 1;
        self.running += 1;
        Some((name.clone(), sender))
    }
}

impl Queue {
    /// Takes a place in the queue, which is given up with the receiver.
    pub(crate) fn turn(&self, namespace: &ObjectName, priority: Priority) -> oneshot::Receiver<Turn> {
        let (sender, turn) = oneshot::channel();
        self.change(|state| {
            state.arrivals += 1;
            let tenant = state.tenants.entry(namespace.clone()).or_default();
            tenant.waiting[priority as usize].push_back((state.arrivals, sender));
        });
        turn
    }

    fn change(&self, edit: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        edit(&mut state);
        state.tenants.retain(|_, tenant| {
            tenant.waiting.iter_mut().for_each(|all| all.retain(|(_, sender)| !sender.is_closed()));
            tenant.running > 0 || tenant.waiting.iter().any(|all| !all.is_empty())
        });
        let next: Vec<_> = std::iter::from_fn(|| state.next()).collect();
        // A turn that is not taken any more is dropped here, which needs the lock.
        drop(state);
        for (namespace, sender) in next {
            let _ = sender.send(Turn(self.clone(), namespace));
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.change(|state| {
            state.running -= 1;
            state.tenants.entry(self.1.clone()).and_modify(|tenant| tenant.running -= 1);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(queue: &Queue, namespace: &str, priority: Priority, count: usize) -> Vec<oneshot::Receiver<Turn>> {
        (0..count).map(|_| queue.turn(&ObjectName::new(namespace).unwrap(), priority)).collect()
    }

    fn granted(waiting: &mut [oneshot::Receiver<Turn>]) -> Vec<Turn> {
        waiting.iter_mut().filter_map(|one| one.try_recv().ok()).collect()
    }

    #[test]
    fn tenants_whose_requests_hang_leave_turns_for_others() {
        let queue = Queue::default();
        let mut waiting = ["a", "b", "c"].map(|name| ask(&queue, name, Priority::Urgent, 100));
        let hanging = waiting.each_mut().map(|all| granted(all));
        assert_eq!(hanging.each_ref().map(Vec::len), [12, 6, 3]);
        for _ in 0..100 {
            assert_eq!(granted(&mut ask(&queue, "other", Priority::Routine, 1)).len(), 1);
        }
        drop((waiting, hanging));
        let state = queue.0.lock();
        assert_eq!((state.running, state.tenants.len()), (0, 0));
    }

    #[test]
    fn urgent_work_goes_first_and_then_the_oldest() {
        let queue = Queue::default();
        let mut running = granted(&mut ask(&queue, "a", Priority::Routine, TURNS));
        let mut waiting = [Priority::Routine, Priority::Routine, Priority::Urgent]
            .map(|priority| ask(&queue, "a", priority, 1));
        for expected in [[0, 0, 1], [1, 0, 0], [0, 1, 0]] {
            running.remove(0);
            let next = waiting.each_mut().map(|one| granted(one));
            assert_eq!(next.each_ref().map(Vec::len), expected);
            running.extend(next.into_iter().flatten());
        }
    }
}
