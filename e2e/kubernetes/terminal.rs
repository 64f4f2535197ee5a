//! Commands as an operator types them, in a folder outside the checkout.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::page::{self, Runner};
use quorate_link::clock::Clock;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{Cluster, namespace, until};
use crate::mesh;

pub(crate) const INSTALL: &str = "kubectl quorate mesh install --context east --context west --context north";
/// How long `doctor` may find faults: some depend on the load of this machine.
const HEALTHY: Duration = Duration::from_mins(3);

/// A terminal with kubectl, its plugin and helm.
pub(crate) struct Terminal<'a> {
    pub(crate) east: &'a Cluster,
    folder: TempDir,
}

impl<'a> Terminal<'a> {
    pub(crate) async fn open(east: &'a Cluster) -> Result<Self> {
        let (terminal, usual) = (Self { east, folder: tempfile::tempdir()? }, mesh::values(east, &[]));
        east.prepare_shell(terminal.folder.path()).await?;
        terminal.write(
            "local.yaml",
            &json!({"members": usual["members"], "image": usual["image"]}).to_string(),
        )?;
        terminal.write("variables", "")?;
        Ok(terminal)
    }

    pub(crate) fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.folder.path().join(file), text)?)
    }

    /// Its working folder.
    pub(crate) fn folder(&self) -> &std::path::Path {
        self.folder.path()
    }

    /// Runs a line with the registry and the namespace of the case. A `mesh install` that names no image also gets
    /// the images and sizes of the other cases.
    pub(crate) async fn run(&self, line: &str) -> Result<String> {
        let mut line = own(line).replace("registry.example.com", "quorate.test");
        if !line.contains("--image") {
            line = line.replace("mesh install", "mesh install -f local.yaml");
        }
        let (script, clock) =
            (format!(". ./variables; set -a\n{line}\nexport -p > variables"), Clock::start());
        let output = self.east.shell(self.folder.path(), &script).await;
        eprintln!(
            "{:.0?} $ {line}\n{}",
            clock.elapsed(),
            output.as_ref().map_or_else(|error| error.root_cause().to_string(), Clone::clone)
        );
        output
    }

    pub(crate) async fn refuses(&self, line: &str, words: &str) -> Result<()> {
        let error = self.run(line).await.err().with_context(|| format!("not refused: {line}"))?;
        ensure!(error.root_cause().to_string().contains(words), "{error:#}");
        Ok(())
    }

    /// Takes the steps that a page has for Kubernetes. Fails unless their output has all these texts.
    pub(crate) async fn follow(&self, page: &str, texts: &[&str]) -> Result<()> {
        self.follow_with(page, &[], texts).await
    }

    /// The same with the values of the case in the place of examples.
    pub(crate) async fn follow_with(
        &self,
        page: &str,
        values: &[(&str, &str)],
        texts: &[&str],
    ) -> Result<()> {
        let mut output = String::new();
        for line in page::commands(page, Runner::Kubernetes)? {
            let text =
                values.iter().fold(line.command.clone(), |text, (example, own)| text.replace(example, own));
            if line.is_spec() {
                self.add_to_spec(&text).with_context(|| page.to_owned())?;
            } else {
                output += &self.step(&text).await.with_context(|| page.to_owned())?;
            }
        }
        let missing: Vec<_> = texts.iter().filter(|text| !output.contains(**text)).collect();
        ensure!(missing.is_empty(), "the steps of {page} do not print {missing:?}");
        Ok(())
    }

    pub(crate) async fn step(&self, command: &str) -> Result<String> {
        if command.contains("quorate doctor") {
            return until(command, HEALTHY, async || self.run(command).await.map(Some)).await;
        }
        let has = |words: &[&str]| words.iter().any(|word| command.contains(word));
        if has(&["quorate apply", "quorate recover", "quorate promote"]) && !has(&["--dry-run", "--yes"]) {
            // It asks for confirmation, and only on a terminal.
            self.write("asks.sh", &own(command))?;
            return self.run("echo y | script -qec 'bash asks.sh' /dev/null > asked || { cat asked >&2; false; }; cat asked").await;
        }
        self.run(command).await
    }

    fn add_to_spec(&self, yaml: &str) -> Result<()> {
        let file = std::fs::read_to_string(self.folder.path().join("main.yaml"))?;
        let mut object: Value = serde_saphyr::from_str(&file)?;
        merge(&mut object, serde_saphyr::from_str(yaml)?);
        self.write("main.yaml", &format!("{object:#}\n"))
    }
}

fn merge(into: &mut Value, lines: Value) {
    match lines {
        Value::Object(fields) if into.is_object() => {
            for (name, value) in fields {
                merge(&mut into[name], value);
            }
        }
        value => *into = value,
    }
}

/// A text of the manual with the namespace of the case.
pub(crate) fn own(text: &str) -> String {
    ["-n etcd", "namespace: etcd", " etcd/main", "/etcd.main", ".etcd:", ".etcd.svc"]
        .iter()
        .fold(text.to_owned(), |text, place| text.replace(place, &place.replace("etcd", namespace())))
}
