//! Problems that appear only after a restore: peer URLs, quotas, leases, users.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};

use crate::support::lab::{Host, Lab, case, cluster};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Reports],
    &[
        case!(others_join_what_was_restored).gate(&[Minor::V3_6]),
        case!(one_of_three_is_restored_alone),
        case!(peer_urls_in_their_usual_forms).gate(&[Minor::V3_6]),
        case!(a_database_that_is_mostly_free_room),
        case!(a_database_with_its_history),
        case!(many_leases),
        case!(users_have_to_log_in),
    ],
);

/// Adds a second member and waits until it has all keys.
fn joins(lab: &Lab, host: &Host, word: &str, count: u64) -> Result<()> {
    let next = Host::new(&format!("{}-next", host.name));
    let add = || lab.ctl(host, &["member", "add", &next.name, "--learner", "--peer-urls", &next.peer]);
    lab.until(host, || add().is_ok_and(|printed| printed.code == 0))?;
    let list = lab.ctl(host, &["member", "list"])?.done()?.out;
    ensure!(!list.contains("localhost"), "no member can join: {list}");
    let all = cluster(&[host.clone(), next.clone()]);
    lab.start(&next, &["--initial-cluster", &all, "--initial-cluster-state", "existing"])?;
    lab.until(&next, || lab.count(&next, word).is_ok_and(|found| found == count))
}

fn others_join_what_was_restored(lab: &Lab) -> Result<usize> {
    let host = lab.one("a")?;
    lab.fill(&host, "k", 20)?;
    let file = lab.saved(&host, "s.db")?;
    lab.kill(&host)?;
    std::fs::remove_dir_all(lab.path("a"))?;
    let made = lab.restore(&file, &host, &[])?;
    ensure!(made["peerURLs"][0] == host.peer.as_str() && made["name"] == "a", "{made}");
    lab.start(&host, &[])?;
    lab.serves(&host)?;
    joins(lab, &host, "k", 20).map(|()| 0)
}

fn one_of_three_is_restored_alone(lab: &Lab) -> Result<usize> {
    let hosts = lab.three()?;
    lab.fill(&hosts[0], "k", 20)?;
    let file = lab.saved(&hosts[0], "s.db")?;
    hosts.iter().try_for_each(|host| lab.kill(host))?;
    let host = &hosts[1];
    std::fs::remove_dir_all(lab.path(&host.name))?;
    let made = lab.restore(&file, host, &["--name", &host.name])?;
    ensure!(made["peerURLs"][0] == host.peer.as_str(), "{made}");
    lab.start(host, &[])?;
    lab.serves(host)?;
    joins(lab, host, "k", 20).map(|()| 0)
}

fn peer_urls_in_their_usual_forms(lab: &Lab) -> Result<usize> {
    let host = lab.one("a")?;
    lab.fill(&host, "k", 20)?;
    let file = lab.saved(&host, "s.db")?;
    lab.kill(&host)?;
    std::fs::remove_dir_all(lab.path("a"))?;
    let (folder, peer) = (lab.file("a"), host.peer.clone());
    let bare = peer.trim_start_matches("http://").to_owned();
    for (text, words) in [
        (format!("a={bare}"), "http://"),
        ("a=http://127.0.0.1".to_owned(), "no port"),
        (format!("a={peer}/"), "behind the port"),
        (format!("a={peer},b={peer}"), "twice"),
        (format!("b={peer}"), "--name"),
        (peer.clone(), "NAME=URL"),
    ] {
        let args =
            ["snapshot", "restore", &file, "--data-dir", &folder, "--name", "a", "--initial-cluster", &text];
        lab.quorate(&args)?.refused(2, &["--initial-cluster", words]).with_context(|| text.clone())?;
        ensure!(!lab.path("a").exists(), "{text}: a refused restore left something");
    }
    let text = format!("a= {} , b=http://127.0.0.1:1", peer.replace("http", "HTTP"));
    lab.restore(&file, &host, &["--name", "a", "--initial-cluster", &text])?;
    std::fs::remove_dir_all(lab.path("a"))?;
    lab.restore(&file, &host, &["--initial-cluster", &format!(" a={peer},")])?;
    lab.start(&host, &[])?;
    lab.serves(&host)?;
    joins(lab, &host, "k", 20).map(|()| 0)
}

/// Restores a database with one key that was overwritten many times. Returns the size of the result.
fn overwritten(lab: &Lab, more: &[&str]) -> Result<(Host, u64)> {
    let source = Host::new("source");
    lab.start(&source, &["--quota-backend-bytes", "500000000"])?;
    lab.serves(&source)?;
    lab.shell("head -c 900000 /dev/urandom > v")?;
    let url = source.client();
    for _ in 0..60 {
        lab.shell(&format!("{}/etcdctl --endpoints {url} put big < v", lab.programs().display()))?;
    }
    lab.fill(&source, "k", 20)?;
    let (revision, _) = lab.hash(&source)?;
    lab.ctl(&source, &["compact", &revision.to_string()])?.done()?;
    let file = lab.saved(&source, "s.db")?;
    let host = Host::new("r");
    let made = lab.restore(&file, &host, more)?;
    let size = std::fs::metadata(lab.path("r/member/snap/db"))?.len();
    ensure!(made["size"] == size, "{made} and {size}");
    lab.start(&host, &["--quota-backend-bytes", "20000000"])?;
    lab.serves(&host)?;
    lab.fill(&host, "new", 5)?;
    let alarms = lab.ctl(&host, &["alarm", "list"])?.done()?.out;
    ensure!(alarms.trim().is_empty(), "{alarms}");
    Ok((host, size))
}

fn a_database_that_is_mostly_free_room(lab: &Lab) -> Result<usize> {
    let (host, size) = overwritten(lab, &[])?;
    ensure!(size < 3_000_000, "{size} bytes for less than one million");
    Ok(20 - usize::try_from(lab.count(&host, "k")?)?)
}

fn a_database_with_its_history(lab: &Lab) -> Result<usize> {
    let (host, size) = overwritten(lab, &["--bump-revision", "0"])?;
    ensure!(size < 3_000_000, "{size} bytes for less than one million");
    Ok(20 - usize::try_from(lab.count(&host, "k")?)?)
}

fn many_leases(lab: &Lab) -> Result<usize> {
    let host = Host::new("a");
    lab.start(&host, &["--unsafe-no-fsync"])?;
    lab.serves(&host)?;
    lab.fill(&host, "k", 20)?;
    lab.shell(&format!(
        "curl -s -d '{{\"TTL\":36000}}' '{}/v3/lease/grant#[1-20000]' -o /dev/null > /dev/null",
        host.client()
    ))?;
    let place = lab.file("backup");
    std::fs::create_dir(lab.path("backup"))?;
    lab.quorate(&["snapshot", "save", &place, "--endpoint", &host.client()])?.done()?;
    // One call for each lease would take some hundred times as long as the snapshot.
    lab.shell(&format!("curl -s -o metrics '{}/metrics'", host.client()))?;
    let metrics = std::fs::read_to_string(lab.path("metrics"))?;
    let of_method =
        |line: &&str| line.starts_with("grpc_server_started") && line.contains("\"LeaseTimeToLive\"");
    let line = metrics.lines().find(of_method).context("etcd does not count its calls")?;
    let calls: f64 = line.rsplit(' ').next().context("no number")?.parse()?;
    ensure!(calls < 2_000.0, "{calls} calls for 20000 leases");
    let next = Host::new("r");
    lab.restore(&place, &next, &[])?;
    lab.start(&next, &[])?;
    lab.serves(&next)?;
    let leases = lab.ctl(&next, &["lease", "list"])?.done()?.out;
    ensure!(leases.lines().count() > 20_000, "{} leases are left", leases.lines().count());
    Ok(20 - usize::try_from(lab.count(&next, "k")?)?)
}

fn users_have_to_log_in(lab: &Lab) -> Result<usize> {
    let host = lab.one("a")?;
    lab.fill(&host, "k", 20)?;
    for args in [["user", "add", "root:pw"].as_slice(), &["user", "add", "app:pw"], &["auth", "enable"]] {
        lab.ctl(&host, args)?.done()?;
    }
    let file = lab.file("s.db");
    lab.ctl(&host, &["--user", "root:pw", "snapshot", "save", &file])?.done()?;
    let next = Host::new("r");
    let made = lab.restore(&file, &next, &[])?;
    ensure!(made["users"] == serde_json::json!(["app", "root"]), "{made}");
    let printed = lab.quorate(&["snapshot", "restore", &file, "--data-dir", &lab.file("t")])?.done()?;
    ensure!(printed.out.contains("authentication is on"), "{}", printed.out);
    lab.start(&next, &[])?;
    let read = || lab.probe(&next, &["--user", "root:pw", "get", "k7", "--print-value-only"]);
    lab.until(&next, || read().is_ok_and(|printed| printed.out.trim() == "value-k7"))?;
    Ok(0)
}
