//! The values that the command line gives.

use std::path::Path;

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

/// Refuses values in which a section that this command edits is no map.
fn checked(origin: &str, values: Value) -> Result<Value, Failure> {
    let sections = ["", "/cluster", "/mesh", "/mesh/exposure", "/mesh/gateway", "/mesh/service"];
    match sections.iter().find(|path| values.pointer(path).is_some_and(|section| !section.is_object())) {
        Some(path) => Err(Failure::message(
            Exit::Usage,
            format!("{origin}: values{} must be a map of fields", path.replace('/', ".")),
        )),
        None => Ok(values),
    }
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

impl Overrides {
    /// Reads the arguments of `--values` and `--set`.
    pub(super) fn new(files: &[String], assignments: &[String]) -> Result<Self, Failure> {
        let file =
            |argument: &String| match argument.split_once('=').filter(|_| !Path::new(argument).exists()) {
                Some((site, path)) => Ok((Some(site.to_owned()), read(Path::new(path))?)),
                None => Ok((None, read(Path::new(argument))?)),
            };
        let assignments = assignments.iter().map(|argument| Ok((None, assignment(argument)?)));
        files.iter().map(file).chain(assignments).collect::<Result<_, _>>().map(Self)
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
