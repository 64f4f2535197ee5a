//! Connects to an etcd member, with the flags and environment variables of etcdctl.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_backup::store;
use quorate_link::etcd::client::Status;
use quorate_link::etcd::{self, EtcdClient};
use quorate_link::pki::Pair;
use quorate_link::tls::{EtcdTls, ExternalTls};

use super::source::room;
use crate::cmd::client_urls::endpoints;
use crate::failure::{Exit, Failure};

/// Time limit for the status of one endpoint.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// Selects the member, and the credentials for it.
#[derive(Debug, clap::Args)]
pub(super) struct Member {
    /// Client URL of the member. Of several, the healthiest is used; for `follow` each must lead to a single member
    #[arg(
        long,
        alias = "endpoints",
        env = "ETCDCTL_ENDPOINTS",
        value_name = "URL",
        default_value = "http://127.0.0.1:2379"
    )]
    endpoint: String,
    /// Trusted CA certificates for the member, or the member's certificate itself [default: the CAs of this host]
    #[arg(long, env = "ETCDCTL_CACERT", value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate, if etcd requires one
    #[arg(long, env = "ETCDCTL_CERT", value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Key of the client certificate
    #[arg(long, env = "ETCDCTL_KEY", value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Accept any server certificate, for example an expired one. The server then receives the password unverified
    #[arg(long, env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY")]
    insecure_skip_tls_verify: bool,
    /// Name and password of a user with the role root, if authentication is enabled
    #[arg(long, env = "ETCDCTL_USER", value_name = "NAME[:PASSWORD]", hide_env_values = true)]
    user: Option<String>,
    /// Password, if --user contains only the name
    #[arg(long, env = "ETCDCTL_PASSWORD", value_name = "PASSWORD", hide_env_values = true)]
    password: Option<String>,
    /// Data directory of the member, if it is on this host: full snapshots are read from there, several times faster
    /// and without load on etcd
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
}

/// Ranks a member as the source of a backup: one with a leader has all data.
fn rank(answer: &Result<Status, etcd::Error>) -> u8 {
    match answer {
        Ok(status) if status.is_learner => 1,
        Ok(status) if status.leader == 0 => 2,
        Ok(_) => 3,
        // It responds. A later request reports what it requires.
        Err(etcd::Error::Auth { .. }) => 1,
        Err(_) => 0,
    }
}

impl Member {
    pub(super) async fn connect(&self) -> Result<EtcdClient, Failure> {
        let refused = |error: anyhow::Error| Failure::new(Exit::Usage, error);
        let given = self.cacert.is_some() || self.cert.is_some() || self.insecure_skip_tls_verify;
        let named = endpoints(&self.endpoint, given)
            .map_err(|text| Failure::message(Exit::Usage, format!("--endpoint: {text}")))?;
        let tls = if named.iter().any(|endpoint| endpoint.starts_with("https:")) {
            let leaf = self.cert.clone().zip(self.key.clone()).map(|(cert, key)| Pair { cert, key });
            let files =
                ExternalTls { roots: self.cacert.clone(), leaf, unverified: self.insecure_skip_tls_verify };
            Some(EtcdTls::external(files).map_err(|error| refused(error.into()))?)
        } else {
            None
        };
        let user = self.user()?;
        let mut best: Option<(u8, EtcdClient)> = None;
        let mut silent = Vec::new();
        for endpoint in &named {
            let client = match EtcdClient::external(endpoint, tls.as_ref(), user.clone()).await {
                Ok(client) => client,
                Err(error) => {
                    silent.push((endpoint, error));
                    continue;
                }
            };
            let answer = client.with_deadline(STATUS_TIMEOUT).status().await;
            let rank = rank(&answer);
            if rank > best.as_ref().map_or(0, |(rank, _)| *rank) {
                best = Some((rank, client));
            }
            match answer {
                Err(error) if rank == 0 => silent.push((endpoint, error)),
                _ if rank == 3 => break,
                _ => {}
            }
        }
        let Some((_, client)) = best else { return Err(no_usable_endpoint(&silent)) };
        Ok(self.data_dir.as_ref().map_or_else(|| client.clone(), |folder| client.with_data(folder)))
    }

    fn user(&self) -> Result<Option<(String, String)>, Failure> {
        let Some(user) = &self.user else { return Ok(None) };
        // As in etcdctl: with --password, all of --user is the name.
        let pair = match &self.password {
            Some(password) => Some((user.as_str(), password.as_str())),
            None => user.split_once(':'),
        };
        let missing = || {
            Failure::message(Exit::Usage, format!("no password for {user:?}"))
                .hint("use --user NAME:PASSWORD, or set ETCDCTL_PASSWORD")
        };
        pair.map(|(name, password)| Some((name.to_owned(), password.to_owned()))).ok_or_else(missing)
    }
}

/// The failure if no endpoint can be used, with the cause for each one.
fn no_usable_endpoint(silent: &[(&String, etcd::Error)]) -> Failure {
    let text: Vec<_> = silent.iter().map(|(endpoint, error)| format!("{endpoint}: {error}")).collect();
    let exit = silent.first().map_or(Exit::Usage, |(_, error)| exit(error));
    Failure::message(exit, text.join("; ")).hint(hint(silent.first().map(|(_, error)| error)))
}

fn exit(error: &etcd::Error) -> Exit {
    use etcd::Error::{Auth, Data, Endpoint, Refused, Unknown, Unreachable};
    match error {
        Unreachable { refused: false, .. } | Unknown { .. } => Exit::Unreachable,
        Unreachable { .. } | Auth { .. } | Endpoint { .. } | Data { .. } | Refused { .. } => Exit::Usage,
    }
}

fn hint(error: Option<&etcd::Error>) -> &'static str {
    match error {
        Some(etcd::Error::Unreachable { refused: true, .. }) => {
            "--cacert must contain the server's CA or its certificate, and the server must trust --cert"
        }
        Some(etcd::Error::Auth { .. }) => "use --user NAME:PASSWORD with a user that has the role root",
        Some(etcd::Error::Unknown { .. }) => "use https:// for an etcd with TLS, and http:// for one without",
        _ => "check that this is the client port of a running member",
    }
}

const AUTHORITY: &str = "the server's certificate is signed by a CA that this machine does not trust: set SSL_CERT_FILE to a PEM file \
                         with that CA";

/// Whether a store has a certificate from an untrusted CA. Several crates report this, so it searches the texts.
fn is_untrusted(error: &store::Error) -> bool {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.into_iter().any(|cause| cause.to_string().contains("UnknownIssuer"))
}

/// The failure for an error of a backup, with its exit code and hint.
pub(in crate::cmd) fn failed(error: quorate_backup::Error) -> Failure {
    use etcd::Error::{Auth, Unreachable};
    let (exit, hint) = match &error {
        quorate_backup::Error::Io { name, source } if source.kind() == ErrorKind::StorageFull => {
            (Exit::Usage, Some(room(Path::new(name), 0)))
        }
        quorate_backup::Error::Etcd {
            error: error @ (Auth { .. } | Unreachable { refused: true, .. }),
            ..
        } => (exit(error), Some(hint(Some(error)).to_owned())),
        quorate_backup::Error::Etcd { error, .. } => (exit(error), None),
        quorate_backup::Error::Store(store::Error::InUse { .. }) | quorate_backup::Error::Taken { .. } => {
            (Exit::Unsafe, None)
        }
        quorate_backup::Error::Store(store::Error::Unreadable { source, .. }) => {
            let denied = source.kind() == ErrorKind::PermissionDenied;
            (Exit::Usage, denied.then(|| "run this as the user who owns it".to_owned()))
        }
        quorate_backup::Error::Store(error) if is_untrusted(error) => {
            (Exit::Unreachable, Some(AUTHORITY.to_owned()))
        }
        quorate_backup::Error::Store(_) => (Exit::Unreachable, None),
        quorate_backup::Error::KeyMissing { .. } => {
            (Exit::Usage, Some("name its file with --identity".to_owned()))
        }
        _ => (Exit::Usage, None),
    };
    let failure = Failure::new(exit, error);
    if let Some(hint) = hint { failure.hint(hint) } else { failure }
}
