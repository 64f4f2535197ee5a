//! The names under which each consumer expects the credentials of a user.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The files of a Secret or a folder, by name.
pub type Files = BTreeMap<String, String>;

/// The consumer for which the Secret is laid out. Absent: Standard, with ca.crt, tls.crt, tls.key and endpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Layout {
    /// `ca.crt`, `tls.crt`, `tls.key`.
    #[default]
    Standard,
    /// `etcd-client-ca.crt`, `etcd-client.crt`, `etcd-client.key`.
    HyperShift,
    /// The same files as for HyperShift.
    Cilium,
    /// The two Secrets of an external etcd.
    ClusterAPI,
    /// The standard files, a CA with its key, and all rights.
    Kamaji,
}

/// A certificate and its key, PEM.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KeyPair {
    /// The certificate.
    pub cert: String,
    /// The key.
    pub key: String,
}

/// What only one user has.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// Its name in etcd.
    pub username: String,
    /// Its password, if it logs in with one.
    pub password: Option<String>,
    /// Its client certificate.
    pub client: KeyPair,
    /// The CA with which it signs for further users.
    pub authority: Option<KeyPair>,
}

/// What all users of an etcd at one site need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connection {
    /// The roots that verify the members, PEM.
    pub roots: String,
    /// The client URLs, with commas between them.
    pub endpoints: String,
}

impl Layout {
    /// The files with the roots, the certificate and the key.
    const fn names(self) -> [&'static str; 3] {
        match self {
            Self::HyperShift | Self::Cilium => ["etcd-client-ca.crt", "etcd-client.crt", "etcd-client.key"],
            Self::Standard | Self::ClusterAPI | Self::Kamaji => ["ca.crt", "tls.crt", "tls.key"],
        }
    }

    /// The names of the Secrets; the first one has the credentials.
    pub fn secrets(self, name: &str) -> Vec<String> {
        match self {
            Self::ClusterAPI => vec![format!("{name}-apiserver-etcd-client"), format!("{name}-etcd")],
            Self::Standard | Self::HyperShift | Self::Cilium | Self::Kamaji => vec![name.to_owned()],
        }
    }

    /// The files of each of these Secrets.
    pub fn write(self, credentials: &Credentials, connection: &Connection) -> Vec<Files> {
        let Credentials { username, password, client, authority } = credentials.clone();
        let [roots, cert, key] = self.names();
        // Kamaji signs with the first certificate of the bundle, and adds the scheme itself.
        let first = authority.as_ref().map_or("", |authority| &authority.cert);
        let scheme = if self == Self::Kamaji { "" } else { "https://" };
        let files = [
            (roots, Some(format!("{first}{}", connection.roots))),
            (cert, Some(client.cert)),
            (key, Some(client.key)),
            ("endpoints", Some(connection.endpoints.replace("https://", scheme))),
            ("username", Some(username)),
            ("password", password),
            ("ca.key", authority.map(|authority| authority.key)),
        ];
        let files = files.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))).collect();
        let roots = || Files::from([(cert.to_owned(), connection.roots.clone())]);
        [files].into_iter().chain((self == Self::ClusterAPI).then(roots)).collect()
    }

    /// The credentials in the first Secret. What is missing there is empty.
    pub fn read(self, file: impl Fn(&str) -> Option<String>) -> Credentials {
        let [roots, cert, key] = self.names().map(|name| file(name).unwrap_or_default());
        let first = roots.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap_or_default();
        Credentials {
            username: file("username").unwrap_or_default().trim().to_owned(),
            password: file("password").map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()),
            client: KeyPair { cert, key },
            authority: file("ca.key").map(|key| KeyPair { cert: first.to_owned(), key }),
        }
    }
}
