//! Every kind of connection to etcd that etcd's own tools support.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};

use crate::support::lab::{Host, Lab, case, cluster};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Reports],
    &[
        case!(the_last_of_three_members).gate(&[Minor::V3_6]),
        case!(a_learner),
        case!(only_old_tls),
        case!(tls_of_the_server_alone).gate(&[Minor::V3_6]),
        case!(one_certificate_for_everything).gate(&[Minor::V3_6]),
        case!(roots_beside_leaves),
        case!(a_client_certificate_of_version_1),
        case!(an_expired_certificate),
        case!(a_password_that_is_wrong),
        case!(a_password_without_authentication),
        case!(endpoints_in_their_usual_forms).gate(&[Minor::V3_6]),
        case!(a_host_that_has_only_ipv6),
    ],
);

/// Saves a snapshot. Returns how many of the `expected` keys are missing in it.
fn saves(lab: &Lab, variables: &[(&str, &str)], more: &[&str], expected: usize) -> Result<usize> {
    let name = format!("saved-{}.db", std::fs::read_dir(lab.path(""))?.count());
    let file = lab.file(&name);
    let mut args = vec!["snapshot", "save", &file];
    args.extend(more);
    lab.quorate_with(variables, &args)?.done().with_context(|| args.join(" "))?;
    let listed = lab.run("etcdutl", &["snapshot", "status", &file, "-w", "json"])?.done()?.json()?;
    let keys = usize::try_from(listed["totalKey"].as_u64().unwrap_or(0))?;
    Ok(expected.saturating_sub(keys))
}

fn the_last_of_three_members(lab: &Lab) -> Result<usize> {
    let hosts = lab.three()?;
    let [last, rest @ ..] = &hosts;
    lab.fill(last, "k", 20)?;
    rest.iter().try_for_each(|host| lab.kill(host))?;
    let (url, data) = (last.client(), lab.file(&last.name));
    lab.until(last, || {
        let status = lab.probe(last, &["endpoint", "status", "-w", "json"]).ok();
        status.is_some_and(|printed| {
            !printed.out.contains("\"leader\":") || printed.out.contains("\"leader\":0")
        })
    })?;
    let file = lab.file("one.db");
    let printed = lab.quorate(&["snapshot", "save", &file, "--endpoint", &url])?.done()?;
    ensure!(printed.err.contains("no leader"), "it does not report what may be missing: {}", printed.err);
    std::fs::create_dir(lab.path("backup"))?;
    let place = lab.file("backup");
    lab.quorate(&["snapshot", "save", &place, "--endpoint", &url])?.done()?;
    let missing = saves(lab, &[], &["--endpoint", &url, "--data-dir", &data], 20)?;
    let alone = Host::new("alone");
    lab.restore(&place, &alone, &[])?;
    lab.start(&alone, &[])?;
    lab.serves(&alone)?;
    Ok(missing + 20 - usize::try_from(lab.count(&alone, "k")?)?)
}

fn a_learner(lab: &Lab) -> Result<usize> {
    let (one, learner) = (lab.one("one")?, Host::new("learner"));
    lab.fill(&one, "k", 20)?;
    let add = || lab.ctl(&one, &["member", "add", "learner", "--learner", "--peer-urls", &learner.peer]);
    lab.until(&one, || add().is_ok_and(|printed| printed.code == 0))?;
    let all = cluster(&[one.clone(), learner.clone()]);
    lab.start(&learner, &["--initial-cluster", &all, "--initial-cluster-state", "existing"])?;
    lab.until(&learner, || {
        let status = lab.probe(&learner, &["endpoint", "status", "-w", "fields"]).map(|printed| printed.out);
        status.is_ok_and(|text| {
            text.contains("\"IsLearner\" : true") && !text.contains("\"RaftAppliedIndex\" : 0")
        })
    })?;
    // If there are several endpoints, a member with all data is used.
    let both = format!("{},{}", learner.client(), one.client());
    let lost = saves(lab, &[], &["--endpoint", &both], 20)?;
    let file = lab.file("learner.db");
    let printed = lab.quorate(&["snapshot", "save", &file, "--endpoint", &learner.client()])?.done()?;
    ensure!(printed.err.contains("learner"), "it does not report the learner: {}", printed.err);
    Ok(lost)
}

/// Creates a CA, and certificates of it for this host, as server and as client.
pub(crate) fn pki(lab: &Lab) -> Result<()> {
    lab.shell(
        "new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
         openssl req -x509 $new -days 30 -subj /CN=ca -keyout ca.key -out ca.crt
         printf 'subjectAltName=IP:127.0.0.1,IP:::1,DNS:localhost\\nextendedKeyUsage=serverAuth,clientAuth\\n' > ext
         for n in server root; do
           openssl req -new $new -subj /CN=$n -keyout $n.key -out $n.csr
           openssl x509 -req -in $n.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -out $n.crt -extfile ext
         done",
    )
}

/// A member with TLS for clients, and with 20 keys. `own` contains the flags for etcdctl.
pub(crate) fn with_tls(lab: &Lab, flags: &[&str], own: &[&str]) -> Result<Host> {
    let host = Host::with_tls("tls");
    let (cert, key) = (lab.file("server.crt"), lab.file("server.key"));
    let mut all = vec!["--cert-file", &cert, "--key-file", &key];
    all.extend(flags);
    lab.start(&host, &all)?;
    let put = |number: usize| {
        let key = format!("k{number}");
        let mut args = own.to_vec();
        args.extend(["put", &key, "value"]);
        lab.probe(&host, &args).is_ok_and(|printed| printed.code == 0)
    };
    for number in 0..20 {
        lab.until(&host, || put(number))?;
    }
    Ok(host)
}

fn only_old_tls(lab: &Lab) -> Result<usize> {
    pki(lab)?;
    let (ca, cert, key) = (lab.file("ca.crt"), lab.file("root.crt"), lab.file("root.key"));
    let own = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    let flags = ["--client-cert-auth", "--trusted-ca-file", &ca, "--tls-max-version", "TLS1.2"];
    let host = with_tls(lab, &flags, &own)?;
    saves(lab, &[], &[own.as_slice(), &["--endpoint", &host.client()]].concat(), 20)
}

/// Enables authentication. The password of root is `pw:d`.
fn authenticated(lab: &Lab, host: &Host, own: &[&str]) -> Result<()> {
    for words in [["user", "add", "root:pw:d"].as_slice(), &["auth", "enable"]] {
        lab.ctl(host, &[own, words].concat())?.done()?;
    }
    Ok(())
}

fn tls_of_the_server_alone(lab: &Lab) -> Result<usize> {
    pki(lab)?;
    let ca = lab.file("ca.crt");
    let host = with_tls(lab, &[], &["--cacert", &ca])?;
    authenticated(lab, &host, &["--cacert", &ca])?;
    let (url, place) = (host.client(), lab.file("backup"));
    let there = ["--endpoint", &url, "--cacert", &ca];
    let mut lost = saves(lab, &[], &[there.as_slice(), &["--user", "root:pw:d"]].concat(), 20)?;
    lost += saves(lab, &[], &[there.as_slice(), &["--user", "root", "--password", "pw:d"]].concat(), 20)?;
    let variables = [
        ("ETCDCTL_ENDPOINTS", url.as_str()),
        ("ETCDCTL_CACERT", ca.as_str()),
        ("ETCDCTL_USER", "root"),
        ("ETCDCTL_PASSWORD", "pw:d"),
    ];
    lost += saves(lab, &variables, &[], 20)?;
    std::fs::create_dir(lab.path("backup"))?;
    lab.quorate_with(&variables, &["snapshot", "save", &place])?.done()?;
    let printed = lab.quorate(&[["snapshot", "save", "x.db"].as_slice(), &there].concat())?;
    printed.refused(2, &["--user"])?;
    Ok(lost)
}

fn one_certificate_for_everything(lab: &Lab) -> Result<usize> {
    lab.shell(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=etcd -keyout server.key \
         -out server.crt -addext subjectAltName=IP:127.0.0.1",
    )?;
    let (cert, key) = (lab.file("server.crt"), lab.file("server.key"));
    let own = ["--cacert", &cert, "--cert", &cert, "--key", &key];
    let host = with_tls(lab, &["--client-cert-auth", "--trusted-ca-file", &cert], &own)?;
    saves(lab, &[], &[own.as_slice(), &["--endpoint", &host.client()]].concat(), 20)
}

fn roots_beside_leaves(lab: &Lab) -> Result<usize> {
    pki(lab)?;
    lab.shell("{ echo 'what our tools wrote'; cat root.crt ca.crt server.crt | sed 's/$/\\r/'; } > all.crt")?;
    let (ca, all) = (lab.file("ca.crt"), lab.file("all.crt"));
    let host = with_tls(lab, &[], &["--cacert", &ca])?;
    saves(lab, &[], &["--endpoint", &host.client(), "--cacert", &all], 20)
}

fn a_client_certificate_of_version_1(lab: &Lab) -> Result<usize> {
    pki(lab)?;
    lab.shell(
        "openssl x509 -req -in root.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -out old.crt",
    )?;
    let (ca, cert, key) = (lab.file("ca.crt"), lab.file("old.crt"), lab.file("root.key"));
    let own = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    let host = with_tls(lab, &["--client-cert-auth", "--trusted-ca-file", &ca], &own)?;
    saves(lab, &[], &[own.as_slice(), &["--endpoint", &host.client()]].concat(), 20)
}

fn an_expired_certificate(lab: &Lab) -> Result<usize> {
    pki(lab)?;
    lab.shell(
        "openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days -1 -out server.crt -extfile ext \
         2>/dev/null || openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -not_before \
         20200101000000Z -not_after 20200201000000Z -out server.crt -extfile ext",
    )?;
    let ca = lab.file("ca.crt");
    let host = with_tls(lab, &[], &["--cacert", &ca, "--insecure-skip-tls-verify"])?;
    let url = host.client();
    let printed = lab.quorate(&["snapshot", "save", "x.db", "--endpoint", &url, "--cacert", &ca])?;
    printed.refused(2, &["xpired", "--cacert"])?;
    saves(lab, &[], &["--endpoint", &url, "--insecure-skip-tls-verify"], 20)
}

fn a_password_that_is_wrong(lab: &Lab) -> Result<usize> {
    let host = lab.one("one")?;
    lab.fill(&host, "k", 20)?;
    authenticated(lab, &host, &[])?;
    let url = host.client();
    let printed = lab.quorate(&["snapshot", "save", "x.db", "--endpoint", &url, "--user", "root:wrong"])?;
    printed.refused(2, &["authentication failed"])?;
    let printed = lab.quorate(&["snapshot", "save", "x.db", "--endpoint", &url, "--user", "root"])?;
    printed.refused(2, &["no password", "ETCDCTL_PASSWORD"])?;
    saves(lab, &[], &["--endpoint", &url, "--user", "root:pw:d"], 20)
}

fn a_password_without_authentication(lab: &Lab) -> Result<usize> {
    let host = lab.one("one")?;
    lab.fill(&host, "k", 20)?;
    saves(lab, &[("ETCDCTL_USER", "root:old")], &["--endpoint", &host.client()], 20)
}

fn endpoints_in_their_usual_forms(lab: &Lab) -> Result<usize> {
    let (host, gone) = (lab.one("one")?, Host::new("gone"));
    lab.fill(&host, "k", 20)?;
    let (url, other) = (host.client(), gone.client());
    let mut lost = 0;
    for text in [
        host.address.clone(),
        format!("{url},"),
        format!("{url}/"),
        format!("{url},{other}"),
        format!("{other}, {url}"),
        format!("HTTP://LocalHost:{}", host.address.rsplit(':').next().unwrap_or_default()),
    ] {
        lost += saves(lab, &[("ETCDCTL_ENDPOINTS", text.as_str())], &[], 20).with_context(|| text.clone())?;
    }
    lost += saves(lab, &[("ETCDCTL_ENDPOINTS", other.as_str())], &["--endpoint", &url], 20)?;
    let printed = lab.quorate(&["snapshot", "save", "x.db", "--endpoint", &other])?;
    printed.refused(4, &[&other])?;
    lab.quorate(&["snapshot", "save", "x.db", "--endpoint", "etcd.sock:x"])?.refused(2, &["--endpoint"])?;
    Ok(lost)
}

fn a_host_that_has_only_ipv6(lab: &Lab) -> Result<usize> {
    let mut host = Host::new("six");
    host.address = host.address.replace("127.0.0.1", "[::1]");
    host.peer = host.peer.replace("127.0.0.1", "[::1]");
    lab.start(&host, &[])?;
    lab.serves(&host)?;
    lab.fill(&host, "k", 20)?;
    let mut lost = saves(lab, &[], &["--endpoint", &host.client()], 20)?;
    lost += saves(lab, &[], &["--endpoint", &host.address], 20)?;
    let file = lab.saved(&host, "s.db")?;
    lab.kill(&host)?;
    std::fs::remove_dir_all(lab.path(&host.name))?;
    let made = lab.restore(&file, &host, &[])?;
    ensure!(made["peerURLs"][0] == host.peer.as_str(), "{made}");
    lab.start(&host, &[])?;
    lab.serves(&host)?;
    Ok(lost + 20 - usize::try_from(lab.count(&host, "k")?)?)
}
