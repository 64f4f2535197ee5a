//! `spec.etcd.authentication` and `quorate user`.

use std::fs;

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::sites::{THREE, on_sites};
use quorate_link::etcd::{Error, EtcdClient};
use quorate_link::pki::Pair;
use quorate_link::tls::EtcdTls;

use crate::support::planned::apply;
use crate::support::tenants::quorate;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Hostile],
    &[
        Case::new("have_their_prefixes_until_they_are_deleted", prefixes).gate(&[Minor::V3_6]),
        Case::new("by_the_hundred_cause_few_full_snapshots", hundreds).on(&[Minor::V3_6]),
    ],
);

async fn set_authentication(federation: &TestFederation, enabled: bool) -> Result<()> {
    if enabled {
        // The writer has a certificate that the operator has signed.
        federation.ctl("east", &["user", "add", "demo", "--no-password"]).await?;
        federation.ctl("east", &["user", "grant-role", "demo", "root"]).await?;
    }
    apply(federation, &[&format!("etcd: {{authentication: {enabled}}}")])?;
    federation
        .until("the setting", |now| now.values().all(|status| status.authentication == Some(enabled)))
        .await?;
    ensure!(federation.client("west").await?.auth_enabled().await? == enabled, "the status is not true");
    Ok(())
}

/// A client with the files in a folder, at the member of another site than their issuer.
async fn client(federation: &TestFederation, folder: &str) -> Result<EtcdClient> {
    let (folder, url) =
        (federation.folder().join(folder), format!("https://{}:2379", federation.site("north")?.address));
    ensure!(fs::read_to_string(folder.join("endpoints"))?.contains(&url), "an endpoint is missing");
    let tls = EtcdTls::load(folder.join("ca.crt"), Pair::at(&folder, "tls"))?;
    let login = fs::read_to_string(folder.join("username"))
        .ok()
        .zip(fs::read_to_string(folder.join("password")).ok());
    // The member may not have applied the last change yet.
    federation.client("north").await?.barrier().await?;
    Ok(EtcdClient::external(&url, Some(&tls), login).await?)
}

/// For /a/, /b/ and /ab: `r` if a key can be read, and `w` if it can be written.
async fn rights(client: &EtcdClient) -> Result<String> {
    let letter = |result, letter| match result {
        Ok(()) => Ok(letter),
        Err(Error::Auth { .. }) => Ok('-'),
        Err(error) => Err(error),
    };
    let mut found = Vec::new();
    for key in ["/a/key", "/b/key", "/ab"] {
        let (read, write) = (client.get(key, true).await.map(drop), client.put(key, "v").await.map(drop));
        found.push(String::from_iter([letter(read, 'r')?, letter(write, 'w')?]));
    }
    Ok(found.join(" "))
}

fn prefixes(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let etcds = federation.etcds();
        let run = async |line: &str, code| quorate(&federation, "east", line, code).await;
        let of = async |folder| rights(&client(&federation, folder).await?).await;
        let (first, second) = (
            "user issue a --prefix /a/ --read-prefix /b/ --to a",
            "user issue b --prefix /b/ --password --to b",
        );
        run(first, 3).await?;
        ensure!(!federation.folder().join("a").exists(), "a refusal has written files");
        set_authentication(&federation, false).await?;
        ensure!(run(first, 0).await?.contains("warning"), "all rights without a warning");
        set_authentication(&federation, true).await?;
        run(second, 0).await?;
        assert_eq!([of("a").await?, of("b").await?], ["rw r- --", "-- rw --"]);

        fs::create_dir(federation.folder().join("used"))?;
        fs::write(federation.folder().join("used/password"), "of something else")?;
        let before = federation.client("east").await?.auth().await?;
        for (line, code) in [
            (first, 0),
            (second, 0),
            ("user issue b --prefix /a/ --password --to elsewhere", 2),
            ("user issue b --prefix /a/ --to b", 2),
            ("user issue c --prefix /a/ --to a", 2),
            ("user issue c --prefix /a/ --to /proc/none", 2),
            ("user issue c --prefix /a/ --validity 5m --to c", 2),
            ("user issue c --prefix /a/ --to used", 2),
            ("user issue c --prefix /a/ --read-prefix /a/b/ --to c", 2),
            ("user issue a --prefix /b/ --to elsewhere", 2),
            ("user issue a --prefix /a/ --read-prefix /b/ --to copy", 0),
            ("user delete a --site west", 2),
        ] {
            run(line, code).await?;
        }
        ensure!(
            federation.client("east").await?.auth().await? == before,
            "a repeated or refused command has changed users"
        );

        run("user issue a --read-prefix /a/ --to a", 0).await?;
        assert_eq!(of("a").await?, "r- -- --");
        ensure!(quorate(&federation, "west", "user list", 0).await?.contains("/a/ (read)"), "not listed");
        run("user delete a", 0).await?;
        tokio::try_join!(
            run("user issue a --prefix /a/ --to namesake", 0),
            run("user issue a --prefix /a/ --to twin", 0)
        )?;
        assert_eq!(run("user list", 0).await?.matches("a_east_").count(), 1);
        ensure!(run("user issue a --prefix /a/ --to a", 2).await?.contains("restore"), "no cause");
        assert_eq!([of("a").await?, of("namesake").await?], ["-- -- --", "rw -- --"]);
        federation.save_now("east").await?;
        set_authentication(&federation, false).await?;
        ensure!(federation.etcds() == etcds, "a member was restarted");
        federation.end(&THREE, 1..).await
    })
}

fn hundreds(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        set_authentication(&federation, true).await?;
        let leader = federation.leader().await?;
        let mut sets = std::collections::BTreeMap::new();
        let mut note_sets = async || {
            let files =
                federation.backups(&leader).await?.entries.into_iter().filter_map(|entry| entry.segment);
            sets.extend(files.map(|file| (file.chain, file.auth_rev)));
            anyhow::Ok((sets.len(), sets.values().copied().max()))
        };
        federation.save_now("east").await?;
        let ((before, _), failed) = (note_sets().await?, federation.writer.failures());
        for number in 0..300 {
            quorate(
                &federation,
                "east",
                &format!("user issue u{number} --prefix /{number}/ --to users/{number}"),
                0,
            )
            .await?;
            note_sets().await?;
        }
        federation.save_now("east").await?;
        let (after, saved) = note_sets().await?;
        println!(
            "{} full snapshots, {} refused writes",
            after - before,
            federation.writer.failures() - failed
        );
        quorate_verdict::limits::check("snapshots_for_300_users", u64::try_from(after - before)?)?;
        ensure!(
            saved == Some(federation.client("east").await?.auth().await?.1),
            "the last user is in no backup"
        );
        federation.end(&THREE, 1..).await
    })
}
