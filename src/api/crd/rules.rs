//! The CEL rules of the CRD. Their messages match those of `core/federation/layout.rs`.

use schemars::Schema;
use serde_json::{Value, json};

/// A rule whose message contains a value. It must not be a number: the API server cannot estimate the length of
/// `string(number)`, assumes the worst case, and rejects the whole definition as too expensive.
fn rule(rule: &str, message_expression: &str) -> Value {
    // An API server shows `message` if the expression fails; without it the user would see only the rule itself.
    json!({"rule": rule, "messageExpression": message_expression, "message": "is not valid; see `quorate validate`"})
}

/// Adds rules to a field of a section that `core` declares.
fn attach(section: &mut Schema, field: &str, rules: Value) {
    if let Some(field) = section.get_mut("properties").and_then(|fields| fields.get_mut(field)) {
        field["x-kubernetes-validations"] = rules;
    }
}

const LABEL: &str = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";

/// A name that is a DNS label.
pub(super) fn label() -> Value {
    json!([rule(
        &format!("self.matches('{LABEL}')"),
        "'\"' + self + '\" is not a DNS label (lower case letters, digits, inner hyphens, at most 63)'",
    )])
}

/// The zones of a cluster.
pub(super) fn zones() -> Value {
    json!([
        {"rule": "size(self) > 0", "message": "must not be empty; leave it out for one zone"},
        {
            "rule": format!("self.all(z, z.matches('{LABEL}') && size(z) <= 63)"),
            "message": "a zone is not a DNS label (lower case letters, digits, inner hyphens, at most 63)",
        },
    ])
}

/// What a tiebreaker and a standby cannot have.
pub(super) fn role() -> Value {
    json!([
        rule(
            "!has(self.role) || self.role != 'Standby' || !has(self.members) || self.members == 0",
            "'the standby ' + self.name + ' has no voter until it is promoted; leave members out'",
        ),
        rule(
            "!has(self.role) || self.role != 'Tiebreaker' || !has(self.members) || self.members == 1",
            "'the tiebreaker ' + self.name + ' has exactly one voter (rule I23); leave members out'",
        ),
        rule(
            "!has(self.role) || self.role != 'Tiebreaker' || !has(self.preferred) || !self.preferred",
            "'the tiebreaker ' + self.name + ' cannot be preferred (rule I23); prefer another cluster'",
        ),
    ])
}

/// Ids of members.
pub(super) fn member_ids() -> Value {
    json!([{
        "rule": "self.all(id, id.matches('^[0-9a-fA-F]{1,16}$'))",
        "message": "an entry is not a hexadecimal id of at most 16 digits",
    }])
}

/// The id of an external etcd cluster.
pub(super) fn cluster_id() -> Value {
    json!([rule(
        "self.matches('^[0-9a-fA-F]{1,16}$')",
        "'\"' + self + '\" is not a hexadecimal id of at most 16 digits'",
    )])
}

/// The federation and epoch of a restore.
pub(super) fn confirmed() -> Value {
    json!([rule(
        "self.matches('^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/[0-9]{1,19}$')",
        "'\"' + self + '\" is not <uid>/<epoch> as `quorate plan` prints it'",
    )])
}

/// The store of backups, and the Secret with its credentials.
pub(super) fn of_backup(section: &mut Schema) {
    let store = rule(
        "self.matches('^(s3|gs|az)://') || self.startsWith('file:///')",
        "'\"' + self + '\" must begin with s3://, gs://, az:// or file:///'",
    );
    let secret =
        rule("self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')", "'\"' + self + '\" is no name of a Secret'");
    attach(section, "store", json!([store]));
    attach(section, "previousStore", json!([store]));
    attach(section, "credentials", json!([secret]));
    attach(section, "previousCredentials", json!([secret]));
}

/// The backup with which a federation starts.
pub(super) fn source() -> Value {
    json!([
        {"rule": "has(self.store) != has(self.federation)", "message": "name either a store or a federation"},
        {"rule": "!has(self.at) || !has(self.revision)", "message": "name either a time or a revision"},
    ])
}

/// Intervals between backups, and their maximum age.
pub(super) fn intervals() -> Value {
    let age = "(has(self.maxAgeSeconds) ? self.maxAgeSeconds : 900)";
    let changes = "(has(self.changesIntervalSeconds) ? self.changesIntervalSeconds : 60)";
    json!([{
        "rule": format!("{age} >= 2 * {changes}"),
        "message": "maxAgeSeconds must be at least 2 x changesIntervalSeconds",
    }, {
        "rule": "(!has(self.credentials) || has(self.store)) && (!has(self.previousCredentials) || has(self.previousStore))",
        "message": "credentials are for a store; name it too",
    }, {
        "rule": "!has(self.store) || !has(self.localCopies) || self.localCopies != 'None'",
        "message": "a store is supplied from a local copy; use localCopies: Newest",
    }, {
        "rule": "!has(self.previousStore) || (has(self.store) && self.store != self.previousStore)",
        "message": "previousStore is copied to store, which must be another one",
    }])
}

/// Client URLs of an external etcd.
pub(super) fn endpoints() -> Value {
    let form = "matches('^https://.+:[0-9]{1,5}$')";
    json!([
        {"rule": "size(self) > 0", "message": "must name a client URL of each external member"},
        rule(
            &format!("self.all(e, e.{form})"),
            &format!("'\"' + self.filter(e, !e.{form})[0] + '\" must have the form https://host:port'"),
        ),
    ])
}

/// The root certificates of an external etcd's peers.
pub(super) fn peer_ca() -> Value {
    json!([
        {
            "rule": "!self.contains('PRIVATE KEY')",
            "message": "holds a private key; it must hold certificates only",
        },
        {
            "rule": "self.contains('-----BEGIN CERTIFICATE-----')",
            "message": "must contain the root certificate of the external peers as PEM",
        },
    ])
}

/// etcd's version.
pub(super) fn version() -> Value {
    json!([rule(
        "self.matches('^v?3[.][567]([.][0-9]+)?$')",
        "'\"' + self + '\" must be a minor or an exact version of 3.5, 3.6, 3.7'",
    )])
}

/// Heartbeat and election timeout.
pub(super) fn timers() -> Value {
    let heartbeat = "(has(self.heartbeatMs) ? self.heartbeatMs : 100)";
    let election = "(has(self.electionMs) ? self.electionMs : 1000)";
    json!([{
        "rule": format!("{heartbeat} > 0 && {election} >= 5 * {heartbeat} && {election} <= 50000"),
        "message": "electionMs must be at least 5 x the heartbeat of the same etcd and at most 50000",
    }])
}

/// The quota, and additional flags of etcd.
pub(super) fn of_etcd(section: &mut Schema) {
    let names: Vec<String> =
        quorate_core::federation::flags::names().map(|name| format!("'{name}'")).collect();
    let rules = json!([{
        "rule": format!("self.all(flag, flag in [{}])", names.join(", ")),
        "message": "holds a flag that quorate sets itself, or that not every version of etcd has",
    }]);
    attach(section, "flags", rules);
    if let Some(quota) = section.pointer_mut("/properties/quotaBytes") {
        *quota = json!({
            "description": quota["description"], "nullable": true, "x-kubernetes-int-or-string": true,
            "minimum": 0, "pattern": crate::schema::BYTES,
        });
    }
}

/// The override.
pub(super) fn exception() -> Value {
    json!([
        rule("self.rule in ['I3', 'I13', 'I17', 'I25']", "self.rule + ' cannot be overridden, only I3, I13, I17 and I25'"),
        {"rule": "size(self.operation) > 0 && size(self.by) > 0", "message": "operation and by must be given"},
    ])
}

/// Rules that need the name of the object. It becomes part of host names, and no agent could serve one with a dot. The
/// pods of a StatefulSet have a label with the name of the set and eleven more characters, at most 63 in total
/// (kubernetes#64023); a set is called `<name>-<cluster>-<ordinal>`.
pub(super) fn object() -> Value {
    json!([
        {
            "rule": "!self.metadata.name.contains('.')",
            "message": "the name of the object must not contain a dot: the host names of its members begin with it",
        },
        {
            "rule": "self.spec.clusters.all(c, size(self.metadata.name) + size(c.name) <= 49)",
            "message": "the name of the object and that of a cluster have more than 49 letters together: too long for the names of members",
        },
    ])
}

/// Rules for the spec as a whole: the number of voters, and references between its fields.
pub(super) fn spec() -> Value {
    let given =
        "self.clusters.map(c, has(c.members) ? c.members : has(c.role) && c.role != 'Standby' ? 1 : 0).sum()";
    let open = "self.clusters.exists(c, !has(c.members) && !has(c.role))";
    let most = "(size(self.clusters) >= 5 ? 5 : 3)";
    let total = format!(
        "(has(self.members) ? self.members : {open} ? ({given} > {most} ? {given} : {most}) : {given})"
    );
    let single = "has(self.allowSingleVoter) && self.allowSingleVoter";
    let skipped = "self.bootstrap.skipClusters";
    json!([
        {"rule": "size(self.clusters) > 0", "message": "must name at least one cluster", "fieldPath": ".clusters"},
        {"rule": format!("{total} > 0"), "message": "must have at least one voter"},
        {
            "rule": format!("{total} % 2 == 1 || {total} == 0"),
            "message": "an even number of voters survives no more losses than one voter less, and stops sooner; use an odd number",
        },
        {
            "rule": format!("{total} <= 7 || {total} % 2 == 0"),
            "message": "the number is more than the 7 voters that etcd serves well",
        },
        {
            "rule": format!("{total} != 1 || ({single})"),
            "message": "one voter survives nothing; set spec.allowSingleVoter: true if that is wanted",
        },
        {
            "rule": format!("!({given} > {total} || (!{open} && {given} != {total}))"),
            "message": "the clusters' members add up to another number than the voters that spec.members asks for",
        },
        {
            "rule": format!("{total} == 0 || {total} >= 2 * size(self.clusters.filter(c, has(c.role) && c.role != 'Standby'))"),
            "message": "the tiebreakers alone are a majority, so the etcd could have a quorum and serve no application (rule I23); give more voters to clusters without a role",
        },
        {
            "rule": "size(self.clusters.filter(c, has(c.role) && c.role == 'Standby')) <= 1",
            "message": "only one cluster can be the standby",
        },
        {
            "rule": "!has(self.survive) || self.survive != 'Cluster' || size(self.clusters) > 2",
            "message": "fewer than three clusters cannot survive the loss of either: a majority of the voters sits in one of them; \
                        add a third cluster with one voter",
        },
        rule(
            &format!(
                "!has(self.bootstrap) || !has({skipped}) || \
                 {skipped}.all(s, self.clusters.exists(c, c.name == s))"
            ),
            &format!(
                "{skipped}.filter(s, !self.clusters.exists(c, c.name == s))[0] + ' is not one of spec.clusters'"
            ),
        ),
        rule(
            "!has(self.adopt) || self.clusters.exists(c, c.name == self.adopt.cluster)",
            "self.adopt.cluster + ' is not one of spec.clusters'",
        ),
        rule(
            &format!(
                "!has(self.adopt) || !has(self.bootstrap) || !has({skipped}) || \
                 !{skipped}.exists(s, s == self.adopt.cluster)"
            ),
            "self.adopt.cluster + ' manages the external members; it cannot be skipped'",
        ),
    ])
}
