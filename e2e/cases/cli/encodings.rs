//! YAML files as editors, PowerShell and Windows save them.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};

use crate::support::lab::{Lab, case};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Reports],
    &[case!(a_federation_in_any_encoding).gate(&[Minor::V3_6]), case!(an_encoding_that_cannot_be_recognised)],
);

const GOOD: &str = "# Städte\napiVersion: quorate.dev/v1alpha1\nkind: FederatedEtcd\nmetadata: {name: main, namespace: etcd}\n\
                    spec:\n  clusters: [{name: east}, {name: west}, {name: north}]\n";

fn a_federation_in_any_encoding(lab: &Lab) -> Result<usize> {
    std::fs::write(lab.path("good.yaml"), GOOD)?;
    let printed = lab.quorate(&["validate", &lab.file("good.yaml")])?.done()?;
    let expected = printed.out.replace("good.yaml", "");
    lab.shell(
        "{ printf '\\357\\273\\277'; cat good.yaml; } > bom.yaml; sed 's/$/\\r/' good.yaml > crlf.yaml
         for e in UTF-16 UTF-16LE UTF-16BE; do iconv -f UTF-8 -t $e good.yaml > $e.yaml; done",
    )?;
    for file in ["bom.yaml", "crlf.yaml", "UTF-16.yaml", "UTF-16LE.yaml", "UTF-16BE.yaml"] {
        let printed = lab.quorate(&["validate", &lab.file(file)])?.done().context(file)?;
        ensure!(printed.out.replace(file, "") == expected, "{file}: {}", printed.out);
    }
    Ok(0)
}

fn an_encoding_that_cannot_be_recognised(lab: &Lab) -> Result<usize> {
    std::fs::write(lab.path("good.yaml"), GOOD)?;
    lab.shell(
        "iconv -f UTF-8 -t ISO-8859-1 good.yaml > latin.yaml; iconv -f UTF-8 -t UTF-32 good.yaml > wide.yaml",
    )?;
    lab.quorate(&["validate", &lab.file("latin.yaml")])?
        .refused(2, &["latin.yaml:1", "ISO 8859-1", "iconv"])?;
    lab.quorate(&["validate", &lab.file("wide.yaml")])?.refused(2, &["UTF-32"]).map(|()| 0)
}
