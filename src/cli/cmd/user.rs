//! `quorate user`: the users of applications on machines. On Kubernetes an `EtcdUser` does the same.

mod folder;

use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use quorate_api::crd::user::{DEFAULT_VALIDITY, validity};
use quorate_core::condition::Status;
use quorate_core::id::{FederationKey, ObjectName, SiteName};
use quorate_core::users::layout::{Connection, Credentials, Layout};
use quorate_core::users::{self, Access, Login, Permission, Prefix, Rights, UserName};
use quorate_link::clock::Clock;
use quorate_link::etcd::{self, EtcdClient};
use quorate_link::pki::{self, Scope, SitePki};
use quorate_link::tls::EtcdTls;
use serde::Serialize;

use super::target::{self, Target};
use super::{Outcome, endpoints};
use crate::failure::{Exit, Failure};
use crate::output::table::table;
use crate::output::{Plain, json, print};

/// Give an application its own user, key prefixes and certificate
///
/// For machines; on Kubernetes apply an EtcdUser. The etcd needs `spec.etcd.authentication: true`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate user issue orders --prefix /orders/ --to /etc/orders/etcd
  $ quorate user list")]
pub(super) struct Args {
    #[command(subcommand)]
    command: Sub,
}

#[derive(Debug, Subcommand)]
enum Sub {
    /// Create or update a user, and write its credentials to a folder; run it again to renew them
    #[command(after_help = "\
Examples:
  $ quorate user issue orders --prefix /orders/ --read-prefix /shared/ --to /etc/orders/etcd
  $ quorate user issue patroni --prefix /service/ --password --validity 365d --to /etc/patroni/etcd")]
    Issue(Issue),
    /// List the users that the sites manage, with their prefixes
    #[command(after_help = "\
Examples:
  $ quorate user list --federation etcd/main -o json")]
    List(Common),
    /// Delete a user, which ends the access of all its credentials; its keys stay
    #[command(after_help = "\
Examples:
  $ quorate user delete orders
  $ quorate user delete orders --site west")]
    Delete {
        /// The name of the user
        name: ObjectName,
        /// The site that has issued it [default: this one]
        #[arg(long)]
        site: Option<SiteName>,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
struct Issue {
    /// The name of the user at this site
    name: ObjectName,
    /// The user may read and write the keys that begin with this; can be repeated
    #[arg(long, required_unless_present = "read_prefix")]
    prefix: Vec<String>,
    /// The user may read the keys that begin with this; can be repeated
    #[arg(long, value_name = "PREFIX")]
    read_prefix: Vec<String>,
    /// Log in with a generated password, as clients of etcd's JSON gateway such as Patroni have to
    #[arg(long)]
    password: bool,
    /// How long the certificate is valid; it is renewed once two thirds are over
    #[arg(long, value_name = "TIME", default_value = DEFAULT_VALIDITY, value_parser = validity)]
    validity: Duration,
    /// The folder for ca.crt, tls.crt, tls.key, endpoints, username and password; the files get its owner
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Common {
    /// NAMESPACE/NAME of the etcd, unless it is the only one
    #[arg(long)]
    federation: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

/// One user in the output.
#[derive(Debug, Serialize)]
struct Listed {
    name: ObjectName,
    site: SiteName,
    username: String,
    login: Login,
    prefixes: Vec<Prefix>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
}

fn usage(error: impl Into<anyhow::Error>) -> Failure {
    Failure::new(Exit::Usage, error)
}

fn unanswered(error: etcd::Error) -> Failure {
    Failure::new(Exit::Unreachable, error).hint("see `quorate status`; the command can be repeated")
}

/// The etcd of a command, with all rights.
struct Etcd {
    client: EtcdClient,
    authenticates: bool,
    status: Status,
    site: SiteName,
    /// With the scope of the federation.
    pki: SitePki,
    /// Two commands at once would create two users of one name.
    _lock: File,
}

impl Etcd {
    async fn connect(Common { federation, target, .. }: &Common) -> Result<Self, Failure> {
        let (agent, config) = (target.client()?, target.config()?);
        if agent.pod().is_some() {
            return Err(Failure::message(Exit::Usage, "on Kubernetes users are objects")
                .hint("apply an EtcdUser; see `kubectl explain etcduser.spec`"));
        }
        let status = target::federation(&agent, federation.as_deref()).await?;
        let key = FederationKey {
            namespace: status.namespace.parse().map_err(usage)?,
            name: status.name.parse().map_err(usage)?,
        };
        endpoints::ensure_served(&status)?;
        let Some(uid) = status.uid.filter(|_| !status.endpoints.is_empty()) else {
            return Err(Failure::message(Exit::Unreachable, format!("{key} has no running voter"))
                .hint("see `quorate status`"));
        };
        let (operator, pki) =
            endpoints::credentials::Credentials::of_root(target.state_dir(config.as_ref()))?;
        let lock = File::create(operator.root.with_file_name("users.lock")).map_err(usage)?;
        lock.lock().map_err(usage)?;
        let tls = EtcdTls::load(operator.root, operator.pair).map_err(usage)?;
        let ask = async |url: &String| {
            let client = EtcdClient::connect(url, &tls).await?;
            client.auth_enabled().await.map(|enabled| (client, enabled))
        };
        let first = futures::future::select_ok(status.endpoints.iter().map(|url| Box::pin(ask(url))));
        let (client, authenticates) = first.await.map_err(unanswered)?.0;
        let site = pki.site().parse().map_err(usage)?;
        Ok(Self { client, authenticates, status, site, pki: pki.scoped(Scope::of(&key, uid)), _lock: lock })
    }

    async fn named(&self, name: &ObjectName, site: &SiteName) -> Result<Vec<UserName>, Failure> {
        let all = self.client.managed_users().await.map_err(unanswered)?;
        Ok(all.into_iter().filter(|user| user.name == *name && user.site == *site).collect())
    }

    async fn describe(&self, user: &UserName) -> Result<Listed, Failure> {
        let username = user.to_string();
        let stored = self.client.stored_user(&username).await.map_err(unanswered)?;
        let prefix = |Permission { key, access, .. }| Prefix {
            path: String::from_utf8_lossy(&key).into_owned(),
            access,
        };
        let prefixes = stored.permissions.into_iter().flatten().map(prefix).collect();
        Ok(Listed {
            name: user.name.clone(),
            site: user.site.clone(),
            username,
            login: user.login,
            prefixes,
            expires: None,
        })
    }
}

pub(super) async fn run(args: Args) -> Outcome {
    let (Sub::Issue(Issue { common, .. }) | Sub::List(common) | Sub::Delete { common, .. }) = &args.command;
    let (etcd, mut listed) = (Etcd::connect(common).await?, Vec::new());
    match &args.command {
        Sub::Issue(asked) => listed.push(issue(&etcd, asked).await?),
        Sub::List(_) => {
            for user in etcd.client.managed_users().await.map_err(unanswered)? {
                listed.push(etcd.describe(&user).await?);
            }
        }
        Sub::Delete { name, site, .. } => {
            let site = site.as_ref().unwrap_or(&etcd.site);
            for user in etcd.named(name, site).await? {
                listed.push(etcd.describe(&user).await?);
                etcd.client.delete_user(&user).await.map_err(unanswered)?;
            }
            if listed.is_empty() {
                return Err(Failure::message(Exit::Usage, format!("site {site} has no user {name}"))
                    .hint("`quorate user list` shows the users of all sites"));
            }
            eprintln!("deleted the user {name} of site {site}; its keys stay");
        }
    }
    if !etcd.authenticates {
        eprintln!(
            "warning: etcd's authentication is off: every certificate has all rights, also that of a deleted user"
        );
    }
    print(&match common.output {
        Plain::Json => json::json(&listed)?,
        Plain::Yaml => json::yaml(&listed)?,
        Plain::Table => text(&listed),
    });
    Ok(ExitCode::SUCCESS)
}

async fn issue(etcd: &Etcd, asked: &Issue) -> Result<Listed, Failure> {
    let Issue { name, prefix, read_prefix, password, validity, to, common: _ } = asked;
    let with = |access| move |path: &String| Prefix { path: path.clone(), access: Some(access) };
    let prefixes =
        prefix.iter().map(with(Access::ReadWrite)).chain(read_prefix.iter().map(with(Access::Read)));
    let rights =
        Rights::on(&prefixes.collect::<Vec<_>>()).map_err(|why| Failure::message(Exit::Usage, why))?;
    let present = folder::read(to).map_err(|error| {
        usage(error).hint(
            "replace it by a readable copy of the file that was issued, or name another folder with --to",
        )
    })?;
    let existing = etcd.named(name, &etcd.site).await?.pop();
    let renews = existing.as_ref().is_some_and(|user| user.to_string() == present.username);
    // The agents leave the authentication of an external etcd as it is, and its clients need credentials to move.
    let is_adopted = etcd.status.members.iter().any(|member| member.zone == "external");
    if !renews && !is_adopted && !users::may_issue(etcd.authenticates, etcd.status.authentication) {
        return Err(Failure::message(
            Exit::Unsafe,
            "etcd's authentication is off, so the user would have all rights",
        )
        .hint(
            "set spec.etcd.authentication to true at every site, or to false to hand out credentials first; `etcdctl auth disable` is undone within five minutes",
        ));
    }
    let login = if *password { Login::Password } else { Login::Certificate };
    check_folder(asked, &present, &etcd.pki)?;
    if let Some(user) = &existing {
        let stored = etcd.client.stored_user(&user.to_string()).await.map_err(unanswered)?;
        check_existing(
            asked,
            user,
            &present,
            users::changes(&user.to_string(), &rights, &stored).is_empty(),
        )?;
    }
    let unique = Clock::unix_millis().to_be_bytes();
    let user = existing.unwrap_or_else(|| UserName::new(name.clone(), etcd.site.clone(), login, &unique));
    let credentials = etcd.pki.credentials(&user, *validity, false, present).map_err(usage)?;
    let connection = Connection {
        roots: etcd.pki.server_bundle().map_err(usage)?,
        endpoints: etcd.status.endpoints.join(","),
    };
    // First, so that etcd never has a password that is stored nowhere.
    for files in Layout::Standard.write(&credentials, &connection) {
        folder::write(to, &files)
            .map_err(|error| usage(error).hint("--to needs a folder that can be written"))?;
    }
    let (username, password) = (&credentials.username, credentials.password.as_deref());
    let created = etcd.client.apply_user(username, &rights, password).await.map_err(unanswered)?;
    if let Some(password) = password.filter(|_| !created) {
        etcd.client.ensure_password(username, password).await.map_err(unanswered)?;
    }
    let expires = pki::expiry(&credentials.client.cert);
    eprintln!(
        "the credentials in {} are valid until {}",
        to.display(),
        expires.as_deref().unwrap_or_default()
    );
    Ok(Listed { expires, ..etcd.describe(&user).await? })
}

/// Refuses to replace the files of anything else.
fn check_folder(asked: &Issue, present: &Credentials, pki: &SitePki) -> Result<(), Failure> {
    let (name, folder) = (&asked.name, asked.to.display());
    let own = UserName::parse(&present.username).is_some_and(|user| user.name == *name)
        && !pki.is_of_other_scope(&present.client.cert);
    if !own
        && (!present.username.is_empty()
            || ["tls.key", "tls.crt", "ca.crt", "password", "endpoints"]
                .iter()
                .any(|file| asked.to.join(file).exists()))
    {
        // An etcd that was made from the backups of another one has its users, with their passwords.
        let is_copied = present.password.is_some()
            && UserName::parse(&present.username).is_some_and(|user| user.name == *name);
        let hint = if is_copied {
            "name another folder; to keep the password, first copy the files username and password into it"
        } else {
            "name another folder"
        };
        return Err(Failure::message(
            Exit::Usage,
            format!("{folder} has credentials of another user or etcd"),
        )
        .hint(hint));
    }
    Ok(())
}

/// Refuses what would lock out a running application, or share a user with revoked credentials.
fn check_existing(
    asked: &Issue,
    user: &UserName,
    present: &Credentials,
    same_rights: bool,
) -> Result<(), Failure> {
    let (name, folder, renews) = (&asked.name, asked.to.display(), present.username == user.to_string());
    if !renews && !present.username.is_empty() {
        let message =
            format!("{folder} has credentials of {}, but etcd has the user {user}", present.username);
        return Err(Failure::message(Exit::Usage, message).hint(format!(
            "if a restore has brought back a deleted user, run `quorate user delete {name}`; else name another folder"
        )));
    }
    let message = if asked.password != (user.login == Login::Password) {
        format!(
            "the user {name} exists, and was issued {} --password",
            if asked.password { "without" } else { "with" }
        )
    } else if asked.password && (!renews || present.password.is_none()) {
        format!("the user {name} exists, and its password is not in {folder}")
    } else if !renews && !same_rights {
        format!("the user {name} exists with other prefixes, and its credentials are not in {folder}")
    } else {
        return Ok(());
    };
    Err(Failure::message(Exit::Usage, message)
        .hint(format!("repeat its first command, or end its access with `quorate user delete {name}`")))
}

fn text(all: &[Listed]) -> String {
    let prefix = |Prefix { path, access }: &Prefix| {
        format!("{path}{}", if *access == Some(Access::Read) { " (read)" } else { "" })
    };
    let row = |user: &Listed| {
        let prefixes = user.prefixes.iter().map(prefix).collect::<Vec<_>>().join(", ");
        vec![
            user.name.to_string(),
            user.site.to_string(),
            user.username.clone(),
            format!("{:?}", user.login),
            prefixes,
        ]
    };
    table(0, &["USER", "SITE", "NAME IN ETCD", "LOGIN", "PREFIXES"], all.iter().map(row).collect())
}
