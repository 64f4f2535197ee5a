//! The users that quorate manages in an etcd: their names, their rights, and the calls that lead there. Pure.

pub mod layout;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, ObjectName, SiteName};

/// etcd's superuser, and the role that permits everything.
pub const ROOT: &str = "root";

/// How a user proves its identity. Certificate: by the common name of its certificate. Password: by name and password,
/// with a certificate that has no common name, as clients of etcd's JSON gateway need it. Absent: Certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum Login {
    /// By its certificate.
    #[default]
    Certificate,
    /// By name and password.
    Password,
}

/// What a user may do with the keys of a prefix. Absent: ReadWrite.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Access {
    /// Read and watch.
    Read,
    /// Also write and delete.
    #[default]
    ReadWrite,
}

/// A right on all keys that begin with a text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Prefix {
    /// The beginning of the keys. End it with a slash: `/app` also covers `/apple`.
    #[schemars(length(max = 1024))]
    pub path: String,
    /// Read or ReadWrite. Absent: ReadWrite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Access>,
}

/// A right as etcd stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    /// The first key.
    pub key: Vec<u8>,
    /// The first key after the range.
    pub end: Vec<u8>,
    /// None for the right only to write, which quorate never grants.
    pub access: Option<Access>,
}

impl Prefix {
    fn permission(&self) -> Permission {
        let (key, mut end) = (self.path.clone().into_bytes(), self.path.clone().into_bytes());
        if let Some(last) = end.last_mut() {
            *last += 1; // UTF-8 has no byte 0xff
        }
        Permission { key, end, access: Some(self.access.unwrap_or_default()) }
    }
}

/// The rights of a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rights {
    /// All keys, and the administration of etcd.
    Root,
    /// Only these.
    Keys(Vec<Permission>),
}

impl Rights {
    /// The rights on some prefixes, or what is wrong with them.
    pub fn on(prefixes: &[Prefix]) -> Result<Self, String> {
        if prefixes.is_empty() {
            return Err("at least one prefix is needed, such as /orders/".to_owned());
        }
        for (at, Prefix { path, access }) in prefixes.iter().enumerate() {
            if path.is_empty() {
                return Err("a prefix is empty; name the beginning of the keys, such as /orders/".to_owned());
            }
            if prefixes.iter().take(at).any(|earlier| earlier.path == *path) {
                return Err(format!("the prefix {path:?} is listed twice"));
            }
            let covers = |wider: &&Prefix| {
                wider.access != Some(Access::Read) && wider.path != *path && path.starts_with(&wider.path)
            };
            if let Some(wider) = prefixes.iter().find(covers).filter(|_| *access == Some(Access::Read)) {
                return Err(format!(
                    "{path:?} cannot be read-only, because {:?} permits writing there; narrow that prefix",
                    wider.path
                ));
            }
        }
        Ok(Self::Keys(prefixes.iter().map(Prefix::permission).collect()))
    }
}

/// The name of a user and of its role in etcd: `<name>_<site>_<id>`. Each site manages only its own users. The id is
/// new for each user and login, so that no certificate of a deleted user becomes valid again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserName {
    /// The name that the operator has chosen.
    pub name: ObjectName,
    /// The site that manages it.
    pub site: SiteName,
    /// How it logs in.
    pub login: Login,
    id: u32,
}

impl UserName {
    /// `unique` tells this user from all earlier ones of its name.
    pub fn new(name: ObjectName, site: SiteName, login: Login, unique: &[u8]) -> Self {
        let id = Digest::of(unique).0.first_chunk().copied().map_or(0, u32::from_be_bytes);
        Self { name, site, login, id }
    }

    /// None for a name that quorate has not made.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, rest) = text.split_once('_')?;
        let (site, id) = rest.split_once('_')?;
        let login = if id.starts_with('p') { Login::Password } else { Login::Certificate };
        let id = u32::from_str_radix(id.get(1..)?, 16).ok()?;
        let parsed = Self { name: name.parse().ok()?, site: site.parse().ok()?, login, id };
        (parsed.to_string() == text).then_some(parsed)
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let login = if self.login == Login::Password { 'p' } else { 'c' };
        write!(f, "{}_{}_{login}{:08x}", self.name, self.site, self.id)
    }
}

/// The user of the Secret that every federation has, which is also the name of that Secret.
pub fn default_user(federation: &ObjectName) -> String {
    format!("{federation}-client-tls")
}

/// Whether a user gets credentials. Without authentication they permit everything, so the spec has to ask for that.
pub fn may_issue(enabled: bool, desired: Option<bool>) -> bool {
    enabled || desired == Some(false)
}

/// What etcd has under one name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stored {
    /// The roles of the user; none if there is no such user.
    pub roles: Option<Vec<String>>,
    /// The permissions of the role; none if there is no such role.
    pub permissions: Option<Vec<Permission>>,
}

/// One call about the user or the role of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates the user.
    AddUser,
    /// Creates the role.
    AddRole,
    /// Gives the role a permission, in place of the one for the same keys.
    Grant(Permission),
    /// Takes a permission from the role.
    Revoke(Permission),
    /// Gives the user a role.
    GrantRole(String),
    /// Takes a role from the user.
    RevokeRole(String),
}

/// The calls that give a user exactly these rights. None is needless, because etcd refuses the requests of all users
/// that are in flight during a change. A key that is permitted before and after stays permitted in between.
pub fn changes(name: &str, rights: &Rights, stored: &Stored) -> Vec<Change> {
    let mut all = Vec::from_iter(stored.roles.is_none().then_some(Change::AddUser));
    let role = match rights {
        Rights::Root => ROOT,
        Rights::Keys(desired) => {
            let present = stored.permissions.as_deref().unwrap_or_default();
            all.extend(stored.permissions.is_none().then_some(Change::AddRole));
            let mut missing: Vec<_> = desired.iter().filter(|one| !present.contains(one)).cloned().collect();
            missing.sort_by_key(|one| one.access == Some(Access::Read));
            all.extend(missing.into_iter().map(Change::Grant));
            let surplus =
                |old: &&Permission| !desired.iter().any(|new| (&new.key, &new.end) == (&old.key, &old.end));
            all.extend(present.iter().filter(surplus).cloned().map(Change::Revoke));
            name
        }
    };
    let roles = stored.roles.as_deref().unwrap_or_default();
    all.extend((!roles.iter().any(|has| has == role)).then(|| Change::GrantRole(role.to_owned())));
    all.extend(roles.iter().filter(|has| *has != role).cloned().map(Change::RevokeRole));
    all
}

#[cfg(test)]
mod tests;
