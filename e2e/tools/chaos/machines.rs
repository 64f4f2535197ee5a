//! The machines of the sites: each has a disk and a clock of its own, and a program that can be upgraded.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, bail};
use quorate_harness::mesh::Site;
use quorate_harness::process::log_file;
use quorate_harness::programs::binary;
use quorate_harness::sites::Sites;
use quorate_harness::skew::Skew;

/// Size of a disk in bytes, enough for some backups and a write-ahead log.
const DISK: u64 = 2 << 30;
/// Freezes a file system as long as the pipe to this script is open, however the process at its other end ends.
const FREEZE: &str =
    r#"fsfreeze --freeze "$1" || exit; echo frozen; cat >/dev/null; fsfreeze --unfreeze "$1""#;

/// The machines of all sites.
pub(crate) struct Machines {
    skew: Skew,
    program: PathBuf,
}

impl Machines {
    /// Sets up each site before anything is started. The mounts end with the mount namespace of this process.
    pub(crate) fn below(sites: &Sites) -> Result<Self> {
        for site in &sites.mesh.sites {
            let (state, old, image) = (site.state(), site.folder.join("old"), site.folder.join("disk"));
            fs::File::create(&image)?.set_len(DISK)?;
            run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
            fs::rename(&state, &old)?;
            fs::create_dir(&state)?;
            run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&state))?;
            run(Command::new("cp").arg("-a").arg(old.join(".")).arg(&state))?;
            fs::copy(binary()?, program_of(site))?;
        }
        Ok(Self { skew: Skew::new(sites.folder().to_owned(), &sites.names)?, program: binary()? })
    }

    /// Starts the agent of a site.
    pub(crate) fn start(&self, sites: &Sites, site: &Site) -> Result<()> {
        let mesh = &sites.mesh;
        let mut agent = mesh.spawn_other(&site.name, site, site.network.as_deref(), &program_of(site));
        agent.args(["agent", "--config"]).arg(site.config());
        self.skew.rule(&site.name, &mut agent);
        let log = log_file(&site.log())?;
        agent
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("the agent of {}", site.name))?;
        Ok(())
    }

    /// Sets the clock of a site. `+0` is the correct time.
    pub(crate) fn set_clock(&self, site: &Site, offset: &str) -> Result<()> {
        self.skew.set(&site.name, offset)
    }

    /// Replaces the program of a site like a package upgrade: running processes continue with the old, deleted file.
    pub(crate) fn upgrade(&self, site: &Site) -> Result<()> {
        let new = site.folder.join("new");
        fs::copy(&self.program, &new)?;
        Ok(fs::rename(new, program_of(site))?)
    }
}

fn program_of(site: &Site) -> PathBuf {
    site.folder.join("quorate")
}

/// A frozen disk, which continues when this is dropped.
pub(crate) struct Frozen(Child);

impl Frozen {
    /// Blocks all writes and syncs.
    pub(crate) fn at(site: &Site) -> Result<Self> {
        let mut freeze = Command::new("sh");
        freeze.args(["-c", FREEZE, "sh"]).arg(site.state()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = freeze.spawn()?;
        let mut text = [0; 6];
        let output = child.stdout.take().context("no output")?;
        std::io::Read::read_exact(&mut { output }, &mut text).context("the disk does not freeze")?;
        Ok(Self(child))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

/// A full disk, which has space again when this is dropped.
pub(crate) struct Full(PathBuf);

impl Full {
    /// Fills the disk.
    pub(crate) fn at(site: &Site) -> Result<Self> {
        let ballast = Self(site.state().join("ballast"));
        let disk = rustix::fs::statvfs(site.state())?;
        // Allocates most of it at once. Data cannot use all of the rest, so it is written until the disk is full.
        let most = disk.f_bavail * disk.f_frsize / 100 * 95;
        run(Command::new("fallocate").args(["--length", &most.to_string()]).arg(&ballast.0))?;
        let mut file = fs::File::options().append(true).open(&ballast.0)?;
        match std::io::copy(&mut std::io::repeat(0), &mut file) {
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(ballast),
            result => bail!("the disk does not get full: {result:?}"),
        }
    }
}

impl Drop for Full {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
