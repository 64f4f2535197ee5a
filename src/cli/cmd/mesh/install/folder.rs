//! The folder of `--output-dir`: the charts, the values that all clusters share, and those of each.

use std::path::{Path, PathBuf};

use quorate_link::durable::{PUBLIC, write_file};
use serde_json::{Value, json};

use super::charts;
use super::overrides::{merge, read};
use super::site::Site;
use crate::failure::{Exit, Failure};
use crate::output::json::yaml;

const SHARED: &str = "values.yaml";
const HEADER: &str =
    "# `quorate mesh install --output-dir` rewrites this file. It keeps your values, but no comments.\n";

fn file_of(folder: &Path, site: &str) -> PathBuf {
    folder.join("clusters").join(format!("{site}.yaml"))
}

/// The values of a cluster, if the folder has them.
pub(super) fn load(folder: &Path, site: &str) -> Result<Option<Value>, Failure> {
    if !file_of(folder, site).exists() {
        return Ok(None);
    }
    let mut values = read(&folder.join(SHARED))
        .map_err(|failure| failure.hint("restore that file, or use another folder"))?;
    merge(&mut values, &read(&file_of(folder, site))?);
    Ok(Some(values))
}

/// Refuses a folder whose shared values or charts belong to anything but these clusters.
pub(super) fn check(folder: &Path, sites: &[Site], absent: Option<&String>) -> Result<(), Failure> {
    let shared = folder.join(SHARED);
    if let Some(absent) = absent {
        return Err(Failure::message(
            Exit::Usage,
            format!("{} is for cluster {absent} too", shared.display()),
        )
        .hint("name the contexts of all clusters"));
    }
    if shared.exists() && !sites.iter().any(|site| file_of(folder, site.name()).exists()) {
        return Err(Failure::message(
            Exit::Usage,
            format!("{} exists, and is for none of these clusters", shared.display()),
        )
        .hint("use another folder"));
    }
    let written = std::fs::read_to_string(&shared).is_ok_and(|text| text.contains(HEADER.trim_end()));
    let charts = [charts::CRDS, charts::AGENTS].map(|name| folder.join("charts").join(name));
    if let Some(chart) = charts.iter().find(|chart| !written && chart.exists()) {
        let message = format!("{} would be replaced, but this command has not written it", chart.display());
        return Err(
            Failure::message(Exit::Usage, message).hint("use another folder, or move that chart away")
        );
    }
    if let Some(site) = sites.iter().find(|site| site.values.to_string().contains("PRIVATE KEY")) {
        return Err(Failure::message(
            Exit::Unsafe,
            format!("the values of {} contain a private key", site.name()),
        )
        .hint("keep it in a Secret, and name that in the values"));
    }
    Ok(())
}

/// Writes everything, with the roots that the agents have published by now.
pub(super) fn store(folder: &Path, sites: &[Site], removed: Option<&str>) -> Result<(), Failure> {
    let mut all: Vec<Value> = sites.iter().map(|site| site.values.clone()).collect();
    for peer in all.iter_mut().filter_map(|values| values["mesh"]["peers"].as_array_mut()).flatten() {
        if let Some((_, roots)) = sites.iter().filter_map(Site::roots).find(|(name, _)| peer["name"] == *name)
        {
            peer["bundle"] = roots;
        }
    }
    let sections: Vec<_> = all
        .iter_mut()
        .map(|values| values.as_object_mut().and_then(|values| values.remove("cluster")))
        .collect();
    let shared = take_shared(&mut all.iter_mut().collect::<Vec<_>>());
    let unwritable = |error: anyhow::Error| {
        Failure::new(Exit::Usage, error.context(format!("cannot write to {}", folder.display())))
    };
    let write = |path: PathBuf, values: &Value| {
        write_file(&path, format!("{HEADER}{}", yaml(values)?).as_bytes(), PUBLIC)
            .map_err(|error| unwritable(error.into()))
    };
    charts::unpack(&folder.join("charts")).map_err(|error| unwritable(error.into()))?;
    write(folder.join(SHARED), &shared)?;
    for ((site, mut values), section) in sites.iter().zip(all).zip(sections) {
        values["cluster"] = section.into();
        write(file_of(folder, site.name()), &values)?;
    }
    let obsolete = removed.map(|site| file_of(folder, site)).filter(|file| file.exists());
    obsolete.map_or(Ok(()), std::fs::remove_file).map_err(|error| unwritable(error.into()))
}

/// Removes what all these maps have in common, and returns it.
pub(super) fn take_shared(all: &mut [&mut Value]) -> Value {
    let mut shared = json!({});
    for (key, value) in all.first().and_then(|first| first.as_object()).cloned().unwrap_or_default() {
        if all.iter().all(|values| values.get(&key) == Some(&value)) {
            all.iter_mut()
                .filter_map(|values| values.as_object_mut())
                .for_each(|values| drop(values.remove(&key)));
            shared[key] = value;
        } else if all.iter().all(|values| values[&key].is_object()) {
            shared[&key] =
                take_shared(&mut all.iter_mut().map(|values| &mut values[&key]).collect::<Vec<_>>());
            let emptied = all.iter_mut().filter(|values| values[&key] == json!({}));
            emptied.filter_map(|values| values.as_object_mut()).for_each(|values| drop(values.remove(&key)));
        }
    }
    shared
}
