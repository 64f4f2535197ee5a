//! Fuzz target for everything that agents read from other agents, from members and from users: `make fuzz`.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_api::document::{decode, format};
use quorate_api::{config, manifest};
use quorate_core::adopt::CertificateRequest;
use quorate_core::ballot::Ballot;
use quorate_core::federation::member::{Grant, MemberReport};
use quorate_core::federation::observed::{Sample, SiteObservation};
use quorate_core::intent::record::Record;
use quorate_core::intent::retirement::Retired;
use quorate_core::intent::{Intent, Resolution};
use quorate_core::restart::token::TokenRequest;

fuzz_target!(|bytes: &[u8]| {
    let Some((which, bytes)) = bytes.split_first() else { return };
    let text = || std::str::from_utf8(bytes).unwrap_or_default();
    match which % 13 {
        0 => drop(decode::<SiteObservation>(format::OBSERVATION, format::OBSERVATION, bytes)),
        1 => drop(decode::<Intent>(format::INTENT, format::INTENT, bytes)),
        2 => drop(decode::<Resolution>(format::RESOLUTION, format::RESOLUTION, bytes)),
        3 => drop(decode::<Ballot>(format::BALLOT, format::BALLOT, bytes).map(|ballot| ballot.digest())),
        4 => drop(decode::<Record>(format::RECORD, format::RECORD, bytes)),
        5 => drop(decode::<Retired>("retired", "retired", bytes)),
        6 => drop(decode::<CertificateRequest>(
            format::CERTIFICATE_REQUEST,
            format::CERTIFICATE_REQUEST,
            bytes,
        )),
        7 => drop(decode::<TokenRequest>(format::TOKEN_REQUEST, format::TOKEN_REQUEST, bytes)),
        8 => drop(decode::<MemberReport>(format::REPORT, format::REPORT, bytes)),
        9 => drop(decode::<Sample>(format::SAMPLE, format::SAMPLE, bytes)),
        10 => drop(decode::<Grant>(format::GRANT, format::GRANT, bytes)),
        11 => drop(config::parse(text())),
        _ => {
            for manifest in manifest::parse(text()).into_iter().flatten() {
                // Every spec that was read must have a layout, or be refused with a reason.
                let _ = manifest.spec.layout();
            }
        }
    }
});
