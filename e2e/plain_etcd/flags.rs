//! The command line of an etcd that a test starts by itself.

use std::path::{Path, PathBuf};

/// One certificate for clients and peers, with the root that both have to present.
#[derive(Debug, Clone)]
pub struct Tls {
    /// The certificate.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The trusted root.
    pub root: PathBuf,
}

/// What every such etcd needs. A flag that a test appends replaces one of these.
#[derive(Debug, Clone)]
pub struct Flags {
    /// The name of the member.
    pub name: String,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Where it serves clients.
    pub client_url: String,
    /// Where it serves peers.
    pub peer_url: String,
    /// All members as `name=url`.
    pub cluster: Vec<String>,
    /// `new` or `existing`.
    pub state: String,
    /// The token of a new cluster.
    pub token: String,
    /// None for plain HTTP, or if the test appends flags for TLS.
    pub tls: Option<Tls>,
}

impl Flags {
    /// The only member of a new cluster, without TLS.
    pub fn alone(name: &str, data_dir: &Path, client_url: &str, peer_url: &str) -> Self {
        Self {
            name: name.to_owned(),
            data_dir: data_dir.to_owned(),
            client_url: client_url.to_owned(),
            peer_url: peer_url.to_owned(),
            cluster: vec![format!("{name}={peer_url}")],
            state: "new".to_owned(),
            token: "etcd-cluster".to_owned(),
            tls: None,
        }
    }

    /// The arguments of the program.
    pub fn args(&self) -> Vec<String> {
        let Self { name, data_dir, client_url, peer_url, cluster, state, token, tls } = self;
        let mut args = vec![
            format!("--name={name}"),
            format!("--data-dir={}", data_dir.display()),
            format!("--listen-client-urls={client_url}"),
            format!("--advertise-client-urls={client_url}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--initial-cluster={}", cluster.join(",")),
            format!("--initial-cluster-state={state}"),
            format!("--initial-cluster-token={token}"),
        ];
        for (Tls { cert, key, root }, side) in tls.iter().flat_map(|tls| [(tls, ""), (tls, "peer-")]) {
            args.extend([
                format!("--{side}cert-file={}", cert.display()),
                format!("--{side}key-file={}", key.display()),
                format!("--{side}trusted-ca-file={}", root.display()),
                format!("--{side}client-cert-auth=true"),
            ]);
        }
        args
    }
}
