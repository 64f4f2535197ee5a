//! The endpoints from etcd's own member list, for use while the agent is down.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate_link::etcd::EtcdClient;
use quorate_link::options::{self, Options};
use quorate_link::tls::EtcdTls;

use super::Endpoints;
use super::credentials::Credentials;
use crate::cmd::doctor::host::find;

/// How long a member may take to answer.
const DEADLINE: Duration = Duration::from_secs(3);

/// The endpoints according to a member on this machine; none if no member answers, or if the federation is ambiguous.
pub(super) async fn listed(state_dir: &Path, wanted: Option<&str>) -> Option<Endpoints> {
    let files = find(&state_dir.join("federations"), &|path| path.ends_with(options::FILE));
    let mut members: BTreeMap<String, Vec<Options>> = BTreeMap::new();
    for member in files.iter().filter_map(|file| Options::load(file).ok()) {
        let federation = format!("{}/{}", member.federation.namespace, member.federation.name);
        if wanted.is_none_or(|wanted| wanted == federation || wanted == member.federation.name.as_str()) {
            members.entry(federation).or_default().push(member);
        }
    }
    let (federation, members) = members.pop_first().filter(|_| members.is_empty())?;
    let Credentials { root, pair } = Credentials::of_root(state_dir).ok()?.0;
    let tls = EtcdTls::load(root, pair).ok()?;
    for url in members.iter().filter_map(|member| member.client_urls.first()) {
        let Ok(client) = EtcdClient::connect(url, &tls).await else { continue };
        let Ok(list) = client.with_deadline(DEADLINE).member_list(false).await else { continue };
        let voters = list.members.into_iter().filter(|member| !member.is_learner);
        let mut endpoints: Vec<String> = voters.flat_map(|member| member.client_urls).collect();
        endpoints.sort();
        return Some(Endpoints { federation, endpoints });
    }
    None
}
