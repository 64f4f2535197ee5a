//! Finds the processes with a variable in their environment. Cases do that several times a second, so the environment
//! of any other process is read only once.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::DirEntryExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use super::{Kind, Process};

#[derive(Debug)]
pub(super) struct Scan {
    /// The beginning of the variable; the name of the site follows it.
    prefix: String,
    own_environment: Vec<u8>,
    /// The processes that will never have it. The inode tells them from later ones with the same id.
    others: Mutex<BTreeSet<(i32, u64)>>,
}

enum Found {
    Own(Process),
    Other,
    /// It is just starting a program, or exiting.
    Unclear,
}

impl Scan {
    pub(super) fn for_variable(prefix: String) -> Self {
        let own_environment = fs::read("/proc/self/environ").unwrap_or_default();
        Self { prefix, own_environment, others: Mutex::default() }
    }

    pub(super) fn processes(&self) -> Vec<Process> {
        let mut others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        let (known, mut own) = (std::mem::take(&mut *others), Vec::new());
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        for id in entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino()))) {
            match if known.contains(&id) { Found::Other } else { self.examine(id.0) } {
                Found::Own(process) => own.push(process),
                Found::Other => drop(others.insert(id)),
                Found::Unclear => {}
            }
        }
        own
    }

    fn examine(&self, pid: i32) -> Found {
        let read = |file| fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let environment = read("environ");
        if environment.is_empty() {
            // A thread of the kernel has no program.
            return if fs::read_link(format!("/proc/{pid}/exe")).is_err() {
                Found::Other
            } else {
                Found::Unclear
            };
        }
        let line = read("cmdline");
        // If the process exits or starts another program meanwhile, what was read is cut off or belongs to that program. A
        // child of this process has its environment until it starts its program.
        if read("environ") != environment || environment == self.own_environment {
            return Found::Unclear;
        }
        let mut variables = environment.split(|byte| *byte == 0);
        let Some(site) = variables.find_map(|variable| variable.strip_prefix(self.prefix.as_bytes())) else {
            return Found::Other;
        };
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let args: Vec<String> =
            line.split(|byte| *byte == 0).filter(|arg| !arg.is_empty()).map(text).collect();
        let Some(program) = args.first().and_then(|path| Path::new(path).file_name()?.to_str()) else {
            return Found::Unclear;
        };
        let kind = match (program, args.get(1).map(String::as_str)) {
            ("etcd", _) => Kind::Etcd,
            (_, Some("agent")) => Kind::Agent,
            (_, Some("member")) => Kind::Member,
            _ => Kind::Other,
        };
        Found::Own(Process { pid, kind, site: text(site), args })
    }
}
