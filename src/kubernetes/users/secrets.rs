//! Reads and writes the Secrets of one `EtcdUser`.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::{Resource as _, ResourceExt as _};
use quorate_agent::fault::Fault;
use quorate_api::crd::user::{EtcdUser, User};
use quorate_core::id::FederationKey;
use quorate_core::users::layout::{Connection, Credentials, Files, Layout};
use quorate_link::pki;

use super::status::Problem;
use crate::members::MemberObjects;
use crate::{names, objects, secret_files};

/// Cluster API sees only Secrets with this label.
const CLUSTER_NAME: &str = "cluster.x-k8s.io/cluster-name";

/// What the status reports about the Secrets.
#[derive(Debug, Clone)]
pub(super) struct Issued {
    pub(super) username: String,
    pub(super) secrets: Vec<String>,
    pub(super) expires: Option<String>,
}

/// The Secrets that an object has, or asks for.
pub(super) struct Secrets<'a> {
    member_objects: &'a MemberObjects,
    federation: &'a FederationKey,
    object: &'a EtcdUser,
    /// The Secrets that were written for the user; the ones of its present spec are first.
    own: Vec<Secret>,
    /// A name that it asks for and cannot have.
    pub(super) taken: Option<String>,
}

impl<'a> Secrets<'a> {
    /// Reads those with the `desired` names, and those in the status.
    pub(super) async fn read(
        member_objects: &'a MemberObjects,
        federation: &'a FederationKey,
        object: &'a EtcdUser,
        desired: &[String],
    ) -> Result<Self, Fault> {
        let mut taken = desired.iter().find(|name| names::is_reserved(name, &federation.name)).cloned();
        let earlier =
            object.status.iter().flat_map(|status| &status.secrets).filter(|name| !desired.contains(name));
        let mut own = Vec::new();
        for name in desired.iter().chain(earlier).collect::<Vec<_>>() {
            match member_objects.secret(federation, name).await? {
                Some(secret) if secret.annotations().get(names::USER) == object.metadata.name.as_ref() => {
                    own.push(secret);
                }
                Some(_) if desired.contains(name) => taken = Some(name.clone()),
                _ => {}
            }
        }
        Ok(Self { member_objects, federation, object, own, taken })
    }

    /// The credentials in them.
    pub(super) fn credentials(&self, layout: Layout) -> Credentials {
        let mut all = self.own.iter().map(|secret| layout.read(|name| secret_files::text(secret, name)));
        all.find(|found| !found.username.is_empty()).unwrap_or_default()
    }

    fn secret(&self, user: &User, name: &str, files: Files) -> Secret {
        let mut labels = names::labels(&self.federation.name);
        labels.insert(names::KIND.to_owned(), "user".to_owned());
        labels.extend(
            (user.layout == Layout::ClusterAPI).then(|| (CLUSTER_NAME.to_owned(), user.secret.clone())),
        );
        let mut metadata = objects::metadata(self.federation, name.to_owned(), labels);
        metadata.owner_references = self.object.owner_ref(&()).map(|owner| vec![owner]);
        metadata.annotations = Some(BTreeMap::from([(names::USER.to_owned(), self.object.name_any())]));
        let data = files.into_iter().map(|(name, text)| (name, ByteString(text.into()))).collect();
        Secret { metadata, data: Some(data), type_: Some("Opaque".to_owned()), ..Secret::default() }
    }

    /// Writes those that differ, and deletes those of an earlier spec.
    pub(super) async fn write(
        &self,
        user: &User,
        credentials: &Credentials,
        connection: &Connection,
    ) -> Result<Issued, Problem> {
        let secrets = user.layout.secrets(&user.secret);
        for (name, files) in secrets.iter().zip(user.layout.write(credentials, connection)) {
            let next = self.secret(user, name, files);
            let same = |old: &Secret| {
                old.name_any() == *name
                    && old.data == next.data
                    && old.owner_references() == next.owner_references()
            };
            if !self.own.iter().any(same) {
                self.member_objects.apply_secret(self.federation, &next).await?;
            }
        }
        for old in &self.own {
            if !secrets.contains(&old.name_any()) {
                self.member_objects.delete_secret(self.federation, &old.name_any()).await?;
            }
        }
        Ok(Issued {
            username: credentials.username.clone(),
            secrets,
            expires: pki::expiry(&credentials.client.cert),
        })
    }
}
