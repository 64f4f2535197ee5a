use serde_json::{Value, json};

use super::*;
use crate::cmd::mesh::cluster::text;

fn new(context: &str) -> Site {
    Site { cluster: Cluster { context: context.to_owned(), ..Cluster::default() }, ..Site::default() }
}

fn installed(values: &Value) -> Site {
    Site { installed: Some(values.clone()), ..new(text(&values["cluster"]["name"])) }
}

/// Plans with these `--set`s, and gives each site an endpoint.
fn planned(mut sites: Vec<Site>, set: &[&str]) -> Result<Vec<Site>, Failure> {
    let request = request(Settings {
        image: None,
        values: Vec::new(),
        set: set.iter().map(|text| (*text).to_owned()).collect(),
        gateway: None,
    })?;
    values::plan(&mut sites, &request)?;
    for site in &mut sites {
        site.endpoints = vec![format!("{}.test:8443", site.name())];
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
fn a_machine_needs_no_context_and_reaches_the_values_of_a_new_cluster() {
    let (mut before, vm) = (mesh(&[]), json!({"name": "vm", "endpoint": "192.0.2.7:8443", "machine": true}));
    for values in &mut before {
        values["mesh"]["peers"].as_array_mut().unwrap().push(vm.clone());
    }
    let with = |context| {
        planned(
            before.iter().map(installed).chain([new(context)]).collect(),
            &["mesh.peerCIDRs=[10.0.0.0/8]"],
        )
    };
    let after = with("south").unwrap();
    assert_eq!(after[2].values["mesh"]["peers"][2], vm);
    let outside = machines::ensure_admitted(&after, &vm).unwrap_err();
    assert_eq!(outside.remedy(), Some("add --set 'mesh.peerCIDRs=[10.0.0.0/8, 192.0.2.7/32]'"));
    assert!(with("vm").unwrap_err().causes().contains("a machine named vm"));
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

fn serving(context: &str, groups: &[&str]) -> Site {
    Site { groups: groups.iter().map(|name| json!({"name": name})).collect(), ..new(context) }
}

#[test]
fn a_platform_changes_only_new_releases_and_no_given_value() {
    const SCHEME: &str =
        "/mesh/gateway/service/annotations/service.beta.kubernetes.io~1aws-load-balancer-scheme";
    let groups = ["security.openshift.io", "elbv2.k8s.aws"];
    let state = |site: &Site| json!([site.values["assignedIds"], site.values.pointer(SCHEME)]);
    let first = planned(vec![serving("east", &groups), new("west")], &[]).unwrap();
    assert_eq!([state(&first[0]), state(&first[1])], [json!([true, "internet-facing"]), json!([null, null])]);
    let internal =
        r"mesh.gateway.service.annotations.service\.beta\.kubernetes\.io/aws-load-balancer-scheme=internal";
    let given =
        planned(vec![serving("east", &groups), new("west")], &[internal, "assignedIds=false"]).unwrap();
    assert_eq!(state(&given[0]), json!([false, "internal"]));
    let existing =
        mesh(&[]).into_iter().map(|values| Site { installed: Some(values), ..serving("any", &groups) });
    assert_eq!(state(&planned(existing.collect(), &[]).unwrap()[0]), json!([null, null]));
    let added = first.iter().map(|site| installed(&site.values)).chain([new("south")]);
    assert!(planned(added.collect(), &[]).unwrap()[2].values["assignedIds"].is_null());
}

#[test]
fn agents_get_all_addresses_of_a_cluster_and_lose_the_old_ones() {
    let mut sites: Vec<_> = mesh(&[]).iter().map(installed).collect();
    for (endpoints, expected) in [
        (vec!["a:1", "b:1"], json!({"name": "west", "endpoint": "a:1", "alternatives": ["b:1"]})),
        (vec!["b:1"], json!({"name": "west", "endpoint": "b:1"})),
    ] {
        sites[1].endpoints = endpoints.into_iter().map(str::to_owned).collect();
        values::plan(&mut sites, &Request::default()).unwrap();
        assert_eq!(sites[0].values["mesh"]["peers"][1], expected);
        sites[0].installed = Some(sites[0].values.clone());
    }
}

#[test]
fn a_cluster_is_dialled_at_its_old_address_until_it_is_upgraded() {
    let mut sites: Vec<_> = mesh(&[]).iter().map(installed).collect();
    for (endpoint, awaits_upgrade, expected) in
        [("a:1", false, "a:1"), ("b:1", true, "a:1"), ("b:1", false, "b:1")]
    {
        (sites[1].endpoints, sites[1].awaits_upgrade) = (vec![endpoint.to_owned()], awaits_upgrade);
        values::plan(&mut sites, &Request::default()).unwrap();
        assert_eq!(sites[0].values["mesh"]["peers"][1]["endpoint"], expected);
        sites[0].installed = Some(sites[0].values.clone());
    }
}

fn with_listener(site: Site, versions: &[&str], status: &Value) -> Site {
    let listener = json!({"name": "tls", "tls": {"mode": "Passthrough"}, "allowedRoutes": {"namespaces": {"from": "All"}}});
    let gateway = json!({"metadata": {"namespace": "edge", "name": "one"}, "spec": {"listeners": [listener]}, "status": {"listeners": [status]}});
    Site {
        gateways: json!([gateway]),
        route_versions: versions.iter().map(|one| (*one).to_owned()).collect(),
        ..site
    }
}

#[test]
fn only_a_listener_that_works_is_chosen() {
    for (status, chosen) in [
        (json!({"name": "tls", "supportedKinds": [{"kind": "TLSRoute"}]}), true),
        (json!({"name": "tls", "supportedKinds": []}), false),
        (json!({"name": "tls", "conditions": [{"type": "Programmed", "status": "False"}]}), false),
    ] {
        let sites = planned(vec![with_listener(new("east"), &["v1"], &status), new("west")], &[]).unwrap();
        assert_eq!(sites[0].values["mesh"]["gateway"]["parentRef"].is_object(), chosen, "{status}");
    }
}

#[test]
fn routes_take_a_new_version_and_a_dropped_one_is_named() {
    let first =
        planned(vec![with_listener(new("east"), &["v1alpha2"], &Value::Null), new("west")], &[]).unwrap();
    let later = |versions| {
        let east = Site {
            version: Some(VERSION.to_owned()),
            ..with_listener(installed(&first[0].values), versions, &Value::Null)
        };
        let east = planned(vec![east, installed(&first[1].values)], &[]).unwrap().remove(0);
        (east.values["mesh"]["gateway"]["routeVersion"].clone(), checks::unserved_routes(&east).is_some())
    };
    assert_eq!([later(&["v1", "v1alpha2"]), later(&["v1"])], [(json!("v1"), false), (json!("v1"), true)]);
}

#[test]
fn an_upgrade_waits_for_each_voter_that_was_alive_before() {
    let health = |alive: usize, voters: usize| {
        let status = crate::cmd::status::tests::fixture(|status| {
            (status.arithmetic.alive, status.arithmetic.voters) = (alive, voters);
        });
        health::Health(
            [("east".to_owned(), (quorate_core::report::SiteReport::default(), vec![status]))].into(),
        )
    };
    for (before, now, goes_on) in [
        ((3, 3), (3, 3), true),
        ((3, 3), (2, 3), false),
        ((2, 3), (2, 3), true),
        ((5, 5), (3, 3), true),
        ((3, 3), (0, 0), false),
    ] {
        assert_eq!(
            health(now.0, now.1).weakened(&health(before.0, before.1), &[]).is_none(),
            goes_on,
            "{before:?} {now:?}"
        );
    }
    assert!(health::Health::default().weakened(&health(3, 3), &[]).is_some());
}

/// Old connections may outlive the address, and end with the first restart.
#[test]
fn an_upgrade_does_not_wait_for_what_a_moved_cluster_cannot_receive() {
    use quorate_core::report::{PeerReport, SiteReport};
    let mut sites: Vec<_> = mesh(&[]).iter().map(installed).collect();
    let at_west = |age_ms: u64, alive: usize| {
        let status = crate::cmd::status::tests::fixture(|status| {
            status.arithmetic.alive = alive;
            for member in status.members.iter_mut().filter(|member| alive < 3 && member.site == "north") {
                member.state = "unknown".to_owned();
            }
        });
        let peers =
            vec![PeerReport { name: "north".to_owned(), age_ms: Some(age_ms), ..PeerReport::default() }];
        health::Health(
            [("west".to_owned(), (SiteReport { peers, ..SiteReport::default() }, vec![status]))].into(),
        )
    };
    for (endpoint, age_ms, waits) in
        [("west.test:8443", 60_000, true), ("b:1", 60_000, false), ("c:1", 0, true)]
    {
        sites[1].endpoints = vec![endpoint.to_owned()];
        values::plan(&mut sites, &Request::default()).unwrap();
        values::note_moves(&mut sites, &Request::default());
        let now = at_west(age_ms, 2);
        let found = [now.weakened(&at_west(0, 3), &sites), now.depending_on("west", &sites)];
        assert_eq!(found.map(|why| why.is_some()), [waits; 2], "{endpoint}");
        sites[0].installed = Some(sites[0].values.clone());
    }
}

#[test]
fn a_gateway_is_not_replaced_while_an_etcd_depends_on_its_cluster() {
    let without = |lost: &str| {
        let status = crate::cmd::status::tests::fixture(|status| {
            for member in status.members.iter_mut().filter(|member| member.site == lost) {
                (member.state, status.arithmetic.alive) = ("unknown".to_owned(), 2);
            }
        });
        let health = health::Health(
            [("east".to_owned(), (quorate_core::report::SiteReport::default(), vec![status]))].into(),
        );
        ["east", "west"].map(|site| (health.depending_on(site, &[]).is_some(), health.lacks_voters(site)))
    };
    assert_eq!(without("none"), [(false, false); 2]);
    assert_eq!(without("west"), [(true, false), (false, true)]);
}

/// The voter that is missed may be missed because of that gateway.
#[test]
fn a_gateway_that_admits_no_site_is_replaced_although_a_voter_is_missed() {
    use quorate_core::report::{PeerReport, SiteReport};
    let names = ["east", "west", "north"];
    let sites = planned(names.map(new).into(), &[]).unwrap();
    let waits_after = |problem: &str, answering: &[&str], refused: &[&str]| {
        let report = |from: &&str| {
            let peer = |name: &str| PeerReport {
                name: name.to_owned(),
                endpoint: format!("{name}.test:8443"),
                trusted: true,
                problem: (name == "east" && refused.contains(from)).then(|| problem.to_owned()),
                ..PeerReport::default()
            };
            let status = crate::cmd::status::tests::fixture(|status| {
                for member in status.members.iter_mut().filter(|member| member.site == "west") {
                    (member.state, status.arithmetic.alive) = ("unknown".to_owned(), 2);
                }
            });
            let peers = names.into_iter().filter(|name| name != from).map(peer).collect();
            ((*from).to_owned(), (SiteReport { peers, ..SiteReport::default() }, vec![status]))
        };
        health::Health(answering.iter().map(report).collect()).depending_on("east", &sites).is_some()
    };
    for answer in ["no TLS session with east.test:8443: invalid peer certificate: Expired", "DuplicateAgent"]
    {
        assert!(waits_after(answer, &names, &["west", "north"]), "{answer}");
    }
    let waits = |answering: &[&str], refused: &[&str]| {
        waits_after("no TLS session with east.test:8443: tls handshake eof", answering, refused)
    };
    assert!(!waits(&names, &["west", "north"]));
    assert!(!waits(&["east", "north"], &["north"]));
    assert!(waits(&names, &[]) && waits(&names, &["west"]), "north gets in");
    assert!(
        waits(&["west", "north"], &["west", "north"]),
        "the agent may be down behind a gateway that works"
    );
    assert!(waits(&["east"], &[]), "no agent says that it is refused");
}
