//! Converts the types of the CRD to those of `core`: the only place where strings from users are parsed.

use std::str::FromStr;

use bech32::Bech32;
use bech32::primitives::decode::CheckedHrpstring;
use quorate_core::federation::source::BootstrapSource;
use quorate_core::federation::spec::{
    AdoptSpec, BackupSpec, BootstrapSpec, ClusterSpec, Override, RestoreSpec, Spec, SpecError,
};
use quorate_core::id::{FederationKey, MemberId, ObjectName};
use quorate_core::reason::Rule;

use super::{
    AdoptSection, BootstrapSection, Cluster, FederatedEtcd, FederatedEtcdSpec, OverrideSection,
    RestoreSection,
};
use crate::workload::Workloads;
use crate::{calendar, moment};

#[derive(Default)]
struct Errors(Vec<SpecError>);

impl Errors {
    fn add(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.0.push(SpecError { path: path.into(), message: message.into() });
    }

    fn parse<T>(&mut self, path: impl Into<String>, text: &str) -> Option<T>
    where
        T: FromStr,
        T::Err: std::fmt::Display,
    {
        text.parse().map_err(|error: T::Err| self.add(path, error.to_string())).ok()
    }

    fn list<T>(&mut self, path: &str, texts: Option<&Vec<String>>) -> Option<Vec<T>>
    where
        T: FromStr,
        T::Err: std::fmt::Display,
    {
        let texts = texts?;
        Some(
            texts
                .iter()
                .enumerate()
                .filter_map(|(i, text)| self.parse(format!("{path}[{i}]"), text))
                .collect(),
        )
    }
}

/// Key and spec of an object, checked as far as possible with one object.
///
/// # Errors
/// All mistakes at once, those of [`Spec::layout`] included.
pub fn from_cr(cr: &FederatedEtcd) -> Result<(FederationKey, Spec), Vec<SpecError>> {
    let mut errors = Errors::default();
    let namespace = cr.metadata.namespace.as_deref().unwrap_or("default");
    let namespace: Option<ObjectName> = errors.parse("metadata.namespace", namespace);
    let name: Option<ObjectName> =
        errors.parse("metadata.name", cr.metadata.name.as_deref().unwrap_or_default());
    let spec = spec_from_cr(&cr.spec);
    let (namespace, name, spec) = match (namespace, name, spec) {
        (Some(namespace), Some(name), Ok(spec)) => (namespace, name, spec),
        (_, _, spec) => {
            errors.0.extend(spec.err().unwrap_or_default());
            return Err(errors.0);
        }
    };
    let layout = spec.layout()?;
    for slot in &layout.slots {
        let slot = slot.name(&name);
        // It becomes a host name and the name of a Service.
        if slot.len() > 63 {
            errors.add(
                "metadata.name",
                format!("the member name {slot} would have {} letters, at most 63", slot.len()),
            );
            return Err(errors.0);
        }
    }
    Ok((FederationKey { namespace, name }, spec))
}

/// The spec alone, parsed but without its arithmetic; see [`Spec::layout`].
///
/// # Errors
/// All mistakes at once.
pub fn spec_from_cr(spec: &FederatedEtcdSpec) -> Result<Spec, Vec<SpecError>> {
    let mut errors = Errors::default();
    // Without `..`, so that a new field is a compile error here.
    let FederatedEtcdSpec {
        members,
        clusters,
        survive,
        version,
        update,
        maintenance,
        hibernate,
        leader,
        standby,
        primary,
        etcd,
        allow_single_voter,
        bootstrap,
        adopt,
        backup,
        restore,
        // Not part of what the sites agree on: see [`workloads`].
        kubernetes: _,
        exception,
    } = spec;
    let mut spec = Spec {
        members: *members,
        clusters: clusters.iter().enumerate().filter_map(|(i, c)| cluster(i, c, &mut errors)).collect(),
        survive: *survive,
        version: version.as_deref().map(plain_version),
        update: update.clone(),
        maintenance: maintenance.clone(),
        hibernate: *hibernate,
        leader: leader.clone(),
        standby: standby.clone(),
        primary: primary.as_ref().and_then(|site| errors.parse("spec.primary", site)),
        etcd: etcd.clone(),
        allow_single_voter: *allow_single_voter,
        bootstrap: bootstrap.as_ref().map(|section| {
            let BootstrapSection { skip_clusters, abandon, from } = section;
            BootstrapSpec {
                skip_clusters: errors.list("spec.bootstrap.skipClusters", skip_clusters.as_ref()),
                abandon: errors.list("spec.bootstrap.abandon", abandon.as_ref()),
                from: from.as_deref().map(|from| source_of(from, &mut errors).into()),
            }
        }),
        adopt: adopt.as_ref().and_then(|section| adopt_of(section, &mut errors)),
        backup: backup.clone(),
        restore: restore.as_ref().and_then(|section| restore_of(section, &mut errors)),
        exception: exception.as_ref().and_then(|section| exception_of(section, &mut errors)),
    };
    spec.maintenance
        .iter_mut()
        .flat_map(|section| section.windows.iter_mut().flatten())
        .for_each(calendar::expand);
    for (i, text) in backup.iter().flat_map(BackupSpec::recipients).enumerate() {
        if let Err(message) = recipient(text) {
            errors.add(format!("spec.backup.encryption.recipients[{i}]"), message);
        }
    }
    errors.0.extend(calendar::errors(spec.windows()));
    if errors.0.is_empty() { Ok(spec) } else { Err(errors.0) }
}

/// Checks a public key of age.
///
/// # Errors
/// They never quote the text, which may be a private key.
pub fn recipient(text: &str) -> Result<String, &'static str> {
    match CheckedHrpstring::new::<Bech32>(text) {
        Ok(key) if key.hrp().as_str() == "age" && key.byte_iter().count() == 32 => Ok(text.to_owned()),
        _ if text.starts_with("AGE-SECRET-KEY") => {
            Err("is a private key; `age-keygen -y FILE` prints the public one")
        }
        _ => Err("is no X25519 public key of age (62 characters, age1…), or has a typing error"),
    }
}

/// With the time in UTC, so that all sites mean the same.
fn source_of(from: &BootstrapSource, errors: &mut Errors) -> BootstrapSource {
    let parsed = |at| moment::parse(at, None).map_err(|why| errors.add("spec.bootstrap.from.at", why)).ok();
    BootstrapSource {
        at: from.at.as_deref().and_then(parsed).map(|at| at.timestamp().to_string()),
        ..from.clone()
    }
}

/// A version of etcd without the `v` that its releases and images have.
pub fn plain_version(version: &str) -> String {
    version.strip_prefix('v').unwrap_or(version).to_owned()
}

/// The settings of members on Kubernetes. They may differ between the sites.
pub fn workloads(spec: &FederatedEtcdSpec) -> Workloads {
    let exception = |cluster: &Cluster| Some((cluster.name.parse().ok()?, cluster.kubernetes.clone()?));
    Workloads {
        general: spec.kubernetes.clone().unwrap_or_default(),
        exceptions: spec.clusters.iter().filter_map(exception).collect(),
    }
}

fn cluster(i: usize, cluster: &Cluster, errors: &mut Errors) -> Option<ClusterSpec> {
    let Cluster { name, members, zones, preferred, lost_members, role, kubernetes: _ } = cluster;
    let path = format!("spec.clusters[{i}]");
    let zones = errors.list(&format!("{path}.zones"), zones.as_ref());
    let lost_members = errors.list::<MemberId>(&format!("{path}.lostMembers"), lost_members.as_ref());
    let name = errors.parse(format!("{path}.name"), name)?;
    Some(ClusterSpec { name, members: *members, zones, preferred: *preferred, lost_members, role: *role })
}

fn adopt_of(section: &AdoptSection, errors: &mut Errors) -> Option<AdoptSpec> {
    let AdoptSection { cluster, cluster_id, endpoints, peer_ca, mode } = section;
    let cluster = errors.parse("spec.adopt.cluster", cluster);
    let cluster_id = errors.parse("spec.adopt.clusterId", cluster_id);
    let (endpoints, peer_ca) = (endpoints.clone(), peer_ca.clone());
    Some(AdoptSpec { cluster: cluster?, cluster_id: cluster_id?, endpoints, peer_ca, mode: *mode })
}

fn restore_of(section: &RestoreSection, errors: &mut Errors) -> Option<RestoreSpec> {
    let RestoreSection { mode, confirm, lost_sites, revision, revision_epoch, earlier_users, min_revision } =
        section;
    let lost_sites = errors.list("spec.restore.lostSites", lost_sites.as_ref());
    let confirm = errors.parse("spec.restore.confirm", confirm)?;
    Some(RestoreSpec {
        mode: *mode,
        confirm,
        lost_sites,
        revision: *revision,
        revision_epoch: *revision_epoch,
        earlier_users: *earlier_users,
        min_revision: *min_revision,
    })
}

fn exception_of(section: &OverrideSection, errors: &mut Errors) -> Option<Override> {
    let OverrideSection { rule, operation, by } = section;
    let Some(rule) = Rule::ALL.into_iter().find(|known| known.to_string() == *rule) else {
        errors.add("spec.override.rule", format!("{rule} cannot be overridden, only I3, I13, I17 and I25"));
        return None;
    };
    Some(Override { rule, operation: operation.clone(), by: by.clone() })
}
