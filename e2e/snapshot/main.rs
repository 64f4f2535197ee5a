//! `quorate snapshot` as users run it: with real stores, checked by etcd's own tools, and killed at every step.
//!
//! `QUORATE_SUITE=full` (`make test-snapshot`) adds the slow cases: every minor with every store, large databases.

#![expect(clippy::unwrap_used, reason = "a test: the first surprise ends it")]

mod front;
mod judges;
mod kills;
mod large;
mod others;
mod program;
mod rivals;
mod stores;

#[path = "../../src/snapshot/tests/etcd/mod.rs"]
mod etcd;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

/// The supported versions of etcd.
const MINORS: [&str; 3] = ["3.5", "3.6", "3.7"];

fn main() -> ExitCode {
    let full = std::env::var("QUORATE_SUITE").is_ok_and(|suite| suite == "full");
    let mut trials = vec![
        trial("kills::a_restore_is_whole_or_not_there", kills::restore),
        trial("kills::a_compaction_is_whole_or_not_there", kills::compact),
        trial("kills::a_backup_stays_restorable", kills::save),
        trial("kills::changes_that_were_told_are_kept", kills::follow),
        trial("stores::old_backups_go_once_the_newest_is_verified", stores::prune),
        trial("rivals::a_deposed_writer_is_refused", || rivals::deposed("folder")),
        trial("rivals::one_of_two_goes_on", || rivals::at_once("folder")),
        trial("rivals::a_store_that_writes_over_what_is_there", rivals::careless),
        trial("rivals::a_store_that_keeps_everything", rivals::locked),
        trial("judges::a_backup_is_handed_over_only_where_it_would_be_restored", judges::hand_over),
        trial("judges::files_of_other_page_sizes", judges::page_sizes),
        trial("others::a_bucket_with_object_lock", others::object_lock),
        trial("others::a_bucket_with_versions", others::versions),
        trial("others::an_upload_that_fails_leaves_no_parts", others::aborted),
        trial("others::credentials_are_rotated", others::rotated),
        trial("others::a_private_certificate_authority", others::private_authority),
    ];
    for minor in MINORS {
        trials.push(trial(&format!("judges::etcds_own_tools_take_all_results_{minor}"), move || {
            judges::tools(minor);
        }));
        for store in stores::KINDS {
            // A folder and one server need nothing that the other tests do not need as well.
            if full || (minor == "3.6" && ["folder", "gofakes3"].contains(&store)) {
                trials.push(trial(&format!("stores::{store}_{minor}"), move || stores::follow(store, minor)));
            }
        }
        if full {
            trials.push(trial(&format!("large::transactions_{minor}"), move || large::transactions(minor)));
        }
    }
    if full {
        for store in ["gofakes3", "moto", "azurite"] {
            trials.push(trial(&format!("rivals::a_deposed_writer_is_refused_{store}"), move || {
                rivals::deposed(store);
            }));
            trials
                .push(trial(&format!("rivals::one_of_two_goes_on_{store}"), move || rivals::at_once(store)));
        }
        trials.push(trial("large::four_gibibytes_in_little_memory", large::memory));
        // `object_store` retries for a minute before it gives up.
        trials.push(trial("others::a_store_without_conditional_writes", others::no_conditions));
        trials.push(trial("others::a_slow_uplink", others::slow_uplink));
    }
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

/// A case fails by a panic, like any test.
fn trial(name: &str, case: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(name.replace('.', "_"), move || {
        case();
        Ok(())
    })
}
