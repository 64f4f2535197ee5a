use serde_json::{Value, json};

use super::cluster::text;
use super::*;

fn new(context: &str) -> Site {
    Site { cluster: Cluster { context: context.to_owned(), ..Cluster::default() }, ..Site::default() }
}

fn installed(values: &Value) -> Site {
    Site { installed: Some(values.clone()), ..new(text(&values["cluster"]["name"])) }
}

/// Plans with these `--set`s, and gives each site an endpoint.
fn planned(mut sites: Vec<Site>, set: &[&str]) -> Result<Vec<Site>, Failure> {
    let request = request(Settings {
        values: Vec::new(),
        set: set.iter().map(|text| (*text).to_owned()).collect(),
        gateway: None,
    })?;
    values::plan(&mut sites, &request)?;
    for site in &mut sites {
        site.endpoint = Some(format!("{}.test:8443", site.name()));
    }
    values::set_peers(&mut sites, &request);
    Ok(sites)
}

fn mesh(set: &[&str]) -> Vec<Value> {
    planned(vec![new("east"), new("west")], set).unwrap().into_iter().map(|site| site.values).collect()
}

#[test]
fn clusters_differ_only_in_their_own_section_and_a_repetition_changes_nothing() {
    let mut first = mesh(&[r"members.etcdImages.3\.6=etcd", "image.tag=1.10", "replicas=3"]);
    let again = planned(first.iter().map(installed).collect(), &[]).unwrap();
    assert!(again.iter().map(|site| &site.values).eq(&first));
    let shared = folder::take_shared(&mut first.iter_mut().collect::<Vec<_>>());
    assert_eq!(first, ["east", "west"].map(|name| json!({"cluster": {"name": name}})));
    assert_eq!(shared["mesh"]["peers"][1], json!({"name": "west", "endpoint": "west.test:8443"}));
    assert_eq!(
        json!([shared["members"]["etcdImages"]["3.6"], shared["image"]["tag"], shared["replicas"]]),
        json!(["etcd", "1.10", 3])
    );
    assert_eq!(mesh(&["mesh.discovery.srv=mesh.test"])[0]["mesh"]["peers"][1], json!({"name": "west"}));
}

#[test]
fn a_new_cluster_inherits_all_but_addresses() {
    let before = mesh(&["mesh.exposure.address=192.0.2.1", "logLevel=debug"]);
    let south = Site {
        nodes: json!([{"metadata": {"labels": {"topology.kubernetes.io/zone": "a"}}}, {}]),
        ..new("arn:aws:eks:eu-1:7:cluster/South")
    };
    let after = planned(before.iter().map(installed).chain([south]).collect(), &[]).unwrap();
    let south = &after[2].values;
    assert_eq!(south["cluster"], json!({"name": "south", "zones": ["a"]}));
    assert_eq!((&south["mesh"]["id"], &south["logLevel"]), (&before[0]["mesh"]["id"], &json!("debug")));
    assert_eq!(south["mesh"]["exposure"], json!({"mode": "Gateway"}));
    assert_eq!(south["mesh"]["peers"], after[0].values["mesh"]["peers"]);
}

#[test]
fn what_would_split_a_mesh_is_refused() {
    let (one, other) = (mesh(&[]), mesh(&[]));
    let both = || one.iter().map(installed).collect::<Vec<_>>();
    for (sites, set, expected) in [
        (vec![installed(&one[0]), installed(&other[1])], "a=b", "two meshes"),
        (both(), "mesh.trustDomain=other.test", "cannot be changed"),
        (both(), "cluster.name=east", "another cluster.name"),
        (both(), "mesh.gateway.parentRef.name=edge", "cut off"),
        (both(), "mesh=7", "must be a map"),
        (both(), "mesh.peers=x", "must be a list"),
        (both(), "backups.storage.size=10GB", "a size such as"),
        (both(), "mesh.exposure.address=192.0.2.1:8443", "without a port"),
        (both(), "image.tag=dev,replicas=1", "one --set for each"),
        (both(), "mesh.peerCIDRs={10.0.0.0/8}", "[a, b]"),
        (vec![installed(&one[0]), new("south")], "a=b", "cluster west of this mesh"),
        (vec![new("gke_a_prod"), new("gke_b_prod")], "a=b", "both cluster prod"),
        (vec![Site { bundle: json!({"east.json": "{}"}), ..new("east") }], "a=b", "earlier installation"),
    ] {
        let refusal = planned(sites, &[set]).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn members_change_to_a_gateway_after_the_agents_and_leave_it_before_them() {
    let before = mesh(&["mesh.exposure.mode=NodePort"]);
    let mut site =
        planned(before.iter().map(installed).collect(), &["mesh.exposure.mode=Gateway"]).unwrap().remove(0);
    let state = |values: &Value| {
        json!([
            values["mesh"]["exposure"]["mode"],
            values["mesh"]["gateway"]["enabled"],
            values["mesh"]["service"]["type"]
        ])
    };
    assert_eq!(state(&values::first_stage(&mut site).unwrap()), json!(["NodePort", true, "LoadBalancer"]));
    assert_eq!(state(&site.values), json!(["Gateway", null, null]));
    let back = planned(vec![installed(&site.values)], &["mesh.exposure.mode=NodePort"]).unwrap();
    assert_eq!(state(&back[0].values), json!(["NodePort", true, null]));
}

#[test]
fn a_missing_storage_class_is_named() {
    let problems = checks::storage(
        &json!({"members": {"storage": {"class": "fast"}}}),
        &json!([{"metadata": {"name": "fast"}}]),
    );
    assert_eq!(problems, ["there is no default storage class; set backups.storage.class to one of fast"]);
}

#[test]
fn a_choice_of_a_gateway_is_never_ignored() {
    let accepted = |choice: &str| {
        let request = Request { gateway: Some(choice.to_owned()), ..Request::default() };
        values::plan(&mut mesh(&[]).iter().map(installed).collect::<Vec<_>>(), &request).is_ok()
    };
    assert_eq!(["chart", "edge/other"].map(accepted), [true, false]);
}

#[test]
fn only_charts_that_the_command_has_written_are_replaced() {
    let (output, sites) = (tempfile::tempdir().unwrap(), planned(vec![new("east")], &[]).unwrap());
    std::fs::create_dir_all(output.path().join("charts/quorate")).unwrap();
    let refusal = folder::check(output.path(), &sites, None).unwrap_err().to_string();
    assert!(refusal.contains("would be replaced"), "{refusal}");
    folder::store(output.path(), &sites, None).unwrap();
    folder::check(output.path(), &sites, None).unwrap();
}

#[test]
fn an_interrupted_release_is_named_with_the_way_out() {
    let release = |name, status| json!({"name": name, "status": status, "revision": "3"});
    let mut site = new("east");
    site.cluster.release = "quorate".to_owned();
    site.releases = json!([
        release("quorate", "pending-upgrade"),
        release("quorate-crds", "failed"),
        release("other", "pending-install")
    ]);
    let found: Vec<_> = checks::pending(&site).collect();
    assert!(
        matches!(&found[..], [only] if only.contains("helm rollback quorate 3 --kube-context east")),
        "{found:?}"
    );
}
