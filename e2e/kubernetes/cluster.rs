//! One of the real clusters that `make kubernetes-up` has started, as its user sees it: through kubectl and helm.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use quorate_link::clock::Clock;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The namespace of the agents.
pub(crate) const SYSTEM: &str = "quorate-system";
/// How long an API server may take to answer a read.
const ANSWER: Duration = Duration::from_secs(30);

static NAMESPACE: OnceLock<String> = OnceLock::new();

/// Names the namespace of the case that this process runs.
pub(crate) fn set_namespace(name: String) -> Result<()> {
    NAMESPACE.set(name).ok().context("each case needs its own process: run them with make e2e-kubernetes")
}

/// The namespace of the case, which it has in every cluster.
pub(crate) fn namespace() -> &'static str {
    NAMESPACE.get().map_or("default", String::as_str)
}

/// The clusters, and the programs that speak to them.
#[derive(Debug, Clone)]
pub(crate) struct Clusters {
    kubeconfig: PathBuf,
    kubectl: PathBuf,
    helm: PathBuf,
    quorate: PathBuf,
    /// The top of the project.
    pub(crate) root: PathBuf,
}

/// One cluster.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    all: Clusters,
    /// Its name: that of its context, and of its site.
    pub(crate) name: String,
    /// Which of the clusters it is; decides its addresses.
    pub(crate) index: u8,
    /// Its nodes, each in a zone of its own.
    pub(crate) nodes: u8,
}

impl Clusters {
    /// What `e2e/stack/kubernetes.sh` has put into the environment; none if no clusters are up for a test.
    pub(crate) fn of_environment() -> Option<Self> {
        let path = |name: &str| std::env::var_os(name).map(PathBuf::from);
        let root = quorate_plain_etcd::in_checkout("");
        Some(Self {
            kubeconfig: path("QUORATE_KUBECONFIG")?,
            kubectl: path("QUORATE_KUBECTL")?,
            helm: path("QUORATE_HELM")?,
            quorate: path("QUORATE_BIN")?,
            root,
        })
    }

    /// The same programs with another kubeconfig.
    pub(crate) fn with_kubeconfig(&self, kubeconfig: PathBuf) -> Self {
        Self { kubeconfig, ..self.clone() }
    }

    /// One of them.
    pub(crate) fn cluster(&self, name: &str, index: u8, nodes: u8) -> Cluster {
        Cluster { all: self.clone(), name: name.to_owned(), index, nodes }
    }
}

impl Cluster {
    /// The address of its first node.
    pub(crate) fn node(&self) -> String {
        format!("10.99.0.{}", self.index * 10 + 1)
    }

    /// The address of the load balancer of its gateway.
    pub(crate) fn gateway(&self) -> String {
        format!("10.99.{}.200", self.index)
    }

    /// The network namespace of its first node: Services are known only in a node.
    pub(crate) fn network(&self) -> PathBuf {
        PathBuf::from(format!("/run/netns/quorate-{}-1", self.name))
    }

    /// Its zones, as its nodes are labelled.
    pub(crate) fn zones(&self) -> Vec<String> {
        "abc".chars().take(self.nodes.into()).map(|zone| format!("{}-{zone}", self.name)).collect()
    }

    /// A chart of the project, or the packed one of `make dist` that is tested.
    pub(crate) fn chart(&self, name: &str) -> String {
        match std::env::var("QUORATE_DIST") {
            Ok(folder) => format!("{folder}/{name}-{}.tgz", env!("CARGO_PKG_VERSION")),
            Err(_) => self.file("charts").join(name).display().to_string(),
        }
    }

    /// Runs kubectl; its output.
    pub(crate) async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.kubectl_with(args, "").await
    }

    /// Runs kubectl with something on its standard input.
    pub(crate) async fn kubectl_with(&self, args: &[&str], input: &str) -> Result<String> {
        let mut command = Command::new(&self.all.kubectl);
        command.arg("--kubeconfig").arg(&self.all.kubeconfig).args(["--context", &self.name]).args(args);
        run(command, input).await.with_context(|| format!("kubectl {args:?} in {}", self.name))
    }

    /// Runs helm; its output.
    pub(crate) async fn helm(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.all.helm);
        command.arg("--kubeconfig").arg(&self.all.kubeconfig).args(["--kube-context", &self.name]).args(args);
        run(command, "").await.with_context(|| format!("helm {args:?} in {}", self.name))
    }

    /// A file of the project.
    pub(crate) fn file(&self, path: &str) -> PathBuf {
        self.all.root.join(path)
    }

    /// Runs `quorate` as a plugin of kubectl; its output.
    pub(crate) async fn quorate(&self, args: &[&str]) -> Result<String> {
        self.quorate_with(args, &[]).await
    }

    /// The same with more in its environment.
    pub(crate) async fn quorate_with(&self, args: &[&str], more: &[(&str, String)]) -> Result<String> {
        let mut command = self.program();
        // It calls kubectl and helm.
        let here = [&self.all.kubectl, &self.all.helm]
            .into_iter()
            .filter_map(|program| Some(program.parent()?.to_owned()));
        let paths = std::env::var_os("PATH").unwrap_or_default();
        let paths = std::env::join_paths(here.chain(std::env::split_paths(&paths)))?;
        command.env("PATH", paths).args(args);
        command.envs(more.iter().map(|(name, value)| (name, value)));
        run(command, "").await.with_context(|| format!("quorate {args:?}"))
    }

    /// Fills a folder for [`Self::shell`]: kubectl, its plugin, helm, and a kubeconfig with this cluster as default.
    pub(crate) async fn prepare_shell(&self, folder: &Path) -> Result<()> {
        let Clusters { kubeconfig, kubectl, helm, quorate, .. } = &self.all;
        for (name, program) in [("kubectl", kubectl), ("kubectl-quorate", quorate), ("helm", helm)] {
            std::os::unix::fs::symlink(program.canonicalize()?, folder.join(name))?;
        }
        std::fs::copy(kubeconfig, folder.join("kubeconfig"))?;
        self.shell(folder, &format!("kubectl config use-context {}", self.name)).await.map(drop)
    }

    /// Runs a shell command in a prepared folder; its output.
    pub(crate) async fn shell(&self, folder: &Path, line: &str) -> Result<String> {
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c"]).arg(format!("PATH=\"$PWD:$PATH\"\n{line}"));
        command.current_dir(folder).env("KUBECONFIG", folder.join("kubeconfig"));
        run(command, "").await.with_context(|| format!("{}$ {line}", self.name))
    }

    /// The folder with the files of all clusters.
    pub(crate) fn folder(&self) -> Result<&Path> {
        self.all.kubeconfig.parent().context("no folder of the clusters")
    }

    /// The `quorate` program with access to this cluster.
    pub(crate) fn program(&self) -> Command {
        let mut command = Command::new(&self.all.quorate);
        command.env("KUBECONFIG", &self.all.kubeconfig);
        command
    }

    /// Controls the machines of the cluster and its links to the others: `stop`, `start`, `cut`, `mend`, `repair`.
    pub(crate) async fn script(&self, command: &str, args: &[&str]) -> Result<String> {
        let mut script = Command::new(self.all.root.join("e2e/kubernetes/cluster.sh"));
        script.arg(command).arg(&self.name).args(args);
        run(script, "").await.with_context(|| format!("cluster.sh {command} {}", self.name))
    }

    /// Another cluster on this machine, with one node.
    pub(crate) fn neighbour(&self, name: &str, index: u8) -> Self {
        self.all.cluster(name, index, 1)
    }

    /// Replaces it by a new one without anything of quorate.
    pub(crate) async fn recreate(&self) -> Result<()> {
        self.recreate_with("").await
    }

    /// The same as a variant of `cluster.sh`.
    pub(crate) async fn recreate_with(&self, variant: &str) -> Result<()> {
        self.script("down", &[]).await?;
        self.script("up", &[&self.index.to_string(), &self.nodes.to_string(), variant]).await.map(drop)
    }

    /// The path of a program or folder of `e2e/stack/third-party.sh`.
    pub(crate) async fn third_party(&self, name: &str) -> Result<String> {
        let mut script = Command::new(self.file("e2e/stack/third-party.sh"));
        script.arg(name);
        Ok(run(script, "").await?.trim().to_owned())
    }

    /// Installs the definitions of another project.
    pub(crate) async fn define(&self, project: &str) -> Result<()> {
        self.kubectl(&["apply", "--server-side", "-f", &self.third_party(project).await?]).await?;
        self.kubectl(&["wait", "--for=condition=Established", "crd", "--all", "--timeout=120s"])
            .await
            .map(drop)
    }

    /// The kubeconfig with this cluster alone.
    pub(crate) fn own_kubeconfig(&self) -> Result<PathBuf> {
        Ok(self.folder()?.join(&self.name).join("admin.kubeconfig"))
    }

    /// The files of a Secret; none if there is none.
    pub(crate) async fn secret(&self, namespace: &str, name: &str) -> Result<Option<Vec<(String, Vec<u8>)>>> {
        let Some(object) = self.get(namespace, "secret", name).await? else { return Ok(None) };
        let secret: Secret = serde_json::from_value(object)?;
        Ok(secret.data.map(|data| data.into_iter().map(|(name, content)| (name, content.0)).collect()))
    }

    /// Writes the files of a Secret to a folder.
    pub(crate) async fn save_secret(&self, namespace: &str, name: &str, folder: &Path) -> Result<()> {
        std::fs::create_dir_all(folder)?;
        let files = self.secret(namespace, name).await?.with_context(|| format!("no Secret {name}"))?;
        Ok(files.into_iter().try_for_each(|(file, content)| std::fs::write(folder.join(file), content))?)
    }

    /// Applies objects as JSON or YAML.
    pub(crate) async fn apply(&self, text: &str) -> Result<()> {
        self.kubectl_with(&["apply", "--server-side", "--force-conflicts", "-f", "-"], text).await.map(drop)
    }

    /// One object; none if there is none.
    pub(crate) async fn get(&self, namespace: &str, kind: &str, name: &str) -> Result<Option<Value>> {
        let found = self.api(namespace, kind).await?.get_opt(name).await;
        let found = found.with_context(|| format!("{kind} {name} in {}", self.name))?;
        Ok(found.map(serde_json::to_value).transpose()?)
    }

    /// The names of the objects with these labels. Namespaces themselves are in the namespace "".
    pub(crate) async fn names(&self, namespace: &str, kind: &str, labels: &str) -> Result<Vec<String>> {
        let found =
            self.api(namespace, kind).await?.list_metadata(&ListParams::default().labels(labels)).await;
        let found = found.with_context(|| format!("the list of each {kind} in {}", self.name))?;
        Ok(found.items.into_iter().filter_map(|object| object.metadata.name).collect())
    }

    /// Cases read all the time, and a kubectl for each read would take a processor from the clusters. The connection
    /// is new each time, because clusters are switched off.
    async fn api(&self, namespace: &str, kind: &str) -> Result<Api<DynamicObject>> {
        let (group, version, kind) = match kind {
            "pvc" => ("", "v1", "persistentvolumeclaim"),
            "statefulset" => ("apps", "v1", kind),
            "endpointslice" => ("discovery.k8s.io", "v1", kind),
            "job" => ("batch", "v1", kind),
            "lease" => ("coordination.k8s.io", "v1", kind),
            "poddisruptionbudget" => ("policy", "v1", kind),
            "federatedetcd" | "etcdsnapshot" | "etcduser" => ("quorate.dev", "v1alpha1", kind),
            _ => ("", "v1", kind),
        };
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        let options = KubeConfigOptions { context: Some(self.name.clone()), ..KubeConfigOptions::default() };
        let mut config =
            Config::from_custom_kubeconfig(Kubeconfig::read_from(&self.all.kubeconfig)?, &options).await?;
        (config.connect_timeout, config.read_timeout) = (Some(ANSWER), Some(ANSWER));
        let client = Client::try_from(config)?;
        Ok(match namespace {
            "" => Api::all_with(client, &resource),
            _ => Api::namespaced_with(client, namespace, &resource),
        })
    }

    /// Applies a Service with one node port, which Kubernetes chooses; the address at which it is reached.
    pub(crate) async fn expose(&self, name: &str, selector: &Value, port: u16) -> Result<String> {
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": namespace()},
            "spec": {"type": "NodePort", "ipFamilyPolicy": "PreferDualStack", "selector": selector, "ports": [{"port": port}]},
        });
        let apply = ["apply", "--server-side", "-f", "-", "-o", "jsonpath={.spec.ports[0].nodePort}"];
        Ok(format!("{}:{}", self.node(), self.kubectl_with(&apply, &service.to_string()).await?))
    }

    /// Diagnostics after a failure: pods, events, and the end of the agents' logs.
    pub(crate) async fn diagnostics(&self) -> String {
        let mut text = format!("-- {}\n", self.name);
        let queries: [&[&str]; 5] = [
            &["get", "pods,services,endpointslices,pvc", "-A", "-o", "wide"],
            &["get", "federatedetcds", "-n", namespace(), "-o", "yaml"],
            &["get", "events", "-n", namespace(), "--sort-by=.lastTimestamp"],
            &["logs", "-n", SYSTEM, "-l", "app.kubernetes.io/part-of=quorate", "--prefix", "--tail=60"],
            &["logs", "-n", namespace(), "-l", "app.kubernetes.io/name=etcd", "--prefix", "--tail=40"],
        ];
        for query in queries {
            match self.kubectl(query).await {
                Ok(output) => text.push_str(&output),
                Err(error) => text.push_str(&error.to_string()),
            }
        }
        text
    }
}

/// The first address of a client Service, with its port.
pub(crate) fn client_address(service: &Value) -> Result<String> {
    let ip = service["spec"]["clusterIP"].as_str().context("a Service without an address")?;
    Ok(std::net::SocketAddr::new(ip.parse()?, 2379).to_string())
}

/// Runs a program with this input; its output.
pub(crate) async fn run(mut command: Command, input: &str) -> Result<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes()).await?;
    }
    let output = tokio::time::timeout(Duration::from_mins(10), child.wait_with_output()).await??;
    if !output.status.success() {
        eprint!("{}", String::from_utf8_lossy(&output.stdout));
        bail!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Waits until a check finds a value. A check that fails counts as one that found none: clusters are stopped in tests.
pub(crate) async fn until<T>(
    what: &str,
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let clock = Clock::start();
    let mut last = None;
    loop {
        match check().await {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => {}
            Err(error) => last = Some(error),
        }
        if clock.elapsed() > timeout {
            let error = last.map_or_default(|error| format!("; the last error: {error:#}"));
            bail!("waited {timeout:?} for {what}{error}");
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// A policy with the name of the namespace, and its binding: the `requests` are denied unless the CEL `rule` holds.
pub(crate) fn admission_policy(requests: &Value, rule: &str) -> String {
    let object = |kind: &str, spec: Value| {
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": namespace()}, "spec": spec,
        })
    };
    let policy =
        json!({"matchConstraints": {"resourceRules": [requests]}, "validations": [{"expression": rule}]});
    let binding = json!({"policyName": namespace(), "validationActions": ["Deny"]});
    format!(
        "{}{}",
        object("ValidatingAdmissionPolicy", policy),
        object("ValidatingAdmissionPolicyBinding", binding)
    )
}
