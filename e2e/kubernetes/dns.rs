//! A CoreDNS with the zone in which agents find each other.

use std::fmt::Write as _;

use anyhow::Result;
use quorate_harness::programs;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

const DOMAIN: &str = "mesh.quorate.test";
const PORT: u16 = 15_353;

/// The first label of a target, its address and its port.
pub(crate) type Record<'a> = (&'a str, &'a str, u16);

/// It runs until it is stopped or dropped.
pub(crate) struct Dns {
    folder: TempDir,
    serial: u32,
    process: Option<Child>,
    /// The section `discovery` for it.
    pub(crate) discovery: Value,
}

impl Dns {
    pub(crate) fn start(address: &str, records: &[Record<'_>]) -> Result<Self> {
        let discovery = json!({"srv": DOMAIN, "nameservers": [format!("{address}:{PORT}")]});
        let mut dns = Self { folder: tempfile::tempdir()?, serial: 0, process: None, discovery };
        dns.set(records)?;
        std::fs::write(
            dns.folder.path().join("Corefile"),
            format!("{DOMAIN}:{PORT} {{\n bind {address}\n file zone {{\n reload 1s\n }}\n}}\n"),
        )?;
        let mut command = Command::new(programs::built("coredns")?.join("coredns"));
        dns.process = Some(command.current_dir(dns.folder.path()).kill_on_drop(true).spawn()?);
        Ok(dns)
    }

    /// Replaces all records.
    pub(crate) fn set(&mut self, records: &[Record<'_>]) -> Result<()> {
        self.serial += 1;
        let mut zone = format!("$TTL 5\n@ SOA ns admin {} 60 60 60 5\n", self.serial);
        for (host, address, port) in records {
            writeln!(zone, "_quorate-agent._tcp SRV 0 0 {port} {host}\n{host} A {address}")?;
        }
        Ok(std::fs::write(self.folder.path().join("zone"), zone)?)
    }

    pub(crate) async fn stop(mut self) -> Result<()> {
        if let Some(process) = &mut self.process {
            process.kill().await?;
        }
        Ok(())
    }
}
