//! The values that the command line gives.

use std::net::Ipv6Addr;
use std::path::Path;

use quorate_core::federation::quantity;
use serde_json::{Value, json};

use crate::failure::{Exit, Failure};

/// Values for one cluster, or for all; later ones take precedence.
#[derive(Debug, Default)]
pub(super) struct Overrides(pub(super) Vec<(Option<String>, Value)>);

/// Merges maps as Helm does; everything else is replaced.
pub(super) fn merge(values: &mut Value, more: &Value) {
    match (values, more) {
        (Value::Object(values), Value::Object(more)) => {
            for (key, value) in more {
                merge(values.entry(key).or_insert(Value::Null), value);
            }
        }
        (values, more) => values.clone_from(more),
    }
}

/// The path of a value that the schema of the chart would not catch in time, and what it must be.
fn mistake(values: &Value) -> Option<(&'static str, &'static str)> {
    let check = |paths: &[&'static str], expected, valid: fn(&Value) -> bool| {
        let wrong = paths.iter().find(|path| values.pointer(path).is_some_and(|value| !valid(value)));
        wrong.map(|path| (*path, expected))
    };
    let sections = ["", "/cluster", "/mesh", "/mesh/exposure", "/mesh/gateway", "/mesh/service"];
    let found = [
        check(&sections, "a map of fields", Value::is_object),
        check(&["/mesh/peers"], "a list", |peers| peers.is_array() || peers.is_null()),
        check(&["/members/storage/size", "/backups/storage/size"], "a size such as 10Gi", |size| {
            size.is_null() || quantity::bytes(size).is_ok()
        }),
        check(&["/mesh/exposure/address"], "a host without a port", |host| {
            host.as_str().is_none_or(|host| !host.contains(':') || host.parse::<Ipv6Addr>().is_ok())
        }),
    ];
    found.into_iter().flatten().next()
}

fn checked(origin: &str, values: Value) -> Result<Value, Failure> {
    let Some((path, expected)) = mistake(&values) else { return Ok(values) };
    Err(Failure::message(
        Exit::Usage,
        format!("{origin}: values{} must be {expected}", path.replace('/', ".")),
    ))
}

/// Reads a values file.
pub(super) fn read(path: &Path) -> Result<Value, Failure> {
    let origin = path.display().to_string();
    let documents = serde_saphyr::from_multiple::<Value>(&crate::text::read(path)?);
    let mut values = json!({});
    for document in documents.map_err(|error| Failure::message(Exit::Usage, format!("{origin}: {error}")))? {
        merge(&mut values, &checked(&origin, document)?);
    }
    Ok(values)
}

/// `PATH=VALUE`, with `\.` for a dot in a key. A value that looks like a decimal number stays text, as with Helm.
fn assignment(argument: &str) -> Result<Value, Failure> {
    let wrong = || {
        Failure::message(
            Exit::Usage,
            format!("--set {argument}: expected PATH=VALUE, such as members.storage.class=fast"),
        )
    };
    let (path, text) = argument.split_once('=').ok_or_else(wrong)?;
    // Helm gives these forms another meaning.
    let several =
        !text.starts_with(['[', '{', '"']) && text.split(',').skip(1).any(|part| part.contains('='));
    if several || path.contains('[') || (text.starts_with('{') && text != "{}" && !text.contains(':')) {
        return Err(wrong().hint(
            r#"use one --set for each value; write a list as [a, b], and such a text as 'PATH="a,b=c"'"#,
        ));
    }
    let value = if text.starts_with(['[', '{']) {
        serde_saphyr::from_str(text).map_err(|_| wrong())?
    } else {
        serde_json::from_str(text).ok().filter(|value: &Value| !value.is_f64()).unwrap_or_else(|| text.into())
    };
    checked(
        "--set",
        path.replace("\\.", "\0")
            .rsplit('.')
            .fold(value, |value, key| json!({key.replace('\0', "."): value})),
    )
}

/// The values for `--image`. What the reference leaves out is emptied, or the digest of an earlier release would still apply.
fn image(reference: &str) -> Result<Value, Failure> {
    let (name, digest) = reference.split_once('@').unwrap_or((reference, ""));
    // A colon before a slash is that of the registry's port.
    let (repository, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, ""));
    let is_plain = reference.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@[]".contains(c));
    let is_digest = digest.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64);
    if !is_plain
        || repository.split('/').any(str::is_empty)
        || name.ends_with(':')
        || reference.contains('@') && !is_digest
    {
        let text = format!(
            "--image {reference}: expected the name of an image, such as registry.example.com/quorate"
        );
        return Err(
            Failure::message(Exit::Usage, text).hint("write it as for `docker pull`, without a scheme")
        );
    }
    Ok(json!({"image": {"repository": repository, "tag": tag, "digest": digest}}))
}

#[test]
fn an_image_is_split_as_a_registry_would() {
    let digest = format!("sha256:{}", "a".repeat(64));
    let parts = |reference: &str| {
        let values = image(reference).ok()?;
        Some(["repository", "tag", "digest"].map(|part| values["image"][part].as_str().unwrap()).join(" "))
    };
    assert_eq!(parts("r.test:5000/q").as_deref(), Some("r.test:5000/q  "));
    assert_eq!(parts("r.test:5000/q:1").as_deref(), Some("r.test:5000/q 1 "));
    assert_eq!(parts(&format!("q:1@{digest}")), Some(format!("q 1 {digest}")));
    for wrong in ["", "docker://r.test/q", "q:", "q@1", "r.test/", "q 1"] {
        assert_eq!(parts(wrong), None, "{wrong}");
    }
}

impl Overrides {
    /// Reads the arguments of `--values`, `--image` and `--set`.
    pub(super) fn new(
        files: &[String],
        reference: Option<&str>,
        assignments: &[String],
    ) -> Result<Self, Failure> {
        let file =
            |argument: &String| match argument.split_once('=').filter(|_| !Path::new(argument).exists()) {
                Some((site, path)) => Ok((Some(site.to_owned()), read(Path::new(path))?)),
                None => Ok((None, read(Path::new(argument))?)),
            };
        let assignments = assignments.iter().map(|argument| Ok((None, assignment(argument)?)));
        let reference = reference.map(|reference| Ok((None, image(reference)?)));
        files.iter().map(file).chain(reference).chain(assignments).collect::<Result<_, _>>().map(Self)
    }

    /// All values for one cluster.
    pub(super) fn of(&self, site: &str) -> Value {
        let mut values = json!({});
        self.0
            .iter()
            .filter(|(only, _)| only.as_ref().is_none_or(|only| only == site))
            .for_each(|(_, more)| merge(&mut values, more));
        values
    }
}
