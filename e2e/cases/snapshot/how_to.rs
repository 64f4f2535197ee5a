//! Runs the commands of docs/backup/any-etcd.md for an etcd without an agent. A folder stands for the bucket.

use anyhow::{Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};
use quorate_harness::page::{self, Runner};

use super::connections::{pki, with_tls};
use crate::support::lab::{Host, Lab, case};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Reports],
    &[case!(back_up_and_restore_as_documented).gate(&[Minor::V3_6])],
);

/// Appended to `follow`: stops it once it has reported a stored file.
const UNTIL_STORED: &str = " > stored &
    for _ in $(seq 400); do [ ! -s stored ] || break; sleep 0.1; done
    kill $!; wait $! || true; test -s stored";

fn back_up_and_restore_as_documented(lab: &Lab) -> Result<usize> {
    pki(lab)?;
    lab.shell("mkdir bin backup; cp root.crt me.crt; cp root.key me.key")?;
    std::os::unix::fs::symlink(lab.program().canonicalize()?, lab.path("bin/quorate"))?;
    let (ca, cert, key) = (lab.file("ca.crt"), lab.file("me.crt"), lab.file("me.key"));
    let own = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    let source = with_tls(lab, &["--client-cert-auth", "--trusted-ca-file", &ca], &own)?;
    let file = lab.file("main.db");
    lab.ctl(&source, &[own.as_slice(), &["snapshot", "save", &file]].concat())?.done()?;
    let programs = lab.programs().display().to_string();
    for (number, line) in page::commands("backup/any-etcd.md", Runner::PlainEtcd)?.iter().enumerate() {
        let name = format!("restored-{number}");
        let command = line
            .command
            .replace("s3://backups/main", &lab.file("backup"))
            .replace("https://etcd-0:2379", &source.client())
            .replace("/usr/local/bin", &programs)
            .replace("/var/lib/etcd", &lab.file(&name));
        let local = command.split("://").skip(1).all(|rest| rest.starts_with("127.0.0.1:"));
        ensure!(local, "a URL is not replaced: {command}");
        if command.contains("snapshot export") {
            // It overwrites nothing.
            std::fs::remove_file(&file)?;
        }
        let end = if command.contains("snapshot follow") { UNTIL_STORED } else { "" };
        lab.shell(&format!("PATH=\"$PWD/bin:{programs}:$PATH\"\n{command}{end}"))?;
        if command.contains("snapshot restore") {
            let host = Host::new(&name);
            lab.start(&host, &[])?;
            lab.serves(&host)?;
            ensure!(lab.count(&host, "k")? == 20, "keys are missing after {command}");
        }
    }
    Ok(0)
}
