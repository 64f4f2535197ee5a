//! Examines an external etcd: its members, their peer ports, and whether each site reaches these ports. Read-only.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate_agent::adoption::clients::Clients;
use quorate_agent::adoption::facts::{ExaminedEtcd, ExaminedMember, Facts, PeerAnswer, is_small};
use quorate_api::config::SiteConfig;
use quorate_link::causes::chain;
use quorate_link::etcd::client::{self, EtcdClient};
use quorate_link::etcd::peer_port::{self, PeerPort};
use quorate_link::pki::{ETCD_ROOT, ExternalPeers, Leaf, Pair, SitePki};
use quorate_link::tls::{EtcdTls, ExternalTls};
use quorate_link::transport::DialError;

use super::Args;
use crate::client::Client;
use crate::cmd::client_urls::endpoints;
use crate::failure::{Exit, Failure};

/// Time limit for a response of a member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Time limit for HashKV, which reads the whole database.
const HASH_TIMEOUT: Duration = Duration::from_mins(2);
/// The federation's uid in the certificate of the probe, before the federation exists.
const PROBE_UID: &str = "00000000-0000-4000-8000-000000000000";

pub(super) async fn examine(args: &Args, site: &SiteConfig, agent: &Client) -> Result<Facts, Failure> {
    let pair = Pair { cert: args.cert.clone(), key: args.key.clone() };
    let tls = external(&args.cacert, pair)?;
    let mut facts = Facts { peer_ca: crate::text::read(&args.peer_ca)?, ..Facts::default() };
    let mut clients: BTreeMap<u64, (String, EtcdClient, client::Status)> = BTreeMap::new();
    let mut others = Vec::new();
    let named = endpoints(&args.endpoints.join(","), true)
        .map_err(|text| Failure::message(Exit::Usage, format!("--endpoints: {text}")))?;
    // Before this command has connections of its own.
    for endpoint in &named {
        local_connections(endpoint, &mut facts.clients).await;
    }
    for endpoint in &named {
        match status_of(endpoint, &tls).await {
            Ok((client, status)) => {
                others.extend(client.member_list(false).await.map_or_default(|list| list.members));
                clients.entry(status.header.member_id).or_insert_with(|| (endpoint.clone(), client, status));
            }
            Err(error) => facts.silent.push((endpoint.clone(), error)),
        }
    }
    // The advertised client URLs may lead to members that --endpoints does not contain.
    for listed in &others {
        for url in listed.client_urls.iter().filter(|_| !clients.contains_key(&listed.id)) {
            if let Ok((client, status)) = status_of(url, &tls).await
                && status.header.member_id == listed.id
            {
                clients.insert(listed.id, (url.clone(), client, status));
                break;
            }
        }
    }
    if clients.is_empty() {
        return Ok(facts);
    }
    let mut seen = members(&clients).await;
    for member in &mut seen.members {
        let port = member.endpoint.as_ref().and_then(|url| PeerPort::new(url, tls.clone()).ok());
        if let Some(port) = port {
            member.command_line = port.command_line().await.ok();
            facts.clients.add_metrics(&port.text("/metrics").await.unwrap_or_default());
            if let Ok(answer) = port.text("/v2/keys").await {
                facts.clients.add_v2(&answer);
            }
        }
    }
    if let Some((_, client, _)) = clients.values().next() {
        facts.clients.kubernetes =
            client.page("/registry/", "/registry0", 1).await.is_ok_and(|keys| !keys.is_empty());
    }
    probe_peers(args, site, &seen, &mut facts).await?;
    for url in seen.members.iter().filter_map(|m| m.listed.peer_urls.first()) {
        let address = url.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
        match agent.reach(address).await {
            Ok(found) => drop(facts.reach.insert(url.clone(), found)),
            Err(error) => {
                facts.agent = Some(error.to_string());
                break;
            }
        }
    }
    let minor = seen.members.iter().find_map(|m| m.status.as_ref()).map(|s| s.version.clone());
    if let (Some(folder), Some(version)) = (&site.etcd_dir, minor) {
        let minor: Vec<&str> = version.split('.').take(2).collect();
        let found = quorate_link::etcd::program::find(folder, &minor.join(".")).await;
        facts.no_binary = found.err().map(|error| error.to_string());
    }
    facts.seen = Some(seen);
    Ok(facts)
}

/// Counts the connections to an endpoint, if it is on this host.
async fn local_connections(endpoint: &str, clients: &mut Clients) {
    let found = tokio::net::lookup_host(endpoint.trim_start_matches("https://").trim_end_matches('/')).await;
    let Some(local) = found.into_iter().flatten().find(|to| std::net::UdpSocket::bind((to.ip(), 0)).is_ok())
    else {
        return;
    };
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        clients
            .add_connections(&std::fs::read_to_string(table).unwrap_or_default(), (local.ip(), local.port()));
    }
}

fn external(roots: &Path, leaf: Pair) -> Result<EtcdTls, Failure> {
    let files = ExternalTls { roots: Some(roots.to_owned()), leaf: Some(leaf), unverified: false };
    EtcdTls::external(files).map_err(|error| Failure::new(Exit::Usage, error))
}

async fn status_of(endpoint: &str, tls: &EtcdTls) -> Result<(EtcdClient, client::Status), String> {
    let client = EtcdClient::connect(endpoint, tls).await.map_err(|error| error.to_string())?;
    let client = client.with_deadline(REQUEST_TIMEOUT);
    let status = client.status().await.map_err(|error| error.to_string())?;
    Ok((client, status))
}

async fn members(clients: &BTreeMap<u64, (String, EtcdClient, client::Status)>) -> ExaminedEtcd {
    let mut seen = ExaminedEtcd::default();
    let leads =
        |(_, _, status): &&(String, EtcdClient, client::Status)| status.leader == status.header.member_id;
    let Some((_, client, status)) = clients.values().find(leads).or_else(|| clients.values().next()) else {
        return seen;
    };
    seen.cluster = status.header.cluster_id;
    let list = match client.member_list(true).await {
        Ok(list) => list.members,
        Err(error) => {
            seen.stale = Some(error.to_string());
            client.member_list(false).await.map_or_default(|list| list.members)
        }
    };
    seen.alarms = client.alarms().await.unwrap_or_default();
    if let Ok(enabled) = client.auth_enabled().await {
        // Only a user with the role root may query the roles of another user.
        let may = client.roles_of(ETCD_ROOT).await.is_ok_and(|roles| !roles.is_empty());
        seen.auth = Some((enabled, may));
    }
    // All hashes are of a revision that every member has.
    let revision = clients.values().map(|(_, _, status)| status.header.revision).min().unwrap_or_default();
    for listed in list {
        let known = clients.get(&listed.id);
        let hash = match known {
            // A member with a large database would apply no writes while it is hashed.
            Some((_, client, status)) if !listed.is_learner && is_small(status) => {
                client.with_deadline(HASH_TIMEOUT).hash_kv(revision).await.ok()
            }
            _ => None,
        };
        seen.members.push(ExaminedMember {
            endpoint: known.map(|(endpoint, ..)| endpoint.clone()),
            command_line: None,
            status: known.map(|(_, _, status)| status.clone()),
            hash: hash.map(|hash| (hash.hash, hash.compact_revision)),
            listed,
        });
    }
    seen
}

/// Probes the peer ports, with a certificate of their CA if --peer-ca-key is given.
async fn probe_peers(
    args: &Args,
    site: &SiteConfig,
    seen: &ExaminedEtcd,
    facts: &mut Facts,
) -> Result<(), Failure> {
    let usage = |error: quorate_link::pki::Error| Failure::new(Exit::Usage, error);
    let pki = SitePki::open(&site.state_dir, site.site.as_str(), &site.trust_domain).map_err(usage)?;
    let folder = tempfile::tempdir()?;
    let peers = ExternalPeers::new(pki, folder.path().join("foreign"));
    peers.trust(Some(&facts.peer_ca)).map_err(usage)?;
    let leaf = Leaf::Probe { uid: PROBE_UID.to_owned() };
    let probe = peers.probe_pair();
    if let Some(ca_key) = &args.peer_ca_key {
        let ca = Pair { cert: args.peer_ca.clone(), key: ca_key.clone() };
        if let Some(request) = peers.request(&leaf, &probe).map_err(usage)? {
            let chain = peers.certify(&ca, site.site.as_str(), &leaf, &request).map_err(usage)?;
            peers.install(&leaf, &probe, &chain).map_err(usage)?;
        }
    }
    // Without the key it presents the client certificate. The port rejects that, but first presents its own one.
    let ours = Pair { cert: args.cert.clone(), key: args.key.clone() };
    let shown = if args.peer_ca_key.is_some() { probe } else { ours };
    let tls = external(&args.peer_ca, shown)?;
    for url in seen.members.iter().filter_map(|m| m.listed.peer_urls.first()) {
        let answer = match PeerPort::new(url, tls.clone()) {
            Ok(port) => match tokio::time::timeout(REQUEST_TIMEOUT, port.probe()).await {
                Ok(Ok(found)) if found.cluster_id == seen.cluster => PeerAnswer::Open,
                Ok(Ok(_)) => PeerAnswer::Closed("another etcd cluster responds there".to_owned()),
                Ok(Err(peer_port::Error::Connection(_))) if args.peer_ca_key.is_none() => PeerAnswer::Vouched,
                Ok(Err(peer_port::Error::Dial(
                    error @ (DialError::Tcp { .. } | DialError::Timeout { .. }),
                ))) => PeerAnswer::Silent(chain(&error)),
                Ok(Err(error)) => PeerAnswer::Closed(error.to_string()),
                Err(_) => PeerAnswer::Silent(format!("no answer within {REQUEST_TIMEOUT:?}")),
            },
            Err(error) => PeerAnswer::Closed(error.to_string()),
        };
        facts.peer_ports.insert(url.clone(), answer);
    }
    Ok(())
}
