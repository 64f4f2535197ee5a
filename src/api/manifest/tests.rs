use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::*;

fn corpus(folder: &str) -> Vec<(String, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(folder);
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let name = |path: &Path| path.file_stem().unwrap().to_string_lossy().into_owned();
    files.iter().map(|path| (name(path), fs::read_to_string(path).unwrap())).collect()
}

#[test]
fn good_files_give_their_slots() {
    let mut text = String::new();
    for (name, content) in corpus("good") {
        writeln!(text, "{name}").unwrap();
        for manifest in parse(&content).unwrap() {
            let slots: Vec<String> = manifest.layout.slots.iter().map(ToString::to_string).collect();
            let (key, digest) = (&manifest.key, manifest.digest.short());
            writeln!(text, "  {key} {digest} {} survives {:?}", slots.join(" "), manifest.layout.survives)
                .unwrap();
        }
    }
    insta::assert_snapshot!(text);
}

#[test]
fn bad_files_give_every_mistake_with_its_path() {
    let mut text = String::new();
    for (name, content) in corpus("bad") {
        writeln!(text, "{name}").unwrap();
        for problem in parse(&content).unwrap_err().problems {
            writeln!(text, "  {problem}").unwrap();
        }
    }
    insta::assert_snapshot!(text);
}

#[test]
fn one_bad_document_does_not_stop_the_others() {
    let (_, content) = corpus("bad").into_iter().find(|(name, _)| name == "one-good-one-bad").unwrap();
    let each = parse_each(&content).unwrap();
    assert_eq!(each.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, false]);
    assert!(parse("").unwrap().is_empty() && parse("---\n---\n# nothing\n").unwrap().is_empty());
}

#[test]
fn the_digest_does_not_depend_on_how_the_file_is_written() {
    let digest = |spec: &str| {
        let text =
            format!("apiVersion: {API_VERSION}\nkind: {KIND}\nmetadata: {{name: main}}\nspec: {spec}\n");
        parse(&text).unwrap()[0].digest
    };
    let plain = digest("{clusters: [{name: east}, {name: west}, {name: north}]}");
    assert_eq!(
        plain,
        digest("{clusters: [{name: north}, {name: east}, {name: west}], survive: null, etcd: ~}")
    );
    assert_eq!(
        plain,
        digest("{\"clusters\": [{\"name\": \"east\"}, {\"name\": \"west\"}, {\"name\": \"north\"}]}")
    );
    assert_ne!(plain, digest("{clusters: [{name: east}, {name: west}, {name: north}], members: 3}"));
}

#[test]
fn a_pause_is_no_part_of_what_sites_agree_on() {
    let (_, content) = corpus("good").into_iter().next().unwrap();
    let before = parse(&content).unwrap().remove(0);
    let paused = content.replacen(
        "namespace: etcd}",
        "namespace: etcd, annotations: {quorate.dev/pause: \"true\"}}",
        1,
    );
    let paused = parse(&paused).unwrap().remove(0);
    assert!(paused.paused && !before.paused);
    assert_eq!(paused.digest, before.digest);
}

#[test]
fn a_wave_is_a_whole_number_with_or_without_quotes() {
    let (_, content) = corpus("good").into_iter().next().unwrap();
    let wave = |value: &str| {
        let line = format!("namespace: etcd, annotations: {{quorate.dev/wave: {value}}}}}");
        parse(&content.replacen("namespace: etcd}", &line, 1))
            .map(|all| all[0].wave)
            .map_err(|error| error.to_string())
    };
    assert_eq!(["'0'", "7", "null"].map(wave), [Ok(0), Ok(7), Ok(1)]);
    for value in ["first", "-1", "1.5", "65536", "''", "[1]"] {
        assert!(wave(value).unwrap_err().contains("is no whole number from 0 to 65535"), "{value}");
    }
}

#[test]
fn a_value_has_one_digest_however_it_is_written() {
    let digest = |field: &str, value: &str| {
        let line = field.replace("VALUE", value);
        let text = format!(
            "apiVersion: {API_VERSION}\nkind: {KIND}\nmetadata: {{name: a}}\nspec:\n  clusters: [{{name: east}}]\n  {line}\n"
        );
        parse(&text).map(|manifests| manifests[0].digest)
    };
    let (quota, window) =
        ("etcd: {quotaBytes: VALUE}", "maintenance: {windows: [{start: 'VALUE', hours: 2}]}");
    for (field, plain, same, wrong) in [
        ("version: VALUE", "3.6.16", "v3.6.16", "vv3.6.16"),
        ("version: VALUE", "'3.6'", "v3.6", "v3.4"),
        (quota, "8589934592", "8Gi", "8GB"),
        (quota, "1610612736", "1.5Gi", "1.5"),
        (quota, "500000000", "500M", "500m"),
        (quota, "2000000000", "'2000000000'", "-1"),
        (quota, "8000000000", "'8e9'", "9Ei"),
        (window, "0 0 * * 0", "@weekly", "@reboot"),
        (window, "0 0 * * *", "@Daily", "daily"),
    ] {
        assert_eq!(digest(field, same).unwrap(), digest(field, plain).unwrap(), "{same}");
        assert_eq!(digest(field, wrong).unwrap_err().problems[0].line, Some(6), "{wrong}");
    }
}
