//! Feeds arbitrary bytes to every parser: `make fuzz`. tests/hostile.rs covers damaged real files.

#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use quorate_snapshot::artefact::{Artefact, Name};
use quorate_snapshot::inspect::inspect;
use quorate_snapshot::manifest::Entry;

fuzz_target!(|bytes: &[u8]| {
    let Some((which, bytes)) = bytes.split_first() else { return };
    let source = || Arc::new(bytes.to_vec());
    let name = match which % 8 {
        0 => return drop(inspect(bytes)),
        1 => return drop(serde_json::from_slice::<Entry>(bytes)),
        2 => return drop(std::str::from_utf8(bytes).map(Name::parse)),
        3 => "Incr-1-2-3",
        4 => "Incr-1-2-3.gz",
        5 => "Incr-1-2-3.Z",
        6 => "Full-0-2-3.zlib",
        _ => "",
    };
    let artefact = match Name::parse(name) {
        Some(name) => Artefact::external(&name, source()),
        None => match Artefact::open("any", source()) {
            Ok(artefact) => artefact,
            Err(_) => return,
        },
    };
    let _ = artefact.rows(&mut |_, _| Ok(()));
    let _ = artefact.sidecar();
});
