//! The interactive demo: suggests commands to try, and shows the current state.

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::application::{Application, Home};
use super::{FEDERATION, RunningDemo};
use quorate_harness::mesh::{NAMESPACE, Site};
use quorate_harness::watch::{settled, table};

const SETTLED: Duration = Duration::from_mins(3);
const LINE_EVERY: Duration = Duration::from_secs(1);
/// Without a terminal the state cannot replace the previous line, so only one of this many is printed.
const LOG_LINE_EVERY: u32 = 30;

pub(super) async fn run(stage: &RunningDemo) -> Result<ExitCode> {
    let RunningDemo { mesh, sites, story, clock, .. } = stage;
    story.chapter("four sites, each with its own agent, trust roots and state folder");
    stage.raise().await?;
    let watch = stage.watch();
    let home = Home::at(mesh, mesh.site(sites.first().context("no sites")?)?);
    let Application { writer, .. } = &Application::start(home, *clock, SETTLED).await?;
    let statuses =
        watch.until("three settled voters", SETTLED, |now| settled(now, sites, sites.len())).await?;
    let status = statuses.values().next().context("no status")?;
    story.announce("three settled voters");
    story.more(table(status).trim_start_matches('\n'));
    story.line(&suggestions(stage)?);

    let terminal = std::io::stdout().is_terminal();
    let mut before = writer.acknowledged();
    for second in 0..u32::MAX {
        let now = clock.elapsed();
        tokio::time::sleep(LINE_EVERY).await;
        let acknowledged = writer.acknowledged();
        let gap = writer.longest_gap(now, clock.elapsed()).ms();
        let best =
            watch.statuses().into_values().max_by_key(|status| (status.leader.is_some(), status.generation));
        let how = best.map_or_else(
            || "no agent answers".to_owned(),
            |status| {
                let now = &status.arithmetic;
                let leader = status.members.iter().find(|m| m.leader).map_or("none", |m| m.site.as_str());
                format!("voters {}, alive {}, margin {}, leader {leader}", now.voters, now.alive, now.margin)
            },
        );
        let line = format!("{how}; {} writes/s, gap {gap} ms", acknowledged - before);
        before = acknowledged;
        if terminal {
            // Clears the previous line.
            let _ = write!(std::io::stdout(), "\r\x1b[K  {line}");
            let _ = std::io::stdout().flush();
        } else if second % LOG_LINE_EVERY == 0 {
            story.announce(&line);
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn suggestions(stage: &RunningDemo) -> Result<String> {
    let RunningDemo { mesh, sites, spare, etcd, .. } = stage;
    let quorate = stage.mesh.binary().display().to_string();
    let first = mesh.site(sites.first().context("no sites")?)?;
    let second = mesh.site(sites.get(1).context("no second site")?)?;
    let gone = sites.last().context("no sites")?;
    let data = second
        .member(FEDERATION, &format!("{FEDERATION}-{}-0", second.name))
        .join("data")
        .display()
        .to_string();
    let file = |site: &Site| site.manifests().join(format!("{FEDERATION}.yaml")).display().to_string();
    Ok(format!(
        "
Try, in another terminal:
  watch it        {quorate} status --state-dir {folder} --watch
  use it          eval \"$({quorate} endpoints {NAMESPACE}/{FEDERATION} --state-dir {folder} --shell)\"
                  {etcdctl} member list -w table
  kill a member   pkill -KILL -f data-dir={data}
                    its supervisor starts it again with its data
  lose a disk     mv {data} {away} && pkill -KILL -f data-dir={data}
                    a new member replaces it
  change sites    sed 's/{{name: {gone}}}/{{name: {spare}}}/' {manifest} > {new}
                  for file in {files}; do cp {new} $file; done
                    the member of {gone} moves to {spare} while writes continue
  kill a site     pkill -KILL -f {gone_folder}
                    agent, supervisor and etcd of {gone} stop at once; to start the site again: sh {script}
Ctrl-C ends it and removes all files, unless --dir is set.
",
        folder = first.state().display(),
        etcdctl = etcd.join("etcdctl").display(),
        away = second.folder.join("lost").display(),
        manifest = file(first),
        new = mesh.run.folder().join("new.yaml").display(),
        files = mesh.sites.iter().map(file).collect::<Vec<_>>().join(" "),
        gone_folder = mesh.site(gone)?.folder.display(),
        script = mesh.script(mesh.site(gone)?)?.display(),
    ))
}
