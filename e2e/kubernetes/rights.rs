//! What the agents and the gateways have requested during a case, by the audit logs of the API servers.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::cluster::{Cluster, SYSTEM};

/// `verb group/resource`.
pub(crate) type Rights = BTreeSet<String>;

/// The permissions of the chart that a bootstrap and a deletion do not need, each with a case that has to use it.
/// `rights::what_is_granted_is_used_and_nothing_is_missing` uses all others.
pub(crate) const USED_ELSEWHERE: &[(&str, &str)] = &[
    ("delete /pods", "backups::two_volumes_are_lost_at_once_and_all_of_it_comes_back"),
    ("create batch/jobs", "backups::two_volumes_are_lost_at_once_and_all_of_it_comes_back"),
    (
        "patch quorate.dev/etcdsnapshots/status",
        "backups::two_volumes_are_lost_at_once_and_all_of_it_comes_back",
    ),
    ("patch quorate.dev/etcdusers/status", "users::have_access_as_long_as_their_objects_exist"),
    ("delete discovery.k8s.io/endpointslices", "cilium::every_port_has_a_backend_after_each_change"),
    ("patch policy/poddisruptionbudgets", "disruptions::a_node_is_drained"),
    ("get /persistentvolumes", "accidents::a_member_whose_node_is_deleted_is_replaced"),
    ("delete /persistentvolumeclaims", "accidents::a_member_whose_node_is_deleted_is_replaced"),
    (
        "get policy/poddisruptionbudgets",
        "accidents::the_gateways_outlive_the_release_while_members_need_them",
    ),
    ("delete apps/deployments", "accidents::the_gateways_outlive_the_release_while_members_need_them"),
    ("get apps/statefulsets", "tenants::of_the_last_release_are_isolated_by_one_command"),
    ("list /limitranges", "maintenance::members_grow_in_place_and_shrink_by_a_restart"),
    ("patch /persistentvolumeclaims", "changes::a_volume_grows"),
    ("patch /pods/resize", "maintenance::members_grow_in_place_and_shrink_by_a_restart"),
];

/// The audit logs from some moment on. They stay readable when their cluster is destroyed.
pub(crate) struct Audit(Vec<BufReader<File>>);

/// The requests in them.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(crate) permitted: Rights,
    pub(crate) refused: Rights,
}

impl Audit {
    pub(crate) fn from_now(clusters: &[Cluster]) -> Result<Self> {
        let open = |cluster: &Cluster| {
            let path = cluster.folder()?.join(&cluster.name).join("logs/audit.log");
            let mut file = File::open(&path).with_context(|| path.display().to_string())?;
            file.seek(SeekFrom::End(0))?;
            Ok(BufReader::new(file))
        };
        clusters.iter().map(open).collect::<Result<_>>().map(Self)
    }

    /// Adds the requests since the last call.
    pub(crate) fn read(&mut self, requests: &mut Requests) -> Result<()> {
        let user = format!("\"username\":\"system:serviceaccount:{SYSTEM}:quorate");
        for line in self.0.iter_mut().flat_map(|log| log.split(b'\n')) {
            let line = line?;
            let line = String::from_utf8_lossy(&line);
            // The first and the last line may be incomplete.
            let event = line.contains(&user).then(|| serde_json::from_str::<Value>(&line).ok()).flatten();
            if let Some(event) = event.filter(|event| event["impersonatedUser"].is_null()) {
                requests.add(&event);
            }
        }
        Ok(())
    }
}

impl Requests {
    fn add(&mut self, event: &Value) {
        let (object, response) = (&event["objectRef"], &event["responseStatus"]);
        let Some((verb, code)) = event["verb"].as_str().zip(response["code"].as_u64()) else { return };
        // No permission helps in a namespace that is being deleted.
        if object.is_null() || response["details"]["causes"][0]["reason"] == "NamespaceTerminating" {
            return;
        }
        let word = |name: &str| object[name].as_str().unwrap_or_default();
        let below = object["subresource"].as_str().map_or_default(|below| format!("/{below}"));
        let what = format!("{}/{}{below}", word("apiGroup"), word("resource"));
        if code == 403 {
            self.refused.insert(format!("{verb} {what}"));
            return;
        }
        self.permitted.insert(format!("{verb} {what}"));
        // Server-side apply of an object that is not there needs the right to create it.
        if verb == "patch" && code == 201 {
            self.permitted.insert(format!("create {what}"));
        }
    }

    /// Fails unless they have used the permissions that the chart grants for the sake of this case.
    pub(crate) fn include_those_of(&self, case: &str) -> Result<()> {
        let own = USED_ELSEWHERE.iter().filter(|(_, user)| *user == case).map(|(right, _)| *right);
        let unused: Vec<&str> = own.filter(|right| !self.permitted.contains(*right)).collect();
        ensure!(unused.is_empty(), "the agents have not needed {unused:?} (e2e/kubernetes/rights.rs)");
        Ok(())
    }
}
