use futures::stream;
use quorate_backup::full::Identity;
use quorate_core::backup::{Assignment, FileState};
use quorate_core::reason::Code;
use quorate_snapshot::bolt::{Edit, Rows};
use quorate_snapshot::manifest::{Kind, Segment};
use quorate_snapshot::mvcc::Change;
use quorate_snapshot::segment::{FullWriter, Header, Kind as Content};
use tempfile::TempDir;

use super::listing::Label;
use super::*;

pub(crate) const UID: Uid = Uid(7);

fn local_backups(folder: &TempDir) -> LocalBackups {
    LocalBackups::new(SiteName::new("west").unwrap(), folder.path().join("etcd.main"), "/bin/false".into())
}

/// Assigns a uid, and reads its folder.
pub(crate) async fn open(local_backups: &LocalBackups, uid: Uid) {
    let assignment = Assignment { uid: Some(uid), bound: true, epoch: Epoch(1), ..Assignment::default() };
    local_backups.assign(BackupJob { assignment, ..BackupJob::default() });
    local_backups.scan(Depth::Unread).await.unwrap();
    local_backups.repository().unwrap().sweep().await.unwrap();
}

/// The file of a full snapshot with one key, and its entry as another site has it.
pub(crate) async fn copy() -> (Entry, Vec<u8>) {
    let change = Change { key: b"k", mod_revision: 5, value: b"v", ..Change::default() };
    let database = tempfile::tempfile().unwrap();
    let mut edit = Edit::create(&database, 4_096);
    edit.replace(b"key", &Rows::from([change.row(0)])).unwrap();
    edit.commit().unwrap();
    let federation = UID.0.to_be_bytes();
    let header = Header { kind: Content::Full, federation, epoch: 1, cluster_id: 9, page_size: 4_096 };
    let (_, bytes) = FullWriter::new(Vec::new(), &header).unwrap().database(&database).unwrap();

    let there = tempfile::tempdir().unwrap();
    let store = Store::open(&there.path().to_string_lossy()).unwrap();
    let id = "00000000-0000-0000-0000-000000000001";
    let mut incoming = Incoming::begin(&store, &UID.to_string(), id).await.unwrap();
    incoming.write(&bytes).await.unwrap();
    let (found, sha256) = incoming.finish().await.unwrap();
    assert_eq!(found.revision, 5);
    let segment = found.describe(id.to_owned(), key(id), id.to_owned(), &sha256, None);
    let entry = Identity::of(7, "east".to_owned()).entry(Kind::Full, None);
    (Entry { segment: Some(segment), ..entry }, bytes)
}

async fn take(local_backups: &LocalBackups, entry: &Entry, bytes: &[u8]) -> Result<String, String> {
    let parts: Vec<_> = bytes.chunks(1_000).map(|part| Ok(part.to_vec())).collect();
    local_backups
        .store_copy((UID, Epoch(1)), entry.clone(), stream::iter(parts))
        .await
        .map_err(|fault| fault.to_string())
}

fn files(folder: &TempDir) -> usize {
    let data = folder.path().join(format!("etcd.main/q1/{UID}/data"));
    std::fs::read_dir(data).map_or(0, Iterator::count)
}

#[tokio::test]
async fn a_copy_is_kept_once_and_found_again() {
    let folder = tempfile::tempdir().unwrap();
    let (entry, bytes) = copy().await;
    let id = FileId(1);
    let first = local_backups(&folder);
    assert!(take(&first, &entry, &bytes).await.unwrap_err().contains("not read yet"));
    open(&first, UID).await;
    assert_eq!(first.lacks(&[id], None).unwrap(), [id]);
    let sha256 = entry.segment.as_ref().unwrap().sha256.clone();
    assert_eq!(take(&first, &entry, &bytes).await, Ok(sha256.clone()));
    assert_eq!(take(&first, &entry, b"whatever").await, Ok(sha256), "it is there already");
    assert_eq!((first.copies().last, first.lacks(&[id], None).unwrap().len()), (Revision(5), 0));

    // A file that the last agent did not complete is deleted at the next start, and nothing else.
    for name in ["half.qseg", "upload.qseg#1"] {
        std::fs::write(folder.path().join(format!("etcd.main/q1/{UID}/data/{name}")), "half").unwrap();
    }
    let second = local_backups(&folder);
    open(&second, UID).await;
    assert_eq!((second.copies(), files(&folder)), (first.copies(), 1));
    let sets = second.sets().unwrap();
    assert_eq!(sets.current(Epoch(1)).unwrap().files().len(), 1);
    assert_eq!(sets.current(Epoch(2)), None, "a restored etcd begins with a full snapshot");
    open(&second, Uid(8)).await;
    assert_eq!((second.copies().chain, files(&folder)), (None, 1), "the next etcd of the name has no backup");
}

fn problem(local_backups: &LocalBackups) -> Option<Code> {
    local_backups.copies().problem().map(|reason| reason.code)
}

#[tokio::test]
async fn a_bad_file_does_not_count_until_it_is_copied_again() {
    let folder = tempfile::tempdir().unwrap();
    let (entry, bytes) = copy().await;
    let local_backups = local_backups(&folder);
    open(&local_backups, UID).await;
    take(&local_backups, &entry, &bytes).await.unwrap();
    let path = folder.path().join(format!("etcd.main/q1/{UID}")).join(&entry.segment.as_ref().unwrap().key);
    let mut rotten = bytes.clone();
    rotten[100] ^= 1;
    let faults = [
        (None, Depth::Modified, FileState::Missing),
        (Some(&bytes[..50]), Depth::Modified, FileState::Damaged),
        (Some(&rotten[..]), Depth::Newest, FileState::Damaged),
    ];
    for (content, depth, state) in faults {
        content
            .map_or_else(|| std::fs::remove_file(&path), |content| std::fs::write(&path, content))
            .unwrap();
        local_backups.scan(depth).await.unwrap();
        assert_eq!(local_backups.sets().unwrap().file(FileId(1)).unwrap().state, state);
        assert_eq!(
            (local_backups.copies().chain, problem(&local_backups)),
            (None, Some(Code::BackupDamaged))
        );
        assert!(take(&local_backups, &entry, &rotten).await.is_err());
        take(&local_backups, &entry, &bytes).await.unwrap();
        local_backups.scan(Depth::All).await.unwrap();
        assert_eq!((local_backups.copies().last, problem(&local_backups)), (Revision(5), None));
    }
}

#[tokio::test]
async fn a_damaged_or_deleted_manifest_is_written_again_and_no_file_is_swept_meanwhile() {
    let folder = tempfile::tempdir().unwrap();
    let (entry, bytes) = copy().await;
    let local_backups = local_backups(&folder);
    open(&local_backups, UID).await;
    take(&local_backups, &entry, &bytes).await.unwrap();
    let manifest = folder.path().join(format!("etcd.main/q1/{UID}/manifest"));
    std::fs::write(manifest.join(format!("{:020}.json", 2)), "{\"form").unwrap();
    open(&local_backups, UID).await;
    assert_eq!((local_backups.copies().last, problem(&local_backups)), (Revision(5), None));
    quorate_backup::location::Location::open(&local_backups.path()).await.unwrap();

    std::fs::remove_dir_all(&manifest).unwrap();
    open(&local_backups, UID).await;
    assert_eq!((local_backups.copies().chain, files(&folder)), (None, 1));
    take(&local_backups, &entry, &bytes).await.unwrap();
    assert_eq!(local_backups.copies().last, Revision(5));

    std::fs::write(manifest.join(format!("{:020}.json", 2)), r#"{"format": "quorate.manifest/2"}"#).unwrap();
    assert!(local_backups.scan(Depth::Modified).await.unwrap_err().to_string().contains("newer version"));
    assert_eq!(
        (manifest.read_dir().unwrap().count(), problem(&local_backups)),
        (2, Some(Code::BackupFailed))
    );
}

#[tokio::test]
async fn only_backups_that_are_labelled_as_deleted_make_room() {
    let folder = tempfile::tempdir().unwrap();
    let (entry, bytes) = copy().await;
    let local_backups = local_backups(&folder);
    open(&local_backups, UID).await;
    take(&local_backups, &entry, &bytes).await.unwrap();
    let repository = local_backups.repository().unwrap();
    open(&local_backups, Uid(8)).await;
    assert!(!local_backups.evict(1).await);
    // It was declared again after that deletion.
    repository.label(Label::Deleted((Epoch(1), Revision(4)), 1)).await.unwrap();
    assert!(!local_backups.evict(1).await);
    leftovers::label_all(&local_backups.0.folder).await.unwrap();
    assert!(!local_backups.evict(u64::MAX).await && files(&folder) == 1, "nothing is removed in vain");
    assert!(local_backups.evict(1).await && files(&folder) == 0);
    assert!(local_backups.evictions()[0].contains(&format!("etcd/main (uid {UID}, up to revision 5")));
}

#[tokio::test]
async fn a_removal_asks_for_changes_only_once_their_full_snapshot_is_verified() {
    let folder = tempfile::tempdir().unwrap();
    let (entry, bytes) = copy().await;
    let local_backups = local_backups(&folder);
    open(&local_backups, UID).await;
    local_backups.refresh(Revision(6));
    take(&local_backups, &entry, &bytes).await.unwrap();
    local_backups.refresh(Revision(7));
    assert_eq!(
        local_backups.copies().wanted.any,
        Revision(0),
        "with each write there would be another segment"
    );
    let mut sets = Sets::clone(&local_backups.sets().unwrap());
    sets.verified(|_| true);
    local_backups.edit_state(|local| local.load(UID, Ok(Arc::new(sets))));
    local_backups.refresh(Revision(8));
    assert_eq!(local_backups.copies().wanted.any, Revision(8));
}

#[tokio::test]
async fn what_is_not_what_its_entry_reports_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (entry, bytes) = copy().await;
    let local_backups = local_backups(&folder);
    open(&local_backups, UID).await;
    let changed = |change: fn(&mut Segment)| {
        let mut entry = entry.clone();
        change(entry.segment.as_mut().unwrap());
        entry
    };
    let other = Entry { federation: Uid(8).to_string(), ..entry.clone() };
    let refused = [
        (other, "another federation"),
        (Entry { epoch: 2, ..entry.clone() }, "this site is in epoch 1"),
        (changed(|segment| segment.key = "../../../etc/passwd".to_owned()), "another federation"),
        (changed(|segment| segment.id = "../x".to_owned()), "invalid character"),
        (changed(|segment| segment.sha256 = "0".repeat(64)), "not those that its entry names"),
        (changed(|segment| segment.size = 10), "longer than it says"),
    ];
    for (entry, why) in refused {
        let text = take(&local_backups, &entry, &bytes).await.unwrap_err();
        assert!(text.contains(why), "{text}");
    }
    assert!(take(&local_backups, &entry, &bytes[..bytes.len() - 1]).await.is_err(), "it was cut off");
    // Another thread removes the unfinished file.
    for _ in 0..100 {
        if files(&folder) == 0 {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    panic!("{} files are left", files(&folder));
}

#[tokio::test]
async fn no_copy_is_taken_for_which_there_is_no_room() {
    let folder = tempfile::tempdir().unwrap();
    let (entry, bytes) = copy().await;
    let local_backups = local_backups(&folder);
    open(&local_backups, UID).await;
    local_backups.set_size_limit(bytes.len() as u64 - 1);
    let text = take(&local_backups, &entry, &bytes).await.unwrap_err();
    assert!(text.contains("raise spec.etcd.quota") && files(&folder) == 0, "{text}");
    local_backups.set_size_limit(bytes.len() as u64 * 2);
    take(&local_backups, &entry, &bytes).await.unwrap();
}
