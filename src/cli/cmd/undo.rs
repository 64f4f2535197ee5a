//! `quorate undo`: writes the earlier values of keys into the running etcd.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum as _;
use futures::{StreamExt as _, stream};
use indicatif::ProgressBar;
use quorate_agent::etcd::ClientPort;
use quorate_backup::keyspace::live;
use quorate_link::clock::rfc3339;
use quorate_link::etcd::{self, EtcdClient, Refused};
use quorate_link::pki::Pair;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::EtcdTls;
use quorate_snapshot::keyspace::Selection;
use quorate_snapshot::keyspace::undo::{Action, Plan, Write, Writes};
use serde_json::json;

use super::past::{self, Past};
use super::snapshot::encryption::PrivateKeys;
use super::snapshot::etcd::failed;
use super::snapshot::when::When;
use super::target::{Target, federation, full_name};
use super::{Outcome, confirm};
use crate::failure::{Exit, Failure};
use crate::output::keys::{KeyList, printable};
use crate::output::progress::Bar;
use crate::output::{Plain, print};
use crate::pod::Pod;

/// Writes in flight. Each key gets a revision of its own, as Kubernetes expects.
const AT_ONCE: usize = 16;
/// A write is repeated for as long as an election may take.
const TRIES: u32 = 5;
const WRITE_RETRY: Duration = Duration::from_secs(2);

/// Put keys back as they were at an earlier time, while etcd keeps running
///
/// It lists the keys that differ, asks, and writes each one unless a client has changed it meanwhile. Keys with a lease are
/// skipped. It can be interrupted and run again.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("state").args(["at", "revision"]).required(true))]
#[command(mut_arg("identity", |arg| arg.conflicts_with("contexts")))]
#[command(after_help = "\
Examples:
  $ quorate undo etcd/main --prefix /service/ --at 8:00 --dry-run
  $ quorate undo etcd/main --prefix /registry/ --kubernetes-namespace shop --at '10m ago' --context east
  $ quorate undo etcd/main --prefix /config/ --revision 4711 --delete-new --yes -o json")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// The keys that begin with this
    #[arg(long)]
    prefix: OsString,
    /// Only this namespace and its objects; --prefix is then the --etcd-prefix of the API server
    #[arg(long, value_name = "NAME")]
    kubernetes_namespace: Option<String>,
    #[command(flatten)]
    when: When,
    /// Also delete the keys that were created later
    #[arg(long)]
    delete_new: bool,
    /// Only list the keys
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    keys: PrivateKeys,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

/// The name of an action in JSON, and in text.
const fn words(action: Action) -> (&'static str, &'static str) {
    match action {
        Action::Create => ("create", "create"),
        Action::Revert => ("revert", "revert"),
        Action::Delete => ("delete", "delete"),
        Action::KeepNew => ("keepNew", "keep (created later)"),
        Action::SkipLease => ("skipLease", "skip (lease)"),
        Action::SkipChanged => ("skipChanged", "skip (changed meanwhile)"),
        Action::SkipTooLarge => ("skipTooLarge", "skip (too large)"),
    }
}

/// The keys with what happens to them.
struct Report {
    list: KeyList,
    counts: BTreeMap<Action, u64>,
}

impl Report {
    fn add(&mut self, key: &[u8], action: Action, listed: bool) {
        *self.counts.entry(action).or_default() += 1;
        if listed {
            self.list.add(
                key,
                &format!("{}  {}", words(action).1, printable(key)),
                json!({"action": words(action).0}),
            );
        }
    }

    fn writes(&self) -> u64 {
        self.counts.iter().filter(|(action, _)| action.writes()).map(|(_, count)| count).sum()
    }

    fn summary(&mut self) -> String {
        self.list.flush();
        let all: Vec<_> =
            self.counts.iter().map(|(action, count)| format!("{} {count}", words(*action).1)).collect();
        if all.is_empty() { "no key differs".to_owned() } else { all.join(", ") }
    }
}

pub(super) async fn run(args: Args) -> Outcome {
    args.when.in_the_past()?;
    let client = args.target.client()?;
    let status = federation(&client, args.federation.as_deref()).await?;
    let (name, prefix, text) =
        (full_name(&status), args.prefix.as_encoded_bytes(), args.output == Plain::Table);
    past::awake(&status)?;
    if let Some(pod) = client.pod() {
        return args.in_pod(pod, name).await;
    }
    let mut past = Past::open(&client, &status, &args.keys).await?;
    let etcd = connect(past.etcd.take().ok_or_else(|| {
        Failure::message(Exit::Unreachable, format!("no voter of {name} runs at {}", status.observed_from))
            .hint("run this at a site with a voter; `quorate status` lists them")
    })?)
    .await?;
    past::cover(&client, &status, args.when.point()).await?;
    let (source, found) = past.find(&args.when).await?;
    let selection = match &args.kubernetes_namespace {
        Some(name) => Selection::Namespace { prefix: prefix.to_vec(), name: name.clone() },
        None => Selection::Prefix(prefix.to_vec()),
    };
    let (moment, unreadable) = (found.moment, |error| source.damaged(error));
    let (mut before, _) =
        source.keys(Some(found), selection.clone(), Arc::new(Bar::strict("reading"))).await?;
    let (mut now, present) = live(&etcd, prefix, selection).await.map_err(failed)?;
    let ask = || {
        confirm::ask(
            "Write them?",
            args.yes || args.dry_run,
            args.output,
            ("nothing was written", "check the keys with --dry-run, then use --yes"),
        )
    };
    if !text {
        ask()?;
    }
    let mut plan = Plan::new(args.delete_new).map_err(unreadable)?;
    let mut report = Report { list: KeyList::new(args.output), counts: BTreeMap::new() };
    while let Some(difference) = before.next_difference(&mut now).map_err(unreadable)? {
        let action = plan.add(&difference).map_err(unreadable)?;
        report.add(&difference.key, action, text || args.dry_run || !action.writes());
    }
    if text {
        print(&format!("{name} back to {}: {}\n", args.when.describe(moment), report.summary()));
    }
    let mut result = Ok(());
    if !args.dry_run && report.writes() > 0 {
        ask()?;
        result = write_all(&etcd, plan.finish().map_err(unreadable)?, &mut report, !text).await;
        if text && report.writes() > 0 {
            print(&format!(
                "written: {}\nto take this back, and all that clients have written there since, replace the time in the command by: --revision {present} --delete-new\n",
                report.summary()
            ));
        }
    }
    let counts: BTreeMap<_, _> =
        report.counts.iter().map(|(action, count)| (words(*action).0, count)).collect();
    report.list.finish(&json!({
        "federation": name, "epoch": moment.epoch, "revision": moment.revision, "seen": rfc3339(moment.seen.cast_unsigned()),
        "revisionBefore": present, "dryRun": args.dry_run, "complete": result.is_ok(), "counts": counts,
    }))?;
    result.map(|()| ExitCode::SUCCESS).map_err(|failure| {
        failure.hint(format!("to write the rest, run it again with --revision {}", moment.revision))
    })
}

impl Args {
    /// The backups, the keys and the credentials are there.
    async fn in_pod(&self, pod: &Pod, name: String) -> Outcome {
        let mut flags =
            [vec!["undo".to_owned(), name, format!("--prefix={}", self.prefix.display())], self.when.flags()]
                .concat();
        flags.extend(self.kubernetes_namespace.as_ref().map(|name| format!("--kubernetes-namespace={name}")));
        flags.extend(self.output.to_possible_value().map(|form| format!("--output={}", form.get_name())));
        let switches = [("--delete-new", self.delete_new), ("--dry-run", self.dry_run), ("--yes", self.yes)];
        flags.extend(switches.iter().filter(|(_, set)| *set).map(|(flag, _)| (*flag).to_owned()));
        pod.run_with(&flags, io::stdin().is_terminal() && io::stdout().is_terminal(), Stdio::inherit()).await
    }
}

async fn connect(
    ClientPort { url, address, files: [roots, cert, key] }: ClientPort,
) -> anyhow::Result<EtcdClient> {
    Ok(EtcdClient::connect_at(&url, Some(&address), &EtcdTls::load(roots, Pair { cert, key })?).await?)
}

/// After a signal or an error it waits for the writes in flight, so that the report is true.
async fn write_all(
    etcd: &EtcdClient,
    writes: Writes,
    report: &mut Report,
    list_all: bool,
) -> Result<(), Failure> {
    let (bar, stop, mut result) = (ProgressBar::new(report.writes()), Shutdown::new(), Ok(()));
    stop.on_signals()?;
    report.counts.retain(|action, _| !action.writes());
    let begun = stream::iter(writes.take_while(|_| !stop.started())).map(async |write| {
        let write = write.map_err(anyhow::Error::new)?;
        let unwritten = |error| {
            Failure::new(
                Exit::Unreachable,
                anyhow::Error::new(error).context(format!("cannot write {}", printable(&write.key))),
            )
        };
        let action = write_one(etcd, &write).await.map_err(unwritten)?;
        Ok::<_, Failure>((write.key, action))
    });
    let mut done = begun.buffered(AT_ONCE);
    while let Some(outcome) = done.next().await {
        bar.inc(1);
        match outcome {
            Ok((key, action)) => report.add(&key, action, list_all || !action.writes()),
            Err(failure) => {
                result = result.and(Err(failure));
                stop.start();
            }
        }
    }
    let complete = Some(bar.position()) == bar.length();
    bar.finish_and_clear();
    result.and_then(|()| complete.then_some(()).ok_or_else(|| Failure::message(Exit::Timeout, "interrupted")))
}

async fn write_one(etcd: &EtcdClient, write: &Write) -> Result<Action, etcd::Error> {
    let Write { key, expected, value } = write;
    let action = |written| if written { write.action() } else { Action::SkipChanged };
    let mut tries = 1;
    loop {
        match etcd.write_if(key, *expected, value.as_deref()).await {
            // The earlier try may have succeeded.
            Ok(false) if tries > 1 => {
                return Ok(action(etcd.get_at(key, 0).await?.map(|found| found.value) == *value));
            }
            Err(error) if error.refused() == Some(Refused::TooLarge) => return Ok(Action::SkipTooLarge),
            Err(_) if tries < TRIES => tries += 1,
            outcome => return outcome.map(action),
        }
        tokio::time::sleep(WRITE_RETRY).await;
    }
}
