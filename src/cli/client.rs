//! Questions to an agent: on its UNIX socket, or in its pod.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use quorate_agent::backup::reader::Access;
use quorate_core::backup::earlier::Leftover;
use quorate_core::condition::Status;
use quorate_core::id::Uid;
use quorate_core::report::{FederationReport, SaveReport, SiteReport};
use quorate_link::clock::Clock;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;

use crate::failure::{Exit, Failure};
use crate::pod::Pod;

/// An agent that is alive answers from memory.
const DEADLINE: Duration = Duration::from_secs(5);
/// Other agents are asked, and they dial.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);
/// An agent that starts may first wait six seconds for its peers.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between two questions to such an agent.
const START_INTERVAL: Duration = Duration::from_millis(200);
/// A thousand federations with all their members.
const LIMIT: usize = 64 * 1024 * 1024;

/// Through kubectl, an API server and a kubelet.
const KUBECTL_TIMEOUT: Duration = Duration::from_secs(30);

/// An agent that can be asked.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Transport,
    deadline: Duration,
}

#[derive(Debug, Clone)]
enum Transport {
    Socket(PathBuf),
    Pod(Pod),
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.transport {
            Transport::Socket(path) => write!(f, "{}", path.display()),
            Transport::Pod(pod) => write!(f, "{pod}"),
        }
    }
}

impl Client {
    /// Uses this socket.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self { transport: Transport::Socket(socket.into()), deadline: DEADLINE }
    }

    /// Asks in a pod.
    pub fn in_pod(pod: Pod) -> Self {
        Self { transport: Transport::Pod(pod), deadline: KUBECTL_TIMEOUT }
    }

    /// The pods behind it, if it is not an agent of this machine.
    pub fn pod(&self) -> Option<&Pod> {
        match &self.transport {
            Transport::Socket(_) => None,
            Transport::Pod(pod) => Some(pod),
        }
    }

    /// The status of every federation that the agent knows.
    pub async fn all(&self) -> Result<Vec<Status>, Failure> {
        match self.get("/v1/federations").await? {
            Some(all) => Ok(all),
            None => Err(self.other_version()),
        }
    }

    /// The status of one federation; none if the agent does not know it.
    pub async fn one(&self, namespace: &str, name: &str) -> Result<Option<Status>, Failure> {
        self.get(&format!("/v1/federations/{namespace}/{name}")).await
    }

    /// The agent's report about itself and the mesh.
    pub async fn site(&self) -> Result<SiteReport, Failure> {
        match self.get("/v1/site").await? {
            Some(site) => Ok(site),
            None => Err(self.other_version()),
        }
    }

    /// Everything behind the status of one federation; none if the agent does not know it.
    pub async fn view(&self, namespace: &str, name: &str) -> Result<Option<FederationReport>, Failure> {
        self.get(&format!("/v1/federations/{namespace}/{name}/view")).await
    }

    /// What is needed to read the backups of a federation, and to reach its etcd, from the agent's host.
    pub async fn access(&self, namespace: &str, name: &str) -> Result<Access, Failure> {
        let client = Self { deadline: self.deadline.max(REACH_TIMEOUT), ..self.clone() };
        client
            .get(&format!("/v1/federations/{namespace}/{name}/access"))
            .await?
            .ok_or_else(|| self.other_version())
    }

    /// Has a federation saved now; up to which revision, or none if the agent keeps no backups of it.
    pub async fn save(&self, namespace: &str, name: &str) -> Result<Option<SaveReport>, Failure> {
        self.answer(&format!("/v1/federations/{namespace}/{name}/save"), true).await
    }

    /// The backups at the agent's site of federations that do not run there.
    pub async fn leftovers(&self) -> Result<Vec<Leftover>, Failure> {
        self.get("/v1/backups").await?.ok_or_else(|| self.other_version())
    }

    /// Removes those of one uid, and returns them.
    pub async fn remove_leftovers(&self, uid: Uid) -> Result<Vec<Leftover>, Failure> {
        let client = Self { deadline: self.deadline.max(REACH_TIMEOUT), ..self.clone() };
        client.answer(&format!("/v1/backups/{uid}/delete"), true).await?.ok_or_else(|| self.other_version())
    }

    /// Has all sites of a federation check a version of etcd.
    pub async fn check(&self, namespace: &str, name: &str, version: &str) -> Result<(), Failure> {
        let answer = self.fetch(&format!("/v1/federations/{namespace}/{name}/check/{version}"), true).await?;
        answer.map(drop).ok_or_else(|| self.other_version())
    }

    /// Has a federation reclaim space; returns the number of its last event before that.
    pub async fn reclaim(&self, namespace: &str, name: &str) -> Result<u64, Failure> {
        let answer = self.answer(&format!("/v1/federations/{namespace}/{name}/reclaim"), true).await?;
        answer.ok_or_else(|| self.other_version())
    }

    /// The state of the rotation of the site's CA roots.
    pub async fn roots(&self) -> Result<quorate_core::rotation::Progress, Failure> {
        self.get("/v1/roots").await?.ok_or_else(|| self.other_version())
    }

    /// Begins or continues a rotation.
    pub async fn rotate(&self, action: &str) -> Result<(), Failure> {
        match self.exchange(&format!("/v1/roots/{action}"), true).await? {
            (200, _) => Ok(()),
            (409, body) => Err(refused(&body).hint("`quorate certs status` shows the state")),
            _ => Err(self.other_version()),
        }
    }

    /// The last transitions of one federation, as JSON.
    pub async fn events(&self, namespace: &str, name: &str) -> Result<Option<serde_json::Value>, Failure> {
        self.get(&format!("/v1/federations/{namespace}/{name}/events")).await
    }

    /// The last lines of the agent's log.
    pub async fn log(&self) -> Result<Vec<String>, Failure> {
        Ok(self.get("/v1/log").await?.unwrap_or_default())
    }

    /// The agent's metrics, as text.
    pub async fn metrics(&self) -> Result<String, Failure> {
        let body = self.fetch("/metrics", false).await?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// What is in the way from each site to an address (host:port); none = nothing is.
    pub async fn reach(&self, address: &str) -> Result<BTreeMap<String, Option<String>>, Failure> {
        let client = Self { deadline: self.deadline.max(REACH_TIMEOUT), ..self.clone() };
        match client.get(&format!("/v1/reach/{address}")).await? {
            Some(found) => Ok(found),
            None => Err(self.other_version()),
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failure> {
        self.answer(path, false).await
    }

    async fn answer<T: DeserializeOwned>(&self, path: &str, post: bool) -> Result<Option<T>, Failure> {
        let Some(body) = self.fetch(path, post).await? else { return Ok(None) };
        serde_json::from_slice(&body).map(Some).map_err(|error| {
            let error =
                anyhow::Error::new(error).context(format!("cannot read the agent's answer to {path}"));
            Failure::new(Exit::Bug, error).hint("use the `quorate` that the agent runs")
        })
    }

    async fn fetch(&self, path: &str, post: bool) -> Result<Option<Bytes>, Failure> {
        let clock = Clock::start();
        let (code, body) = loop {
            let answer = tokio::time::timeout(self.deadline, self.exchange(path, post)).await;
            match answer.map_err(|_| self.silent())?? {
                (503, _) if clock.elapsed() < START_TIMEOUT => tokio::time::sleep(START_INTERVAL).await,
                answer => break answer,
            }
        };
        match code {
            200 => Ok(Some(body)),
            // 400: no federation can have such a name.
            400 | 404 => Ok(None),
            409 => Err(refused(&body)),
            503 => Err(Failure::message(Exit::Timeout, problem(&body))
                .hint("the agent's log shows what it waits for")),
            code => {
                let text = String::from_utf8_lossy(&body).trim().to_owned();
                Err(Failure::message(Exit::Bug, format!("the agent answered {code} to {path}: {text}")))
            }
        }
    }

    /// One request: GET, or POST to start an action.
    pub(crate) async fn exchange(&self, path: &str, post: bool) -> Result<(u16, Bytes), Failure> {
        let socket = match &self.transport {
            Transport::Socket(socket) => socket,
            Transport::Pod(pod) => return pod.ask(path, post).await,
        };
        let stream = UnixStream::connect(socket).await.map_err(|error| self.unreachable(error))?;
        let broken = |error: anyhow::Error| {
            Failure::new(Exit::Unreachable, error.context(format!("the agent at {self} hung up")))
                .hint("it may be restarting: try again")
        };
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|e| broken(e.into()))?;
        let method = if post { hyper::Method::POST } else { hyper::Method::GET };
        let request = hyper::Request::builder()
            .method(method)
            .uri(path)
            .header("host", "agent")
            .body(Empty::<Bytes>::new());
        let request = request.map_err(|error| Failure::new(Exit::Usage, error))?;
        let answer = async {
            let answer = sender.send_request(request).await?;
            let code = answer.status().as_u16();
            let body = Limited::new(answer.into_body(), LIMIT).collect().await;
            anyhow::Ok((code, body.map_err(anyhow::Error::from_boxed)?.to_bytes()))
        };
        // The connection makes progress only while it is polled.
        tokio::select! {
            answer = answer => answer.map_err(broken),
            end = connection => Err(broken(match end {
                Ok(()) => anyhow::anyhow!("the connection ended"),
                Err(error) => error.into(),
            })),
        }
    }

    fn silent(&self) -> Failure {
        let message = format!("the agent at {self} gave no answer within {:?}", self.deadline);
        let hint = match self.pod() {
            None => "check the agent's log; it may be blocked by a disk".to_owned(),
            Some(pod) => format!(
                "the request passes the API server and a kubelet: check that `kubectl --context {} get nodes` answers, \
                 and then the agent's log",
                pod.context()
            ),
        };
        Failure::message(Exit::Timeout, message).hint(hint)
    }

    fn other_version(&self) -> Failure {
        Failure::message(Exit::Bug, format!("{self} does not lead to an agent of this version"))
    }

    fn unreachable(&self, error: io::Error) -> Failure {
        let (what, hint) = match error.kind() {
            io::ErrorKind::NotFound => (
                format!("no agent has its socket at {self}"),
                "start `quorate agent --config quorate.yaml`, or name the agent's folder with --state-dir",
            ),
            io::ErrorKind::ConnectionRefused => (
                format!("no agent listens on {self} any more"),
                "restart the agent; etcd keeps running without it",
            ),
            io::ErrorKind::PermissionDenied => {
                (format!("{self} may not be used by this user"), "run this command as the user of the agent")
            }
            _ => (format!("cannot reach the agent at {self}"), "check the agent's log"),
        };
        Failure::new(Exit::Unreachable, anyhow::Error::new(error).context(what)).hint(hint)
    }
}

/// The reason why the agent has refused a request.
fn refused(body: &[u8]) -> Failure {
    Failure::message(Exit::Unsafe, problem(body))
}

fn problem(body: &[u8]) -> String {
    let problem: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    problem["error"].as_str().unwrap_or_default().to_owned()
}

/// The socket in a state folder.
pub fn socket_in(state_dir: &Path) -> PathBuf {
    state_dir.join("agent.sock")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_agent_that_is_not_there_is_unreachable() {
        let folder = tempfile::tempdir().unwrap();
        let socket = socket_in(folder.path());
        let missing = Client::new(&socket).all().await.unwrap_err();
        assert_eq!(missing.exit, Exit::Unreachable);
        assert!(missing.to_string().contains("hint: start `quorate agent"), "{missing}");
        // A socket that an agent left behind when it was killed.
        drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
        let left = Client::new(&socket).all().await.unwrap_err();
        assert_eq!(left.exit, Exit::Unreachable);
        assert!(left.to_string().contains("no agent listens"), "{left}");
    }

    #[tokio::test]
    async fn one_that_hangs_up_is_unreachable_and_one_that_is_silent_takes_too_long() {
        let folder = tempfile::tempdir().unwrap();
        let socket = socket_in(folder.path());
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let client = Client::new(&socket);
        let hang_up = async { drop(listener.accept().await.unwrap()) };
        let (answer, ()) = tokio::join!(client.all(), hang_up);
        assert_eq!(answer.unwrap_err().exit, Exit::Unreachable);
        let client = Client { deadline: Duration::from_millis(50), ..client };
        let (answer, _held) = tokio::join!(client.all(), listener.accept());
        assert_eq!(answer.unwrap_err().exit, Exit::Timeout);
    }

    #[test]
    fn silence_in_a_cluster_may_be_that_of_its_api_server() {
        let silent = Client::in_pod(Pod::new("east", "quorate-system")).silent().to_string();
        assert!(
            silent.contains("`kubectl --context east get nodes`") && !silent.contains("disk"),
            "{silent}"
        );
    }
}
