//! An agent: the product's [`Controller`], driven by events. Every write and every command can fail before or after it
//! takes effect.

use std::sync::Arc;

use quorate_core::controller::agree::bootstrap_limit::BootstrapLimit;
use quorate_core::controller::{Controller, Declared, Failure, Input, Names, Settings, Turn, Write, Written};
use quorate_core::intent::Resolution;
use quorate_core::membership::step::Decision;
use quorate_core::restart::rollout::queue::{DEFAULT_WAVE, Limits, Rollouts};

use crate::backups::LocalBackups;
use crate::call::Calling;
use crate::claims::Asked;
use crate::faults::{Io, When};
use crate::host::Host;
use crate::network::Mailbox;
use crate::rng::Rng;
use crate::site::Cr;
use crate::world::{Event, World};

/// Outside a run of the executor a simulated agent reconciles no more often than this, ms, with some jitter, and reads
/// the observations of other sites only then. That is slower than a real one, which the rules have to allow for.
const TICK_MS: u64 = 1_000;
/// More turns than this for one event are an endless loop.
const TURNS: u32 = 1_000;

/// One agent process of a site.
#[derive(Debug)]
pub struct Agent {
    /// Identifies this start; events for another one are dropped.
    pub boot: u32,
    /// The difference between its monotonic clock and the world's.
    pub offset: u64,
    /// Its decisions.
    pub controller: Controller,
    /// The bootstraps of its site, which it would share with other federations.
    pub bootstrap_limit: BootstrapLimit,
    /// The process is suspended until this time.
    pub paused_until: u64,
    /// The process ends when the current event is over.
    pub dies: bool,
    /// The version of the store that it has read or written last.
    pub(crate) version: u64,
    /// When its next tick is due.
    wakes_at: u64,
    /// The CR that it has read, and whether that was deleted.
    declared: (Option<Arc<Cr>>, bool),
    /// The state of the supervisors that it has received.
    news: u64,
    /// The volumes whose supervisors it follows, as bits.
    pub(crate) follows: u32,
    /// Results that the controller gets next.
    pub(crate) results: Vec<Input>,
    pub(crate) mailbox: Mailbox,
    pub(crate) calling: Option<Calling>,
    /// The result that its executor is about to record.
    pub(crate) announces: Option<Arc<Resolution>>,
    pub(crate) local_backups: LocalBackups,
    /// The backup that an operator waits for.
    pub(crate) asked: Option<Asked>,
    /// Its task has ended, and the next one starts at once.
    pub(crate) ended: bool,
    /// Since when a local member has served reads at each of its ticks, and the last of these.
    pub(crate) served: Option<(u64, u64)>,
    /// The last decision in the readable log.
    noted: Option<Decision>,
}

impl Agent {
    /// The local clock.
    pub const fn clock(&self, now: u64) -> u64 {
        now + self.offset
    }

    /// Whether its record is lost or rolled back.
    pub fn missing(&self) -> bool {
        self.controller.missing().is_some()
    }
}

impl World {
    /// Runs something with one agent removed from the world, and puts it back unless it has ended.
    pub fn with_agent(&mut self, s: usize, boot: u32, act: impl FnOnce(&mut Self, &mut Agent)) {
        let Some(at) = self.sites[s].agents.iter().position(|agent| agent.boot == boot) else { return };
        let mut agent = self.sites[s].agents.remove(at);
        act(self, &mut agent);
        if agent.dies {
            self.note(|| "agent ends".to_owned(), Some(s));
            self.sites[s].agents.iter_mut().for_each(|other| other.mailbox.repeat());
            self.schedule(if agent.ended { 10 } else { 2_000 }, Event::StartAgent(s));
        } else {
            let at = at.min(self.sites[s].agents.len());
            self.sites[s].agents.insert(at, agent);
        }
    }

    /// Starts an agent process, which reads its record.
    pub fn start_agent(&mut self, s: usize) {
        self.boots += 1;
        let site = &mut self.sites[s];
        let (offset, first) = (site.rng.below(1_000_000), site.rng.below(200));
        // The etcds of a fleet share the queue of a site, and so its clock.
        let shared = site.setup.rollouts.clone();
        let offset = if shared.is_some() { 0 } else { offset };
        let mut ids = Rng::new(site.rng.next(), 9);
        let loaded = site.load();
        let names = Names { site: site.name.clone(), federation: self.key.clone() };
        let backups = self.options.backups.then(String::new);
        let bootstrap_limit = BootstrapLimit::default();
        let settings = Settings {
            placement_after_ms: self.setup.placement_after_ms,
            bootstrap_limit: bootstrap_limit.clone(),
            rollouts: shared
                .unwrap_or_else(|| Rollouts::new(site.name.clone(), Limits::default(), self.now + offset)),
            backups,
        };
        let controller =
            Controller::new(names, settings, Box::new(move || ids.wide()), loaded, self.now + offset);
        site.agents.push(Box::new(Agent {
            boot: self.boots,
            offset,
            follows: if controller.missing().is_some() { u32::MAX } else { 0 },
            controller,
            bootstrap_limit,
            paused_until: 0,
            dies: false,
            version: site.store.version,
            wakes_at: self.now + first,
            declared: (None, false),
            news: 0,
            results: Vec::new(),
            mailbox: Mailbox::default(),
            calling: None,
            announces: None,
            local_backups: LocalBackups::new(site.name.clone()),
            asked: None,
            ended: false,
            served: None,
            noted: None,
        }));
        self.schedule(first, Event::Tick(s, self.boots));
    }

    /// The timer of an agent.
    pub fn tick(&mut self, s: usize, agent: &mut Agent) {
        if agent.wakes_at != self.now {
            return; // an earlier one has replaced it
        }
        agent.wakes_at = u64::MAX;
        if agent.paused_until > self.now {
            return self.wake(s, agent, (agent.paused_until - self.now).min(TICK_MS));
        }
        if self.options.backups {
            self.advance_etcd();
            let now = agent.clock(self.now);
            self.back_up(s, &mut agent.local_backups, now);
        }
        self.drive(s, agent, Input::Tick);
        if !agent.dies && !self.is_left_behind(agent) {
            self.question(s, agent);
            self.judge_standby(s, agent);
            self.judge_quorum(s, agent);
            self.judge_routes(s, agent);
            if self.options.backups {
                self.judge_claims(agent);
            }
        }
    }

    pub(crate) fn wake(&mut self, s: usize, agent: &mut Agent, ms: u64) {
        if self.now + ms < agent.wakes_at {
            agent.wakes_at = self.now + ms;
            self.schedule(ms, Event::Tick(s, agent.boot));
        }
    }

    /// Gives the controller an input, and does everything that follows without a delay.
    pub(crate) fn drive(&mut self, s: usize, agent: &mut Agent, input: Input) {
        self.advance_etcd();
        self.notice_ends(s);
        agent.results.push(input);
        for _ in 0..TURNS {
            self.notice_news(s, agent);
            let now = agent.clock(self.now);
            agent.results.drain(..).for_each(|input| agent.controller.take(now, input));
            let Some(Turn { write, then }) = agent.controller.turn(&Host::new(
                self,
                s,
                (agent.follows, agent.version),
                &agent.local_backups,
                now,
            )) else {
                self.gossip(s, agent);
                let pause = agent.controller.pause_ms(now).max(1);
                let slow = pause.max(TICK_MS) + self.sites[s].rng.below(200);
                return self.wake(
                    s,
                    agent,
                    if agent.controller.executing() || self.setup.scripted { pause } else { slow },
                );
            };
            if let Some(write) = write {
                let written = self.store(s, agent, write);
                if !agent.controller.written(now, written) && !agent.dies {
                    continue;
                }
            }
            for command in then {
                if !agent.dies {
                    self.perform(s, agent, command);
                }
            }
            if agent.dies {
                return;
            }
        }
        self.violate(
            "endless loop",
            format!("the controller of site {} does not come to rest", self.names[s]),
        );
    }

    /// Changes of the CR and of the supervisors' reports.
    fn notice_news(&self, s: usize, agent: &mut Agent) {
        let site = &self.sites[s];
        let same = agent.declared.0.as_ref().map(Arc::as_ptr) == site.cr.as_ref().map(Arc::as_ptr);
        if !same || agent.declared.1 != site.deleted {
            agent.declared = (site.cr.clone(), site.deleted);
            let wave = self.sites[s].setup.wave.unwrap_or(DEFAULT_WAVE);
            let declared = |cr: &Arc<Cr>| Declared {
                spec: Arc::clone(&cr.spec),
                digest: cr.digest,
                paused: false,
                wave,
            };
            agent.results.push(if site.deleted {
                Input::Deleted
            } else {
                Input::Spec(site.cr.as_ref().map(declared))
            });
        }
        if std::mem::replace(&mut agent.news, site.news()) != agent.news {
            agent.results.push(Input::Reported);
        }
    }

    /// As on Kubernetes: an agent overwrites its own write of unknown outcome, and ends if another one has written.
    fn store(&mut self, s: usize, agent: &mut Agent, write: Write) -> Written {
        let failure = || Failure::new("a fault");
        let (marks, record) = match write {
            Write::Store { marks, record, .. } => (marks, record),
            Write::Restore { record, forgets } => {
                return Written::Restored(self.sites[s].restore(record, forgets));
            }
        };
        for (slot, mark) in marks {
            if self.io(s, agent, Io::Persist, When::Before) {
                return Written::NoMark(failure());
            }
            let v = self.volume(s, &slot);
            self.sites[s].volumes[v].outside = Some(mark);
            if self.io(s, agent, Io::Persist, When::After) {
                return Written::NoMark(failure());
            }
        }
        let Some(next) = record else { return Written::Stored(0) };
        let setup = &self.sites[s].setup;
        if setup.unwritable || setup.record_gone.is_some() || self.io(s, agent, Io::Persist, When::Before) {
            return Written::NoRecord(failure());
        }
        if self.sites[s].store.version != agent.version {
            self.count(Some(quorate_core::reason::Rule::I18));
            agent.dies = true;
            return Written::NoRecord(failure());
        }
        // What the agent has not learned to be durable, it has not published.
        self.truth.note_persist(s, Some(agent.controller.record()), &next, self.now);
        let store = &mut self.sites[s].store;
        store.version += 1;
        (store.written, store.record, agent.version) = (true, Some(next), store.version);
        if self.io(s, agent, Io::Persist, When::After) {
            Written::NoRecord(failure())
        } else {
            Written::Stored(0)
        }
    }

    /// Notes the planner's decision, and sometimes asks a rule about an illegal step.
    fn question(&mut self, s: usize, agent: &mut Agent) {
        let controller = &agent.controller;
        let Some(view) = controller.view().filter(|_| !controller.executing() && !agent.missing()) else {
            return;
        };
        if self.sites[s].rng.chance(self.options.questions)
            && let Some(desired) = controller.desired()
        {
            self.ask_illegal(s, view, &desired);
        }
        if !view.own_leads {
            return;
        }
        let decision = controller.decision();
        self.count(decision.reason().and_then(quorate_core::reason::Reason::rule));
        if self.options.keep_views > self.views.len() {
            self.views.extend(controller.desired().map(|desired| (view.clone(), desired)));
        }
        if self.trace.is_some() && agent.noted.as_ref() != Some(decision) {
            let text = match decision {
                Decision::Step(step) => format!("plans {step}"),
                Decision::Wait(reason) => format!("waits: {reason}"),
                Decision::Refuse(reason) => format!("refuses: {reason}"),
                Decision::Done => "up to date".to_owned(),
            };
            self.note(|| text, Some(s));
            agent.noted = Some(decision.clone());
        }
    }
}
