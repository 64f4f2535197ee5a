//! The client API of one member.

use std::fmt;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::proto::{PbMember, PbResponseHeader};
use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, AuthClient, Client, ClusterClient, ConnectOptions, GetOptions,
    KvClient, MaintenanceClient, MemberAddOptions, ResponseHeader,
};
use quorate_core::federation::observed::{Alarm, AlarmKind};
use quorate_core::id::{MemberId, PeerUrl};
use tower::util::BoxCloneSyncService;

use super::error::{Error, classify, from_client};
use super::wire;
use crate::tls::EtcdTls;
use crate::transport::{Channel, dial};

/// The default deadline of a call. It is longer than etcd's own limit for a proposal (7 s with the default election
/// timeout), so that etcd's answer arrives first.
pub const DEADLINE: Duration = Duration::from_secs(10);

/// A key that does not exist.
pub(super) const NO_KEY: &str = "\0quorate";

/// A client of one member; cheap to clone. It connects at the first call and again after a loss.
#[derive(Clone)]
pub struct EtcdClient {
    services: Arc<Services>,
    deadline: Duration,
    /// The data directory of the member, if it is on this host.
    data: Option<Arc<Path>>,
    /// Reads the data of the member even if acknowledged writes may be missing.
    as_it_is: bool,
}

struct Services {
    endpoint: String,
    pub(super) channel: Channel,
    /// Name and password, for an etcd that does not authenticate by certificate.
    user: Option<(String, String)>,
    kv: KvClient,
    cluster: ClusterClient,
    maintenance: MaintenanceClient,
    auth: AuthClient,
}

/// The origin of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Header {
    /// The cluster of the member that answered.
    pub cluster_id: u64,
    /// The member that answered.
    pub member_id: u64,
    /// The revision of its data; zero in answers about members.
    pub revision: i64,
    /// Its raft term.
    pub raft_term: u64,
}

/// The state of one member, as it reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The origin of the answer.
    pub header: Header,
    /// Its version, for example 3.6.16.
    pub version: String,
    /// The size of its database file in bytes.
    pub db_size: i64,
    /// How much of that is in use.
    pub db_in_use: i64,
    /// The quota in bytes; zero below 3.6.
    pub db_quota: i64,
    /// The leader according to this member; zero if there is none.
    pub leader: u64,
    /// Its committed index.
    pub raft_index: u64,
    /// Its applied index.
    pub applied_index: u64,
    /// Alarms and errors as text.
    pub errors: Vec<String>,
    /// Whether it is a learner.
    pub is_learner: bool,
    /// The version of its storage; empty below 3.6.
    pub storage_version: String,
    /// The version that a downgrade in progress goes to.
    pub downgrade_to: Option<String>,
}

/// One entry of a member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name; empty until it was started for the first time.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Its client URLs; empty until it was started for the first time.
    pub client_urls: Vec<String>,
    /// Whether it is a learner.
    pub is_learner: bool,
}

/// A member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberList {
    /// The origin of the answer.
    pub header: Header,
    /// The members, sorted by id.
    pub members: Vec<Member>,
}

/// The hash of the keyspace up to a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    /// The origin of the answer.
    pub header: Header,
    /// The hash.
    pub hash: u32,
    /// The compacted revision when it was made; hashes compare only if this is equal.
    pub compact_revision: i64,
    /// The revision that was hashed; zero below 3.6.
    pub hash_revision: i64,
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    /// The value.
    pub value: Vec<u8>,
    /// The revision of its last change.
    pub mod_revision: i64,
}

impl EtcdClient {
    /// A client of the member at `endpoint` (`https://host:port`). Does not connect yet.
    pub async fn connect(endpoint: &str, tls: &EtcdTls) -> Result<Self, Error> {
        Self::connect_at(endpoint, None, tls).await
    }

    /// Creates a client that dials `address` (host:port) instead of what the host resolves to. The certificate still has to be
    /// that of the host.
    pub async fn connect_at(endpoint: &str, address: Option<&str>, tls: &EtcdTls) -> Result<Self, Error> {
        let bad = || Error::Endpoint { endpoint: endpoint.to_owned() };
        let name = endpoint.strip_prefix("https://").ok_or_else(bad)?.trim_end_matches('/');
        let tls = tls.clone();
        let channel = dial::channel(name, address.unwrap_or(name), Arc::new(move || tls.configs().grpc))
            .map_err(|_| bad())?;
        Self::over(endpoint, channel, None).await
    }

    /// A client of an external etcd, as its own tools connect: `http://` without TLS, optional name and password.
    pub async fn external(
        endpoint: &str,
        tls: Option<&EtcdTls>,
        user: Option<(String, String)>,
    ) -> Result<Self, Error> {
        let bad = || Error::Endpoint { endpoint: endpoint.to_owned() };
        let channel = match (endpoint.strip_prefix("http://"), endpoint.strip_prefix("https://"), tls) {
            (Some(address), ..) => dial::plain(address.trim_end_matches('/')),
            (_, Some(name), Some(tls)) => {
                let (name, tls) = (name.trim_end_matches('/'), tls.clone());
                dial::channel(name, name, Arc::new(move || tls.configs().grpc))
            }
            _ => return Err(bad()),
        };
        Self::over(endpoint, channel.map_err(|_| bad())?, user).await
    }

    async fn over(
        endpoint: &str,
        channel: Channel,
        mut user: Option<(String, String)>,
    ) -> Result<Self, Error> {
        let connected = match client(&channel, user.clone(), false).await {
            // A name and a password that are not needed are no error: they may come from the environment.
            Err(Error::Refused { message, .. }) if message.contains("authentication is not enabled") => {
                user = None;
                client(&channel, None, false).await
            }
            connected => connected,
        };
        let client = connected?;
        let services = Services {
            endpoint: endpoint.to_owned(),
            channel,
            user,
            kv: client.kv_client(),
            cluster: client.cluster_client(),
            maintenance: client.maintenance_client(),
            auth: client.auth_client(),
        };
        Ok(Self { services: Arc::new(services), deadline: DEADLINE, data: None, as_it_is: false })
    }

    /// The same client with another deadline for its calls.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline, ..self.clone() }
    }

    /// The same client, which knows the data directory of the member: its database is read from there.
    #[must_use]
    pub fn with_data(&self, folder: &Path) -> Self {
        Self { data: Some(folder.into()), ..self.clone() }
    }

    /// The same client, but it reads the data of a learner, or of a member without a leader, as they are.
    #[must_use]
    pub fn as_it_is(&self) -> Self {
        Self { as_it_is: true, ..self.clone() }
    }

    /// Whether [`EtcdClient::as_it_is`] applies.
    pub const fn takes_it_as_it_is(&self) -> bool {
        self.as_it_is
    }

    pub(super) fn keys(&self) -> KvClient {
        self.services.kv.clone()
    }

    pub(super) fn users(&self) -> AuthClient {
        self.services.auth.clone()
    }

    /// Whether a user has this password; false while authentication is disabled, because etcd does not tell then.
    pub async fn has_password(&self, user: &str, password: &str) -> Result<bool, Error> {
        let call = wire::authenticate(self.services.channel.clone(), user, password);
        match tokio::time::timeout(self.deadline, call).await.map_err(|_| Error::deadline(self.deadline))? {
            Ok(_) => Ok(true),
            Err(status)
                if ["authentication failed", "is not enabled"]
                    .iter()
                    .any(|text| status.message().contains(text)) =>
            {
                Ok(false)
            }
            Err(status) => Err(classify(&status)),
        }
    }

    pub(super) fn data(&self) -> Option<&Path> {
        self.data.as_deref()
    }

    /// The endpoint as it was given.
    pub fn endpoint(&self) -> &str {
        &self.services.endpoint
    }

    /// A client for long streams. They end when the member loses its leader, unless [`EtcdClient::as_it_is`] applies.
    pub async fn streams(&self) -> Result<Client, Error> {
        client(&self.services.channel, self.services.user.clone(), !self.as_it_is).await
    }

    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, Error> {
        match tokio::time::timeout(self.deadline, call).await {
            Ok(result) => result.map_err(|error| from_client(&error)),
            Err(_) => Err(Error::deadline(self.deadline)),
        }
    }

    /// The state of this member; also answered by a learner and without quorum.
    pub async fn status(&self) -> Result<Status, Error> {
        let answer = self.call(self.services.maintenance.clone().status()).await?;
        Ok(Status {
            header: header(answer.header()),
            version: answer.version().to_owned(),
            db_size: answer.db_size(),
            db_in_use: answer.raft_used_db_size(),
            db_quota: answer.db_size_quota(),
            leader: answer.leader(),
            raft_index: answer.raft_index(),
            applied_index: answer.raft_applied_index(),
            errors: answer.errors().to_vec(),
            is_learner: answer.is_learner(),
            storage_version: answer.storage_version().to_owned(),
            downgrade_to: answer
                .downgrade_info()
                .filter(|downgrade| downgrade.enabled())
                .map(|downgrade| downgrade.target_version().to_owned()),
        })
    }

    /// The member list: linearizable (needs quorum, and is current) or as this member has it (may be stale).
    pub async fn member_list(&self, linearizable: bool) -> Result<MemberList, Error> {
        let call = async {
            let token = self.token().await?;
            wire::member_list(self.services.channel.clone(), token, linearizable).await
        };
        match tokio::time::timeout(self.deadline, call).await {
            Ok(Ok(answer)) => Ok(list(answer.header.as_ref(), answer.members)),
            Ok(Err(status)) => Err(classify(&status)),
            Err(_) => Err(Error::deadline(self.deadline)),
        }
    }

    /// The token for name and password. It ends with the etcd process that issued it, so each call gets its own.
    async fn token(&self) -> Result<Option<wire::Token>, tonic::Status> {
        let Some((name, password)) = &self.services.user else { return Ok(None) };
        match wire::authenticate(self.services.channel.clone(), name, password).await {
            Err(status) if status.message().contains("authentication is not enabled") => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Whether users have to authenticate.
    pub async fn auth_enabled(&self) -> Result<bool, Error> {
        self.auth().await.map(|(enabled, _)| enabled)
    }

    /// Whether users have to authenticate, and the auth revision, which rises with each change of users and roles.
    pub async fn auth(&self) -> Result<(bool, u64), Error> {
        let call = async {
            let token = self.token().await?;
            wire::auth_status(self.services.channel.clone(), token).await
        };
        match tokio::time::timeout(self.deadline, call).await {
            Ok(answer) => answer.map_err(|status| classify(&status)),
            Err(_) => Err(Error::deadline(self.deadline)),
        }
    }

    /// The roles of a user; none if there is no such user.
    pub async fn roles_of(&self, user: &str) -> Result<Vec<String>, Error> {
        match self.call(self.services.auth.clone().user_get(user)).await {
            Ok(answer) => Ok(answer.roles().to_vec()),
            Err(Error::Refused { message, .. } | Error::Auth { message })
                if message.contains("not found") =>
            {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Adds a learner; returns its id and the list after the change.
    pub async fn member_add_learner(&self, peer_url: &str) -> Result<(u64, MemberList), Error> {
        plain(peer_url)?;
        let options = MemberAddOptions::new().with_is_learner();
        let answer = self
            .call(self.services.cluster.clone().member_add([peer_url.to_owned()], Some(options)))
            .await?
            .0;
        let id = answer.member.map_or(0, |member| member.id);
        Ok((id, list(answer.header.as_ref(), answer.members)))
    }

    /// Makes a learner a voter; returns the list after the change.
    pub async fn member_promote(&self, id: u64) -> Result<MemberList, Error> {
        let answer = self.call(self.services.cluster.clone().member_promote(id)).await?.0;
        Ok(list(answer.header.as_ref(), answer.members))
    }

    /// Removes a member permanently; returns the list after the change.
    pub async fn member_remove(&self, id: u64) -> Result<MemberList, Error> {
        let answer = self.call(self.services.cluster.clone().member_remove(id)).await?.0;
        Ok(list(answer.header.as_ref(), answer.members))
    }

    /// Gives a member another peer URL; returns the list after the change.
    pub async fn member_update(&self, id: u64, peer_url: &str) -> Result<MemberList, Error> {
        plain(peer_url)?;
        let answer =
            self.call(self.services.cluster.clone().member_update(id, [peer_url.to_owned()])).await?.0;
        Ok(list(answer.header.as_ref(), answer.members))
    }

    /// Moves leadership; only the leader accepts this call. etcd gives an attempt up after an election timeout, without
    /// an answer: if the leader's disk is slow, or if the other member has a membership change to apply. So the request
    /// is sent three times within the deadline, and the first one is answered when any of them has worked.
    pub async fn move_leader(&self, target: u64) -> Result<(), Error> {
        let request = async || self.services.maintenance.clone().move_leader(target).await;
        let repeat = async {
            tokio::time::sleep(self.deadline / 3).await;
            let _ = tokio::time::timeout(self.deadline / 3, request()).await;
            let _ = request().await;
            std::future::pending().await
        };
        tokio::select! {
            first = self.call(request()) => first.map(drop),
            never = repeat => never,
        }
    }

    /// Enables a downgrade to a minor such as `3.5`, or cancels it.
    pub async fn downgrade(&self, to: Option<String>) -> Result<(), Error> {
        let options = to.map_or(etcd_client::DowngradeOptions::Cancel, etcd_client::DowngradeOptions::Enable);
        self.call(self.services.maintenance.clone().downgrade(options)).await.map(drop)
    }

    /// The hash of the keyspace up to `revision` (0: all of it). Not answered by a learner: see
    /// [`PeerPort`](super::PeerPort).
    pub async fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        let answer = self.call(self.services.maintenance.clone().hash_kv(revision)).await?;
        Ok(HashKv {
            header: header(answer.header()),
            hash: answer.hash(),
            compact_revision: answer.compact_version(),
            hash_revision: answer.hash_revision(),
        })
    }

    /// Compacts the history before a revision.
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        self.call(self.services.kv.clone().compact(revision, None)).await.map(drop)
    }

    /// Compacts, and returns only when this member has deleted the rows.
    pub async fn compact_fully(&self, revision: i64) -> Result<(), Error> {
        let physical = etcd_client::CompactionOptions::new().with_physical();
        self.call(self.services.kv.clone().compact(revision, Some(physical))).await.map(drop)
    }

    /// The alarms that are raised anywhere in the cluster.
    pub async fn alarms(&self) -> Result<Vec<Alarm>, Error> {
        let mut client = self.services.maintenance.clone();
        let answer = self.call(client.alarm(AlarmAction::Get, AlarmType::None, None)).await?;
        let alarm = |alarm: &etcd_client::AlarmMember| {
            let kind = match alarm.alarm() {
                AlarmType::Nospace => AlarmKind::NoSpace,
                AlarmType::Corrupt => AlarmKind::Corrupt,
                AlarmType::None => return None,
            };
            Some(Alarm { member: MemberId(alarm.member_id()), kind })
        };
        Ok(answer.alarms().iter().filter_map(alarm).collect())
    }

    /// Disarms one alarm of one member, whether it is listed or not.
    pub async fn disarm(&self, alarm: Alarm) -> Result<(), Error> {
        let mut client = self.services.maintenance.clone();
        let kind = match alarm.kind {
            AlarmKind::NoSpace => AlarmType::Nospace,
            AlarmKind::Corrupt => AlarmType::Corrupt,
        };
        let mut options = AlarmOptions::new();
        options.with_member(alarm.member.0);
        self.call(client.alarm(AlarmAction::Deactivate, kind, Some(options))).await.map(drop)
    }

    /// How many keys there were at `revision` (0: now), as this member has it; also answered by a learner.
    pub async fn count_at(&self, revision: i64) -> Result<i64, Error> {
        let options =
            GetOptions::new().with_all_keys().with_serializable().with_count_only().with_revision(revision);
        Ok(self.call(self.services.kv.clone().get("", Some(options))).await?.count())
    }

    /// A linearizable read without a result: when it returns, this member has applied every write that was acknowledged
    /// before. Returns the revision at that time.
    pub async fn barrier(&self) -> Result<i64, Error> {
        let options = GetOptions::new().with_count_only();
        let answer = self.call(self.services.kv.clone().get(NO_KEY, Some(options))).await?;
        Ok(header(answer.header()).revision)
    }

    /// Writes a key; returns the revision of the write.
    pub async fn put(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<i64, Error> {
        let answer = self.call(self.services.kv.clone().put(key, value, None)).await?;
        Ok(header(answer.header()).revision)
    }

    /// Reads up to `limit` keys with their values, linearizable, from the key `from` to before `end`, in order.
    pub async fn page(&self, from: &str, end: &str, limit: i64) -> Result<Vec<(String, Vec<u8>)>, Error> {
        let options = GetOptions::new().with_range(end).with_limit(limit);
        let answer = self.call(self.services.kv.clone().get(from, Some(options))).await?;
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        Ok(answer.kvs().iter().map(|kv| (text(kv.key()), kv.value().to_vec())).collect())
    }

    /// Reads a key: linearizable, or as this member has it.
    pub async fn get(&self, key: &str, linearizable: bool) -> Result<Option<KeyValue>, Error> {
        let options = if linearizable { GetOptions::new() } else { GetOptions::new().with_serializable() };
        self.one(key.as_bytes(), options).await
    }

    /// Reads a key as this member has had it at a revision.
    pub async fn get_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Error> {
        self.one(key, GetOptions::new().with_serializable().with_revision(revision)).await
    }

    async fn one(&self, key: &[u8], options: GetOptions) -> Result<Option<KeyValue>, Error> {
        let answer = self.call(self.services.kv.clone().get(key, Some(options))).await?;
        let found = answer.kvs().first();
        Ok(found.map(|kv| KeyValue { value: kv.value().to_vec(), mod_revision: kv.mod_revision() }))
    }
}

impl fmt::Debug for EtcdClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdClient").field("endpoint", &self.services.endpoint).finish_non_exhaustive()
    }
}

/// Checks a peer URL: only plain ones are ever sent to etcd.
fn plain(peer_url: &str) -> Result<(), Error> {
    let plain = PeerUrl(peer_url.into()).is_plain();
    if plain { Ok(()) } else { Err(Error::Endpoint { endpoint: peer_url.to_owned() }) }
}

async fn client(channel: &Channel, user: Option<(String, String)>, led: bool) -> Result<Client, Error> {
    let options = ConnectOptions::new().with_require_leader(led);
    let options = match user {
        // A token expires when its etcd restarts, and after five minutes without a call.
        Some((name, password)) => options.with_user(name, password).with_auto_token_refresh(true),
        None => options,
    };
    let channel = etcd_client::Channel::Custom(BoxCloneSyncService::new(channel.clone()));
    Client::from_channel(channel, Some(options)).await.map_err(|error| from_client(&error))
}

fn header(found: Option<&ResponseHeader>) -> Header {
    found.map_or_else(Header::default, |header| Header {
        cluster_id: header.cluster_id(),
        member_id: header.member_id(),
        revision: header.revision(),
        raft_term: header.raft_term(),
    })
}

fn list(found: Option<&PbResponseHeader>, members: Vec<PbMember>) -> MemberList {
    let header = found.map_or_else(Header::default, |header| Header {
        cluster_id: header.cluster_id,
        member_id: header.member_id,
        revision: header.revision,
        raft_term: header.raft_term,
    });
    let mut members: Vec<_> = members
        .into_iter()
        .map(|member| Member {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_ur_ls,
            client_urls: member.client_ur_ls,
            is_learner: member.is_learner,
        })
        .collect();
    members.sort_by_key(|member| member.id);
    MemberList { header, members }
}
