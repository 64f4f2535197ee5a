//! Faults of the host: what a member needs is in use, missing, wrong or full. The affected federation reports it with
//! place and remedy, and recovers by itself once the fault is gone; the other one of the same agent is not affected.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{ALL, Case, Cases, Minor, Outcome, Suite};
use quorate_harness::mesh::NAMESPACE;
use quorate_harness::net;
use quorate_harness::process::{Kind, kill};
use quorate_harness::programs::etcd;
use quorate_harness::sites::FEDERATION;

use super::data::{listing, start, stop};
use crate::support::neighbours::{Neighbours, OTHER, client, with_neighbours};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::BadInput],
    &[
        Case::new("port_in_use", port_in_use).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("etcd_that_will_not_do", wrong_etcd).gate(&[Minor::V3_5]),
        Case::new("read_only_folder", read_only).on(&[Minor::V3_6]),
        Case::new("full_disk", full_disk),
    ],
);

const GONE: Duration = Duration::from_secs(20);
/// Room for etcd's log, which is made 64 MB at a time, and for little else.
const DISK: &str = "size=220m";

/// Kills main's supervisor, and its etcd with it.
fn kill_main(neighbours: &Neighbours) -> Result<()> {
    let mesh = &neighbours.mesh;
    let main = |args: &[String]| args.iter().any(|arg| arg.contains("main-east-0"));
    let members = mesh.run.of("east", Kind::Member).into_iter().filter(|p| main(&p.args));
    let pids: Vec<i32> = members.map(|process| process.pid).collect();
    ensure!(pids.len() == 1, "main has {} supervisors", pids.len());
    for pid in pids {
        kill(pid);
    }
    Ok(())
}

/// Lets a process that is not quorate's listen on an address of east.
#[expect(clippy::disallowed_methods, reason = "a thread without a runtime, in another network")]
fn occupy(neighbours: &Neighbours, address: SocketAddr) -> Result<TcpListener> {
    let namespace = neighbours.net()?.path("east")?;
    let listen = move || -> Result<TcpListener> {
        net::enter(&namespace)?;
        let clock = quorate_link::clock::Clock::start();
        loop {
            // The previous listener is about to exit.
            match TcpListener::bind(address) {
                Ok(listener) => return Ok(listener),
                Err(error) if clock.elapsed() > GONE => return Err(error.into()),
                Err(_) => std::thread::sleep(Duration::from_millis(2)),
            }
        }
    };
    match std::thread::spawn(listen).join() {
        Ok(listener) => listener,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// A port of etcd, then one of the supervisor, is in use by another process.
fn port_in_use(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        let data = neighbours.volume_of(FEDERATION)?.join("data");
        for port in [2380, 8444] {
            let address = SocketAddr::new(neighbours.east()?.address.into(), port);
            stop(&neighbours).await?;
            let holder = occupy(&neighbours, address)?;
            let before = listing(&data, &data)?;
            start(&neighbours).await?;
            let place = address.to_string();
            neighbours.reports(FEDERATION, &["PortInUse", &place, "east"]).await?;
            neighbours.logged(&["PortInUse", &place, "stop that process"]).await?;
            neighbours.accepts_writes(OTHER).await?;
            ensure!(listing(&data, &data)? == before, "the data directory was changed");
            drop(holder);
            neighbours.accepts_writes(FEDERATION).await?;
        }
        Ok(())
    })
}

/// No etcd in the folder, one that is too old, one of another minor, one that does not run; then the right one.
fn wrong_etcd(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        let folder = neighbours.folder().join("programs");
        std::fs::create_dir_all(&folder)?;
        let config = std::fs::read_to_string(neighbours.east()?.config())?;
        let others = config.lines().filter(|line| !line.starts_with("etcdDir:"));
        let line = format!("etcdDir: {}", folder.display());
        let config = others.chain([line.as_str()]).collect::<Vec<_>>();
        std::fs::write(neighbours.east()?.config(), config.join("\n"))?;
        neighbours.mesh.run.kill("east", Kind::Agent);
        neighbours.mesh.gone(neighbours.east()?, &[Kind::Agent], GONE).await?;
        start(&neighbours).await?;
        let program = folder.join(format!("etcd-{minor}")).join("etcd");
        let place = program.display().to_string();
        kill_main(&neighbours)?;
        neighbours
            .reports(FEDERATION, &["EtcdMissing", &minor.to_string(), &folder.display().to_string()])
            .await?;
        neighbours.logged(&["EtcdMissing", "etcdDir"]).await?;

        let wrong = ALL.iter().copied().find(|other| *other != minor).context("no other minor")?;
        if minor != Minor::V3_7 {
            script(&program, &format!("echo etcd Version: {minor}.2"))?;
            neighbours.reports(FEDERATION, &["EtcdTooOld", &place, &format!("{minor}.2")]).await?;
            std::fs::remove_dir_all(program.parent().context("no folder")?)?;
        }
        std::os::unix::fs::symlink(etcd(wrong)?, program.parent().context("no folder")?)?;
        neighbours.reports(FEDERATION, &["EtcdOtherVersion", &place, &format!("{wrong}.")]).await?;
        neighbours.logged(&["EtcdOtherVersion", "spec.version"]).await?;
        std::fs::remove_file(program.parent().context("no folder")?)?;
        script(&program, "exit 1")?;
        neighbours.reports(FEDERATION, &["EtcdOtherVersion", &place]).await?;
        neighbours.accepts_writes(OTHER).await?;

        std::fs::remove_dir_all(program.parent().context("no folder")?)?;
        std::os::unix::fs::symlink(etcd(minor)?, program.parent().context("no folder")?)?;
        neighbours.accepts_writes(FEDERATION).await
    })
}

fn script(path: &Path, line: &str) -> Result<()> {
    std::fs::create_dir_all(path.parent().context("no folder")?)?;
    std::fs::write(path, format!("#!/bin/sh\n{line}\n"))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))?;
    Ok(())
}

/// A small disk below main's folder alone.
struct Disk(PathBuf);

impl Disk {
    /// Moves main onto it. East must not run: processes see the mounts from before their start.
    fn under_main(neighbours: &Neighbours) -> Result<Self> {
        let name = format!("{NAMESPACE}.{FEDERATION}");
        let (folders, aside) =
            (neighbours.east()?.state().join("federations"), neighbours.folder().join("aside"));
        let folder = folders.join(&name);
        std::fs::rename(&folder, &aside)?;
        std::fs::create_dir(&folder)?;
        let options = format!("{DISK},mode=700");
        let disk = Self(folder);
        mount(&["-t", "tmpfs", "-o", &options, "quorate-test"], &disk.0)?;
        let content = format!("{}/.", aside.display());
        run(Command::new("cp").args(["-a", &content]).arg(&disk.0))?;
        Ok(disk)
    }
}

impl Disk {
    /// In both mount namespaces: the agent's has its own flags for this mount.
    fn writable_again(&self, neighbours: &Neighbours) -> Result<()> {
        mount(&["-o", "remount,rw"], &self.0)?;
        let agents = neighbours.mesh.run.of("east", Kind::Agent);
        let agent = agents.first().context("no agent runs")?.pid.to_string();
        let inside = ["--mount", "--target", &agent, "mount", "-o", "remount,rw"];
        run(Command::new("nsenter").args(inside).arg(&self.0))
    }
}

/// The last lines of main's etcd and supervisor.
fn last_words(neighbours: &Neighbours) -> String {
    let tail = |name: &str| {
        let text = neighbours
            .volume_of(FEDERATION)
            .and_then(|folder| Ok(std::fs::read_to_string(folder.join(name))?));
        let text = text.unwrap_or_else(|error| error.to_string());
        let lines: Vec<&str> = text.lines().collect();
        format!("{name}:\n{}", lines.get(lines.len().saturating_sub(12)..).unwrap_or_default().join("\n"))
    };
    [tail("supervisor.log"), tail("etcd.log")].join("\n")
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Processes may still use it; the mount ends with the last of them.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn mount(words: &[&str], folder: &Path) -> Result<()> {
    run(Command::new("mount").args(words).arg(folder))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Main's folder is read-only: its content can be read, and stays.
fn read_only(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        stop(&neighbours).await?;
        let disk = neighbours.keep(Disk::under_main(&neighbours)?);
        mount(&["-o", "remount,ro"], &disk.0)?;
        let before = listing(&disk.0, &disk.0)?;
        start(&neighbours).await?;
        neighbours.reports(FEDERATION, &["StateNotWritable", &disk.0.display().to_string(), "east"]).await?;
        neighbours.logged(&["StateNotWritable", "make it writable"]).await?;
        neighbours.accepts_writes(OTHER).await?;
        ensure!(listing(&disk.0, &disk.0)? == before, "something was written");
        disk.writable_again(&neighbours)?;
        neighbours.accepts_writes(FEDERATION).await.with_context(|| last_words(&neighbours))
    })
}

/// Main's disk is full: etcd stops, the status reports the cause, and etcd resumes once there is space.
fn full_disk(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        stop(&neighbours).await?;
        let disk = neighbours.keep(Disk::under_main(&neighbours)?);
        start(&neighbours).await?;
        neighbours.accepts_writes(FEDERATION).await?;
        let filler = disk.0.join("filler");
        let mut file = std::fs::File::create(&filler)?;
        while std::io::Write::write_all(&mut file, &[7; 8_192]).is_ok() {}
        // etcd still has some space: it allocates its files in large steps.
        let client = client(neighbours.east()?, FEDERATION).await?.with_deadline(Duration::from_secs(2));
        let mut puts = 0;
        while client.put(&format!("large/{puts}"), vec![7; 1_000_000]).await.is_ok() {
            puts += 1;
            ensure!(puts < 200, "{puts} MB fit on a full disk");
        }
        neighbours.reports(FEDERATION, &["DiskFull", &disk.0.display().to_string(), "east"]).await?;
        neighbours.logged(&["DiskFull", "free some space"]).await?;
        neighbours.accepts_writes(OTHER).await?;
        // An open file would keep its space.
        drop(file);
        std::fs::remove_file(&filler)?;
        neighbours.accepts_writes(FEDERATION).await.with_context(|| last_words(&neighbours))
    })
}
