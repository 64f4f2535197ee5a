//! A real etcd that a test starts and stops.

#![expect(clippy::unwrap_used, reason = "for tests: the first surprise ends them")]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_snapshot::mvcc::HashKv;

use crate::{Flags, free_port, provided};

/// Kills its process when it is dropped.
pub struct Etcd {
    child: Child,
    port: u16,
    programs: PathBuf,
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The folder with `etcd`, `etcdctl` and `etcdutl` of a minor.
pub fn programs(minor: &str) -> PathBuf {
    provided("etcd.sh", &["--tools", minor]).unwrap()
}

/// The peer URL of a member that is not started yet.
pub fn peer_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

/// The identity of a member.
pub struct Who<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its peer URL.
    pub peer: &'a str,
    /// All members as `name=url`; empty for a cluster with this member only.
    pub cluster: &'a str,
}

impl Etcd {
    /// Starts a cluster with one member.
    pub fn start(minor: &str, data: &Path) -> Self {
        Self::member(minor, data, &Who { name: "one", peer: &peer_url(), cluster: "" })
    }

    /// Starts a member of a new cluster or of the given one.
    pub fn member(minor: &str, data: &Path, who: &Who<'_>) -> Self {
        Self::with(minor, data, who, &[])
    }

    /// The same with further flags.
    pub fn with(minor: &str, data: &Path, who: &Who<'_>, flags: &[&str]) -> Self {
        let programs = programs(minor);
        let (port, Who { name, peer, cluster }) = (free_port(), who);
        let mut member = Flags::alone(name, data, &format!("http://127.0.0.1:{port}"), peer);
        if !cluster.is_empty() {
            (member.cluster, member.state) = (vec![(*cluster).to_owned()], "existing".to_owned());
        }
        let log = fs::File::create(data.with_extension("log")).unwrap();
        let child = Command::new(programs.join("etcd"))
            .args(member.args())
            // A few changes trigger a raft snapshot, and a single one may be very large.
            .args(["--snapshot-count=50", "--max-txn-ops=20000", "--max-request-bytes=120000000"])
            .arg("--quota-backend-bytes=8589934592")
            .args(flags)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let etcd = Self { child, port, programs };
        let serves = || {
            let status = etcd.call("/v3/maintenance/status", "{}");
            status.is_some_and(|status| number(&status, "leader").is_some())
        };
        let log = || fs::read_to_string(data.with_extension("log")).unwrap();
        assert!(soon(serves), "etcd {minor} did not start: {}", log());
        etcd
    }

    /// HashKV as reported by this etcd.
    pub fn hash(&self) -> HashKv {
        let answer = self.ctl(&["endpoint", "hashkv", "--write-out=json"]);
        let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap();
        let live = &answer[0]["HashKV"];
        HashKv {
            hash: live["hash"].as_u64().unwrap().try_into().unwrap(),
            revision: live["header"]["revision"].as_u64().unwrap(),
            compact_revision: live["compact_revision"].as_i64().unwrap(),
        }
    }

    /// Its client URL.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Kills its process.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Runs etcdctl of the same version and returns its output.
    pub fn ctl(&self, args: &[&str]) -> Vec<u8> {
        let endpoint = format!("--endpoints=http://127.0.0.1:{}", self.port);
        let output = Command::new(self.programs.join("etcdctl")).arg(endpoint).args(args).output().unwrap();
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Calls etcd's JSON gateway.
    pub fn call(&self, path: &str, body: &str) -> Option<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
        write!(
            stream,
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        answer.starts_with("HTTP/1.1 20").then_some(answer)
    }

    /// Writes the key `key`.
    pub fn put(&self, value: &str) {
        // "a2V5" is base64 for "key"; any base64 text is a valid value.
        let answer = self.call("/v3/kv/put", &format!(r#"{{"key":"a2V5","value":"{value}"}}"#));
        assert!(answer.is_some(), "the put failed");
    }
}

/// Waits up to half a minute for a condition.
pub fn soon(mut is: impl FnMut() -> bool) -> bool {
    (0..600).any(|_| {
        #[expect(clippy::disallowed_methods, reason = "a test without a runtime")]
        std::thread::sleep(Duration::from_millis(50));
        is()
    })
}

/// A number that the JSON gateway has written as a string.
pub fn number(json: &str, field: &str) -> Option<u64> {
    let (_, rest) = json.split_once(&format!("\"{field}\":\""))?;
    rest.split_once('"')?.0.parse().ok()
}
