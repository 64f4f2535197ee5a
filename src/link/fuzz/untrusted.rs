//! Fuzzes what is parsed before a peer is trusted: certificates, roots, join tokens, site cards (`make fuzz`).

#![no_main]

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use libfuzzer_sys::fuzz_target;
use quorate_link::etcd::convert;
use quorate_link::identity::{Identity, Validity};
use quorate_link::pki::invite::{SiteCard, Token};
use quorate_link::tls::pem;

const DOMAIN: &str = "quorate.test";

fuzz_target!(|bytes: &[u8]| {
    let Some((which, bytes)) = bytes.split_first() else { return };
    let text = || std::str::from_utf8(bytes).unwrap_or_default();
    let nowhere = Path::new("/nowhere");
    match which % 6 {
        0 => {
            let _ = pem::roots(nowhere, bytes);
            for certificate in pem::certificates(nowhere, bytes).into_iter().flatten() {
                read(&certificate);
            }
        }
        1 => read(bytes),
        2 => drop(format!("quorate1.{}", URL_SAFE_NO_PAD.encode(bytes)).parse::<Token>()),
        3 => drop(text().parse::<Token>()),
        4 => {
            if let Ok(card) = serde_json::from_slice::<SiteCard>(bytes) {
                let _ = pem::roots(nowhere, card.roots.agent.as_bytes());
            }
        }
        _ => {
            let _ = Identity::parse(text(), DOMAIN);
            let _ = convert::version(text());
        }
    }
});

fn read(certificate: &[u8]) {
    let _ = Identity::from_certificate(certificate, DOMAIN);
    let _ = Validity::of(certificate);
}
