//! Inserts the lines of a restore into an existing FederatedEtcd; the rest of the operator's text stays unchanged.

use std::fmt::Write as _;

use quorate_api::manifest::parse_each;
use quorate_core::federation::spec::{ClusterSpec, RestoreSpec, Spec};
use quorate_core::id::{FederationKey, SiteName};
use quorate_core::report::FederationReport;

use crate::client::Client;
use crate::cmd::apply;
use crate::failure::{Exit, Failure};

/// The spec of this site with a restore in it.
pub(super) struct Change {
    pub(super) spec: Spec,
    /// It sets `spec.primary` too.
    promotes: bool,
    /// Other clusters, if all voters were at lost sites.
    clusters: Option<Vec<ClusterSpec>>,
}

/// The clusters with the voters spread over the sites that are left; none if one of these has a voter already. Every site
/// comes to the same result.
fn without_lost(spec: &Spec, lost: &[SiteName]) -> Option<Vec<ClusterSpec>> {
    let slots = Spec { restore: None, ..spec.clone() }.layout().ok()?.slots;
    let mut left: Vec<_> = spec.sites().filter(|site| !lost.contains(site)).collect();
    left.sort();
    let share = |cluster: &ClusterSpec| {
        let turns = left.iter().cycle().take(slots.len()).filter(|site| ***site == cluster.name);
        ClusterSpec { members: Some(turns.map(|_| 1).sum()), role: None, ..cluster.clone() }
    };
    (slots.iter().all(|slot| lost.contains(&slot.site)) && !left.is_empty())
        .then(|| spec.clusters.iter().map(share).collect())
}

impl Change {
    pub(super) fn of(report: &FederationReport, restore: &RestoreSpec) -> Result<Self, Failure> {
        let own = report.own.as_deref().ok_or_else(|| missing(report))?;
        let clusters = without_lost(own, restore.lost_sites.as_deref().unwrap_or_default());
        if let Some(standby) = own.standby().filter(|site| {
            clusters.is_some() && !restore.lost_sites.iter().flatten().any(|lost| lost == *site)
        }) {
            let failure = Failure::message(
                Exit::Usage,
                format!("not recovered: all voters were at lost sites, and {standby} is the standby"),
            );
            return Err(
                failure.hint(format!("run `quorate promote --to {standby}` with the same --lost-site"))
            );
        }
        let spec = Spec {
            clusters: clusters.clone().unwrap_or_else(|| own.clusters.clone()),
            restore: Some(restore.clone()),
            ..own.clone()
        };
        Self { spec, promotes: false, clusters }.checked()
    }

    /// The spec of this site with another primary, and with this restore instead of any earlier one.
    pub(super) fn promoting(
        own: &Spec,
        to: &SiteName,
        restore: Option<RestoreSpec>,
    ) -> Result<Self, Failure> {
        let spec = Spec { primary: Some(to.clone()), restore, ..own.clone() };
        Self { spec, promotes: true, clusters: None }.checked()
    }

    /// The spec of this site with the primary and the restore of the effective one.
    pub(super) fn withdrawing(own: &Spec, effective: &Spec) -> Self {
        let spec =
            Spec { primary: effective.primary.clone(), restore: effective.restore.clone(), ..own.clone() };
        Self { spec, promotes: true, clusters: None }
    }

    fn checked(self) -> Result<Self, Failure> {
        let spec = &self.spec;
        if let Some(adopt) = spec.adopt.as_ref().filter(|adopt| spec.skipped().contains(&adopt.cluster)) {
            let text = format!("not recovered: spec.adopt names the lost site {}", adopt.cluster);
            let hint = "make sure that no old member runs, remove spec.adopt at every site that is left, and run this again";
            return Err(Failure::message(Exit::Usage, text).hint(hint));
        }
        if let Err(errors) = spec.layout() {
            let causes: Vec<_> =
                errors.iter().map(|error| format!("{}: {}", error.path, error.message)).collect();
            let text =
                format!("not recovered: with this restore the spec is not valid: {}", causes.join("; "));
            return Err(Failure::message(Exit::Usage, text)
                .hint("correct that at every site that is left, and run this again"));
        }
        Ok(self)
    }

    /// The lines as the operator would write them.
    pub(super) fn lines(&self) -> String {
        let note = self
            .clusters
            .as_ref()
            .map_or("", |_| "  All voters were at lost sites, so they move to those that are left.\n");
        match self.edit().lines("    ") {
            lines if lines.is_empty() => "  spec.primary and spec.restore are removed.\n".to_owned(),
            lines => format!("{note}  spec:\n{lines}"),
        }
    }

    fn edit(&self) -> Edit<'_> {
        let primary = self.promotes.then_some(&self.spec.primary);
        Edit { restore: self.spec.restore.as_ref(), primary, clusters: self.clusters.as_deref() }
    }

    /// The whole document: the file of this site. For Kubernetes clusters it is only the spec from which the plan is
    /// made: their objects are patched.
    pub(super) fn document(&self, report: &FederationReport, clients: &[Client]) -> Result<String, Failure> {
        let status = &report.status;
        if clients.iter().any(|client| client.pod().is_some()) {
            if let Some(clusters) = &self.clusters {
                let hint = format!(
                    "give the voters to the clusters that are left, and run this again:\n  spec:\n{}",
                    clusters_line(clusters, "    ")
                );
                return Err(Failure::message(Exit::Usage, "not recovered: all voters are in lost clusters")
                    .hint(hint));
            }
            let object = serde_json::json!({
                "apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd",
                "metadata": {"name": status.name, "namespace": status.namespace}, "spec": self.spec,
            });
            return Ok(object.to_string());
        }
        let file = report.file.as_ref().ok_or_else(|| missing(report))?;
        let text = crate::text::read(file)?;
        let name = serde_json::json!({"namespace": status.namespace, "name": status.name});
        let key: FederationKey = serde_json::from_value(name).map_err(anyhow::Error::from)?;
        let changed = |document: String| self.edit().applied_to(&document);
        apply::document(&text, &key).and_then(changed).ok_or_else(|| {
            let text = format!(
                "cannot insert the restore into {}: its spec is not written with one key to a line",
                file.display()
            );
            Failure::message(Exit::Usage, text).hint(format!("add these lines yourself:\n{}", self.lines()))
        })
    }
}

pub(super) fn missing(FederationReport { status, .. }: &FederationReport) -> Failure {
    let text = format!("this site has no FederatedEtcd {}/{}", status.namespace, status.name);
    Failure::message(Exit::Usage, text).hint("apply its FederatedEtcd first, the one of the other sites")
}

/// JSON is YAML.
fn clusters_line(clusters: &[ClusterSpec], indent: &str) -> String {
    format!("{indent}clusters: {}\n", serde_json::json!(clusters))
}

fn restore_lines(restore: &RestoreSpec, indent: &str) -> String {
    let RestoreSpec { mode, confirm, lost_sites, revision, revision_epoch, earlier_users, min_revision } =
        restore;
    let mut text = format!("{indent}restore:\n{indent}  mode: {mode:?}\n{indent}  confirm: {confirm}\n");
    for (field, number) in
        [("revision", revision), ("revisionEpoch", revision_epoch), ("minRevision", min_revision)]
    {
        text.extend(number.map(|number| format!("{indent}  {field}: {number}\n")));
    }
    text.extend(earlier_users.map(|earlier| format!("{indent}  earlierUsers: {earlier}\n")));
    if let Some(lost) = lost_sites {
        let names: Vec<&str> = lost.iter().map(SiteName::as_str).collect();
        let _ = writeln!(text, "{indent}  lostSites: [{}]", names.join(", "));
    }
    text
}

/// The fields of a spec that are replaced. Without a restore an earlier one is removed.
#[derive(Clone, Copy, Default)]
pub(super) struct Edit<'a> {
    pub(super) restore: Option<&'a RestoreSpec>,
    pub(super) primary: Option<&'a Option<SiteName>>,
    pub(super) clusters: Option<&'a [ClusterSpec]>,
}

impl Edit<'_> {
    fn lines(self, indent: &str) -> String {
        let primary = self
            .primary
            .and_then(Option::as_ref)
            .map(|site| format!("{indent}primary: {}\n", serde_json::json!(site)));
        let restore = self.restore.map(|restore| restore_lines(restore, indent));
        let clusters = self.clusters.map(|clusters| clusters_line(clusters, indent));
        [primary, restore, clusters].into_iter().flatten().collect()
    }

    /// The document with these lines first in its spec, instead of those of an earlier restore. None if the new text does
    /// not parse to the old spec with this restore.
    pub(super) fn applied_to(self, document: &str) -> Option<String> {
        let Self { restore, primary, clusters } = self;
        let blanks = |line: &str| line.len() - line.trim_start().len();
        let reports = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
        let all: Vec<&str> = document.split_inclusive('\n').collect();
        let spec = all
            .iter()
            .position(|line| line.split('#').next().is_some_and(|line| line.trim_end() == "spec:"))?;
        let (head, body) = all.split_at(spec + 1);
        let indent =
            body.iter().find(|line| reports(line)).map(|line| blanks(line)).filter(|indent| *indent > 0)?;
        let line_end = if document.contains("\r\n") { "\r\n" } else { "\n" };
        let mut text = head.concat() + &self.lines(&" ".repeat(indent)).replace('\n', line_end);
        let mut old = false;
        for line in body {
            // The items of a list may be as far left as its key.
            if reports(line) && blanks(line) <= indent && !line.trim_start().starts_with("- ") {
                let has_key = |key| blanks(line) == indent && line.trim_start().starts_with(key);
                old = has_key("restore:")
                    || clusters.is_some() && has_key("clusters:")
                    || primary.is_some() && has_key("primary:");
            }
            // Comments between two keys belong to the second.
            if !old || !reports(line) && blanks(line) <= indent {
                text.push_str(line);
            }
        }
        let spec = |text: &str| Some(parse_each(text).ok()?.pop()?.ok()?.spec);
        let (mut wanted, found) = (spec(document)?, spec(&text)?);
        wanted.restore = restore.cloned();
        wanted.primary = primary.cloned().unwrap_or(wanted.primary);
        wanted.clusters = clusters.map_or(wanted.clusters, <[_]>::to_vec);
        (found == wanted).then_some(text)
    }
}
