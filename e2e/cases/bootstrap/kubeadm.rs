//! An adoption looks after the clients (rule I30). The old etcd has the certificates and flags that kubeadm gives it.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::external::{NAME, file};
use quorate_harness::process::{Kind, log_file};
use quorate_harness::programs::{built, etcd};
use quorate_harness::sites::{Sites, THREE, UP, beside_external};
use serde_json::Value;

use crate::support::operator::eventually;
use crate::support::tenants::quorate;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("its_api_server_follows_the_printed_steps", api_server).on(&[Minor::V3_6]),
        Case::new("keys_of_the_v2_api_have_to_be_given_up", v2_keys).on(&[Minor::V3_5]),
    ],
);

/// One CA, RSA keys in the format of PKCS #1, and a client certificate that is good for nothing else.
const CERTIFICATES: &str = r"
for name in ca server peer client accounts; do openssl genrsa -traditional -out $name.key 2048; done
openssl req -x509 -key ca.key -subj /CN=etcd-ca -addext keyUsage=critical,digitalSignature,keyCertSign -out ca.crt
sign() {
  openssl req -new -key $1.key -subj /CN=$2 -addext keyUsage=critical,digitalSignature,keyEncipherment \
    -addext extendedKeyUsage=$3 ${4:+-addext subjectAltName=$4} |
    openssl x509 -req -copy_extensions copy -CA ca.crt -CAkey ca.key -out $1.crt
}
for name in server peer; do sign $name cp-1 serverAuth,clientAuth DNS:cp-1,IP:127.0.0.1,IP:$ADDRESS; done
sign client kube-apiserver-etcd-client clientAuth
echo secret,admin,1,system:masters >tokens.csv
";

const ETCD: &str = "--name=cp-1 --data-dir=cp-1 --initial-cluster=cp-1=https://$ADDRESS:2380 \
    --listen-client-urls=https://127.0.0.1:2379,https://$ADDRESS:2379 --advertise-client-urls=https://$ADDRESS:2379 \
    --listen-peer-urls=https://$ADDRESS:2380 --initial-advertise-peer-urls=https://$ADDRESS:2380 \
    --listen-metrics-urls=http://127.0.0.1:2381 --snapshot-count=10000 \
    --client-cert-auth=true --trusted-ca-file=ca.crt --cert-file=server.crt --key-file=server.key \
    --peer-client-cert-auth=true --peer-trusted-ca-file=ca.crt --peer-cert-file=peer.crt --peer-key-file=peer.key";

const API_SERVER: &str = "--advertise-address=$ADDRESS --cert-dir=serving --token-auth-file=tokens.csv \
    --service-cluster-ip-range=10.96.0.0/16 --service-account-issuer=https://kubernetes.default.svc \
    --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key";

const OLD_FLAGS: &str = "--etcd-servers=https://127.0.0.1:2379 --etcd-cafile=ca.crt --etcd-certfile=client.crt --etcd-keyfile=client.key";

const CURL: &str = "curl --silent --show-error --fail --max-time 10";

/// The machine of the control plane. Its files are in the folder of the case.
struct Machine<'a> {
    sites: &'a Sites,
    address: String,
}

impl<'a> Machine<'a> {
    /// Starts the agents, and the old etcd with these further flags.
    async fn start(sites: &'a Sites, flags: &str) -> Result<Self> {
        let machine = Self { sites, address: sites.net()?.address(NAME)?.to_string() };
        machine.run(CERTIFICATES).await?;
        machine.spawn(&etcd(sites.minor)?.join("etcd"), &format!("{ETCD} {flags}"))?;
        sites.start_all().await?;
        eventually(async || machine.run(&format!("{CURL} http://127.0.0.1:2381/health")).await).await?;
        Ok(machine)
    }

    fn shell(&self, line: &str) -> Result<std::process::Command> {
        let (mesh, network) = (&self.sites.mesh, self.sites.net()?.path(NAME)?);
        let mut shell = mesh.spawn_other(NAME, self.sites.site("east")?, Some(&network), Path::new("sh"));
        shell.args(["-ec", line]).env("ADDRESS", &self.address).current_dir(self.sites.folder());
        Ok(shell)
    }

    async fn run(&self, line: &str) -> Result<String> {
        let output = tokio::process::Command::from(self.shell(line)?).output().await?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn spawn(&self, program: &Path, flags: &str) -> Result<()> {
        let log = log_file(
            &self.sites.folder().join(program.file_name().context("no name")?).with_extension("log"),
        )?;
        self.shell(&format!("exec {} {flags}", program.display()))?
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(())
    }

    /// Runs `quorate adopt`, which has to end with this code.
    async fn adopt(&self, flags: &str, code: i32) -> Result<Value> {
        let mut adopt = self.sites.mesh.command(self.sites.site("east")?);
        let line = format!(
            "adopt demo/main --endpoints https://{}:2379 --cacert ca.crt --cert client.crt --key client.key \
             --peer-ca ca.crt --peer-ca-key ca.key -o json {flags} --config",
            self.address
        );
        adopt
            .args(line.split_whitespace())
            .arg(self.sites.site("east")?.config())
            .current_dir(self.sites.folder());
        let output = tokio::process::Command::from(adopt).output().await?;
        let report = quorate_harness::external::report(&output)?;
        ensure!(output.status.code() == Some(code), "{}: {report:#}", output.status);
        Ok(report)
    }

    /// A request for the `ConfigMaps` of the API server.
    async fn config_maps(&self, flags: &str) -> Result<Value> {
        let url = "https://127.0.0.1:6443/api/v1/namespaces/default/configmaps";
        let answer = self.run(&format!("{CURL} --insecure --oauth2-bearer secret {flags} {url}")).await?;
        Ok(serde_json::from_str(&answer)?)
    }

    /// Creates an object with a single attempt. Returns its uid.
    async fn create(&self) -> Result<Value> {
        let object = self.config_maps(r#"--json '{"metadata": {"generateName": "item-"}}'"#).await?;
        Ok(object["metadata"]["uid"].clone())
    }

    /// Starts the API server, in the place of an earlier one.
    async fn serve(&self, program: &Path, flags: &str) -> Result<()> {
        self.sites.mesh.run.kill(NAME, Kind::Other);
        self.sites.mesh.run.gone(NAME, &[Kind::Other], UP).await?;
        self.spawn(program, &format!("{API_SERVER} {flags}"))?;
        eventually(async || self.create().await).await.map(drop)
    }

    /// Creates objects until all sites report something.
    async fn write_until(&self, uids: &mut Vec<Value>, good: impl Fn(&Status) -> bool) -> Result<()> {
        let is_reached = std::cell::Cell::new(false);
        let reached = async {
            self.sites
                .until("the next step", |now| now.len() == THREE.len() && now.values().all(&good))
                .await?;
            is_reached.set(true);
            Ok(())
        };
        let writes = async {
            while !is_reached.get() {
                // A change of the leader drops the requests in flight.
                uids.extend(self.create().await.ok());
            }
            anyhow::Ok(())
        };
        tokio::try_join!(reached, writes)?;
        uids.push(self.create().await?);
        Ok(())
    }
}

fn check<'a>(report: &'a Value, what: &str) -> Result<&'a Value> {
    let mut checks = report["checks"].as_array().into_iter().flatten();
    checks.find(|check| check["what"] == what).with_context(|| format!("no check {what}: {report:#}"))
}

fn api_server(minor: Minor) -> Result<Outcome> {
    let program: PathBuf = built("kubernetes")?.join("kube-apiserver");
    beside_external(minor, |sites| async move {
        let machine = Machine::start(&sites, "--feature-gates=InitialCorruptCheck=true").await?;
        machine.serve(&program, OLD_FLAGS).await?;
        let mut uids = vec![machine.create().await?];
        let report = machine.adopt("--yes", 0).await?;
        let found = check(&report, "clients")?["found"].as_str().unwrap_or_default();
        ensure!(!found.starts_with("0 "), "the watches of the API server are not seen: {found}");
        let manifest = report["manifest"].as_str().context("no manifest")?;
        let apply = |text: &str| sites.mesh.sites.iter().try_for_each(|site| site.apply(&file(), text));
        apply(manifest)?;
        let waits =
            |status: &Status| status.reason.as_ref().is_some_and(|why| why.code.name() == "AdoptMemberRuns");
        machine.write_until(&mut uids, waits).await?;

        let steps =
            check(&report, "kube-apiserver")?["remedy"].as_str().context("no steps")?.replace("DIR", "new");
        let issue = steps.split('`').find_map(|part| part.strip_prefix("quorate ")).context("no command")?;
        quorate(&sites, "east", issue, 0).await?;
        let urls = std::fs::read_to_string(sites.folder().join("new/endpoints"))?;
        ensure!(!urls.contains(&machine.address), "these credentials do not work at the old member: {urls}");
        let flags: Vec<_> = steps.split([' ', ',']).filter(|word| word.starts_with("--etcd-")).collect();
        machine.serve(&program, &flags.join(" ").replace("URLS", urls.trim())).await?;

        apply(&manifest.replace("mode: ReplaceStopped", "mode: Replace"))?;
        machine.write_until(&mut uids, |status| status.members.iter().all(|m| m.zone != "external")).await?;
        sites.mesh.run.gone(NAME, &[Kind::Etcd], UP).await?;
        // A new API server has nothing in its caches.
        machine.serve(&program, &flags.join(" ").replace("URLS", urls.trim())).await?;
        let listed = machine.config_maps("").await?;
        let kept: Vec<_> =
            listed["items"].as_array().into_iter().flatten().map(|item| &item["metadata"]["uid"]).collect();
        let lost = uids.iter().filter(|uid| !kept.contains(uid)).count();
        eprintln!("{} objects, {lost} lost", uids.len());
        ensure!(lost == 0, "{lost} of {} objects are lost", uids.len());
        sites.mesh.run.kill(NAME, Kind::Other);
        sites.settled(&THREE).await.map(|_| Outcome::default())
    })
}

fn v2_keys(minor: Minor) -> Result<Outcome> {
    beside_external(minor, |sites| async move {
        let machine = Machine::start(&sites, "--enable-v2=true").await?;
        ensure!(
            check(&machine.adopt("", 0).await?, "v2 API")?["verdict"] == "ok",
            "an unused API is reported"
        );
        let tls = "--cacert ca.crt --cert client.crt --key client.key";
        machine
            .run(&format!("{CURL} {tls} -X PUT -d value=1 https://127.0.0.1:2379/v2/keys/service/leader"))
            .await?;
        let refused = machine.adopt("--yes", 3).await?;
        let (found, written) = (check(&refused, "v2 API")?, &refused["written"]);
        ensure!(found.to_string().contains("/service") && *written == serde_json::json!([]), "{refused:#}");
        let flag =
            found["remedy"].as_str().and_then(|remedy| remedy.rsplit(' ').next()).context("no remedy")?;
        machine.adopt(flag, 0).await.map(|_| Outcome::default())
    })
}
