//! What users of each release have: state folders, volumes and backups, and scripts with its flags and metrics.
//!
//! Each `e2e/released/sites-*.tar.zst` has four sites on loopback with etcd 3.6 and synthetic keys, for `/srv/quorate`.
//!
//! - 0.1: west was exchanged for south and came back, so both have an archived member.
//! - 0.2: a store, a maintenance window, and a rotation of east's roots that is under way.
//! - 0.3: those sites after an upgrade and a rollback, with authentication and encrypted backups.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_core::reason::Code;
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::mesh::Site;
use quorate_harness::process::{Run, log_file};
use quorate_harness::programs::{binary, etcd};
use quorate_harness::sites::{WAIT_TIMEOUT, backup_folder, without_sites};
use quorate_harness::socket;
use quorate_link::clock::Clock;
use quorate_link::pki::Leaf;
use quorate_plain_etcd::in_checkout;
use serde_json::Value;

use crate::support::operator::eventually;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[
        Case::new(
            "its_sites_start_with_their_members_data_archives_and_backups",
            its_sites_start_with_their_members_data_archives_and_backups,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new("its_flags_exist", its_flags_exist).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        // The numbers of keys are those that the program of 0.3 finds in the backups.
        Case::new("sites_of_0_1_roll_back", |_| rolls_back("0.1", BACKUP.0, 2_201)).on(&[Minor::V3_6]),
        Case::new("sites_of_0_2_roll_back", |_| rolls_back("0.2", 20_000, 19_997)).on(&[Minor::V3_6]),
        Case::new("sites_of_0_3_roll_back", |_| rolls_back("0.3", 1_000_023_085, 23_081)).on(&[Minor::V3_6]),
    ],
);

/// What 0.1 has reported: the uid, the ids of the members, and revision and HashKV of the backups.
const UID: &str = "ca31f7cb-7e03-47f2-a338-e35a7e49dbb8";
const MEMBERS: [&str; 3] = ["8c4d30878024f0e8", "a0562d70fd0c46b3", "a59a6075da62e4d2"];
const BACKUP: (i64, u32) = (2_205, 701_598_321);

/// Runs `$3...` with the folder `$1` as `/srv`, and the file `$2` as `/etc/hosts`.
const ENTER: &str = r#"mount --bind "$2" /etc/hosts && mount --bind "$1" /srv && shift 2 && exec "$@""#;

fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn verified(quorate: &Path, site: &Site) -> Result<Value> {
    let verify = ["snapshot", "verify", "-o", "json"];
    Ok(serde_json::from_str(&output(Command::new(quorate).args(verify).arg(backup_folder(site)))?)?)
}

/// The first status of a site that is good.
async fn status(site: &Site, good: impl Fn(&Status) -> bool) -> Result<Status> {
    let clock = Clock::start();
    loop {
        let body = socket::get(&site.socket(), "/v1/federations/demo/main").await;
        match body.and_then(|(_, body)| Ok(serde_json::from_slice(&body)?)) {
            Ok(status) if good(&status) => return Ok(status),
            last => ensure!(clock.elapsed() < WAIT_TIMEOUT, "{}: {last:?}\n{}", site.name, site.log_tail(15)),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// An agent serves no family without a sample, so its metrics are read from the page that is generated from them.
fn metrics_exist(site: &Site) -> Result<()> {
    let page = include_str!("../../../docs/reference/metrics.md");
    let url = format!("http://{}:8081/metrics", site.address);
    let served = output(Command::new("curl").args(["--silent", "--show-error", "--noproxy", "*", &url]))?;
    for name in std::fs::read_to_string(in_checkout("e2e/released/metrics.txt"))?.lines() {
        let listed = ["", "_total"].iter().any(|suffix| page.contains(&format!("`{name}{suffix}`")));
        ensure!(listed || served.contains(&format!("# TYPE {name} ")), "there is no metric {name}");
    }
    Ok(())
}

fn unpack(release: &str, srv: &Path) -> Result<[Site; 4]> {
    let archive = in_checkout(&format!("e2e/released/sites-{release}.tar.zst"));
    output(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(srv))?;
    let site = |(name, number): (&str, u8)| Site {
        name: name.to_owned(),
        address: Ipv4Addr::new(127, 0, number, 1),
        folder: srv.join("quorate").join(name),
        network: None,
        zones: Vec::new(),
    };
    Ok([("east", 1), ("west", 2), ("north", 3), ("south", 4)].map(site))
}

/// Today's program with the configuration of a site.
fn quorate_at(run: &Run, site: &Site, srv: &Path, arguments: &[&str]) -> Result<Command> {
    let mut command = run.command(Path::new("unshare"), &site.name);
    command.args(["--mount", "sh", "-c", ENTER, "sh"]).arg(srv).arg(site.hosts()).arg(binary()?);
    command.args(arguments).args(["--config", &format!("/srv/quorate/{}/quorate.yaml", site.name)]);
    command.env("QUORATE_ETCD_DIR", etcd(Minor::V3_6)?);
    Ok(command)
}

fn start(sites: &[Site], srv: &Path) -> Result<Run> {
    let run = Run::begin(srv, true)?;
    for site in sites {
        let log = log_file(&site.log())?;
        quorate_at(&run, site, srv, &["agent"])?.stdout(log.try_clone()?).stderr(log).spawn()?;
    }
    Ok(run)
}

/// Upgrades the sites of a release, and takes them back to a revision from backups which that release has written.
fn rolls_back(release: &str, revision: i64, keys: i64) -> Result<Outcome> {
    without_sites(async || {
        let srv = tempfile::tempdir()?;
        let sites = unpack(release, srv.path())?;
        let (run, [voters @ .., _]) = (start(&sites, srv.path())?, &sites);
        let settled = |s: &Status| s.arithmetic.alive == 3 && s.plan.is_empty() && s.backup.sites.len() == 3;
        let count = async |site: &Site| {
            site.pki()?.ensure(&Leaf::User { name: "root".to_owned() }, &site.user_pair())?;
            let client = site.client().await?;
            anyhow::Ok(client.count_at(client.barrier().await?).await?)
        };
        let before = status(&voters[0], settled).await?.epoch;
        for site in voters {
            status(site, settled).await?;
        }
        ensure!(
            eventually(async || count(&voters[0]).await).await? > keys,
            "a rollback would change nothing"
        );
        let recover = ["recover", "demo/main", &format!("--revision={revision}"), "--yes", "--wait=false"];
        for site in voters {
            output(&mut quorate_at(&run, site, srv.path(), &recover)?)?;
        }
        for site in voters {
            status(site, |s| s.epoch > before && settled(s)).await?;
            assert_eq!(eventually(async || count(site).await).await?, keys, "the keys at {}", site.name);
        }
        Ok(())
    })
}

fn its_sites_start_with_their_members_data_archives_and_backups(_: Minor) -> Result<Outcome> {
    without_sites(async || {
        let (quorate, srv) = (binary()?, tempfile::tempdir()?);
        let sites = unpack("0.1", srv.path())?;
        let [voters @ .., south] = &sites;
        for site in voters {
            let found = verified(&quorate, site)?;
            ensure!(found["revision"] == BACKUP.0 && found["hashKV"] == BACKUP.1, "{}: {found}", site.name);
        }

        let _run = start(&sites, srv.path())?;
        for site in voters {
            let backed_up = |status: &Status| status.backup.sites.len() == 3;
            let status =
                status(site, |s| s.arithmetic.alive == 3 && s.plan.is_empty() && backed_up(s)).await?;
            let mut members: Vec<&str> = status.members.iter().map(|member| member.id.as_str()).collect();
            members.sort_unstable();
            assert_eq!((status.uid, status.generation.0, members), (Some(UID.parse()?), 3, MEMBERS.to_vec()));
            // The certificate of the user in the archive ends; the agents renew only their own.
            site.pki()?.ensure(&Leaf::User { name: "demo".to_owned() }, &site.user_pair())?;
            assert_eq!(
                site.client().await?.hash_kv(BACKUP.0).await?.hash,
                BACKUP.1,
                "the data at {}",
                site.name
            );
            verified(&quorate, site)?;
        }
        status(south, |status| status.reason.as_ref().is_some_and(|reason| reason.code == Code::Retired))
            .await?;
        for site in [&voters[1], south] {
            let archive = site.member("main", &format!("main-{}-0", site.name)).join("archive");
            assert_eq!(std::fs::read_dir(archive)?.count(), 1, "the archive of {}", site.name);
        }
        metrics_exist(&voters[1])
    })
}

fn its_flags_exist(_: Minor) -> Result<Outcome> {
    without_sites(async || {
        let quorate = binary()?;
        for line in std::fs::read_to_string(in_checkout("e2e/released/flags.txt"))?.lines() {
            let (flags, command): (Vec<&str>, Vec<&str>) =
                line.split(' ').partition(|word| word.starts_with('-'));
            let help = output(Command::new(&quorate).args(&command).arg("--help"))?;
            let declared = |line: &&str| line.trim_start().starts_with('-');
            let words: Vec<&str> =
                help.lines().filter(declared).flat_map(|line| line.split([' ', ',', '['])).collect();
            for flag in flags {
                ensure!(words.contains(&flag), "quorate {} has no {flag}", command.join(" "));
            }
        }
        Ok(())
    })
}
