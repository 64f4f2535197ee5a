//! Commands as an operator types them, in a folder outside the checkout.

use anyhow::{Context as _, Result, ensure};
use quorate_link::clock::Clock;
use serde_json::json;
use tempfile::TempDir;

use crate::cluster::{Cluster, namespace};
use crate::mesh;

pub(crate) const INSTALL: &str = "kubectl quorate mesh install --context east --context west --context north";

/// A terminal in which `mesh install` also gets the images and sizes of these clusters.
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
            &json!({"image": usual["image"], "members": usual["members"]}).to_string(),
        )?;
        Ok(terminal)
    }

    pub(crate) fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.folder.path().join(file), text)?)
    }

    pub(crate) async fn run(&self, line: &str) -> Result<String> {
        let (line, clock) = (own(line).replace("mesh install", "mesh install -f local.yaml"), Clock::start());
        let output = self.east.shell(self.folder.path(), &line).await;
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
}

/// A text of the manual with the namespace of the case.
pub(crate) fn own(text: &str) -> String {
    ["-n etcd", "namespace: etcd"]
        .iter()
        .fold(text.to_owned(), |text, place| text.replace(place, &place.replace("etcd", namespace())))
}
