//! Prints keys one at a time, because there may be millions.

use std::io::{self, BufWriter, Stdout, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_snapshot::keyspace::Version;
use serde_json::{Value, json};

use super::Plain;

/// Lines of text, or one object with the list `keys`.
pub struct KeyList {
    out: BufWriter<Stdout>,
    format: Plain,
    empty: bool,
    failure: Option<io::Error>,
}

/// Bytes on one line, without anything that a terminal would interpret.
pub fn printable(bytes: &[u8]) -> String {
    let plain = std::str::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control));
    plain.map_or_else(|| bytes.escape_ascii().to_string(), str::to_owned)
}

/// The fields of a version. Lease ids are hexadecimal, as in etcdctl.
pub fn fields(version: &Version, with_value: bool) -> Value {
    let Version { value, create_revision, mod_revision, lease, .. } = version;
    let lease = (*lease != 0).then(|| format!("{lease:x}"));
    let mut fields = json!({"createRevision": create_revision, "modRevision": mod_revision, "lease": lease, "size": value.len()});
    if with_value {
        fields["valueBase64"] = STANDARD.encode(value).into();
    }
    fields
}

impl KeyList {
    /// Prints nothing yet.
    pub fn new(format: Plain) -> Self {
        Self { out: BufWriter::new(io::stdout()), format, empty: true, failure: None }
    }

    fn write(&mut self, text: &str) {
        self.failure = self.failure.take().or_else(|| self.out.write_all(text.as_bytes()).err());
    }

    /// Adds a key, with its text or its fields.
    pub fn add(&mut self, key: &[u8], text: &str, mut fields: Value) {
        fields["key"] = String::from_utf8_lossy(key).into();
        if std::str::from_utf8(key).is_err() {
            fields["keyBase64"] = STANDARD.encode(key).into();
        }
        let first = std::mem::take(&mut self.empty);
        self.write(&match self.format {
            Plain::Table => format!("{text}\n"),
            Plain::Json => format!("{}\n    {fields}", if first { "{\n  \"keys\": [" } else { "," }),
            Plain::Yaml => format!("{}- {fields}\n", if first { "keys:\n" } else { "" }),
        });
    }

    /// Shows what was added.
    pub fn flush(&mut self) {
        self.failure = self.failure.take().or_else(|| self.out.flush().err());
    }

    /// Ends the object with these fields. A reader that has gone away (`| head`) is no error.
    pub fn finish(mut self, summary: &Value) -> io::Result<()> {
        let fields = summary.as_object().into_iter().flatten();
        let parts: Vec<String> = match self.format {
            Plain::Table => Vec::new(),
            Plain::Json => {
                self.write(if self.empty { "{\n  \"keys\": []" } else { "\n  ]" });
                fields
                    .map(|(name, value)| format!(",\n  \"{name}\": {value}"))
                    .chain(["\n}\n".to_owned()])
                    .collect()
            }
            Plain::Yaml => fields
                .map(|(name, value)| format!("{name}: {value}\n"))
                .chain(self.empty.then(|| "keys: []\n".to_owned()))
                .collect(),
        };
        self.write(&parts.concat());
        self.flush();
        self.failure.filter(|error| error.kind() != io::ErrorKind::BrokenPipe).map_or(Ok(()), Err)
    }
}
