//! Whether etcd 3.6 would start on the data of a running 3.5, with the same members (docs/operate/upgrade-etcd.md). 3.5
//! reads the members from its v2 store, 3.6 from the database, and the two may differ.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::reason::{Code, Reason};
use quorate_link::causes::chain;
use quorate_link::options::Options;
use quorate_snapshot::{inspect, v2};

use crate::sample;
use crate::volume::Volume;

/// The id of each member, and whether it is a learner.
type Members = BTreeSet<(u64, bool)>;

#[derive(Debug, Default)]
pub(crate) struct Preflight {
    /// No data of the v2 API were found. None can be added, since that API is off: the log is not read again.
    without_v2: AtomicBool,
}

impl Preflight {
    /// The verdict; an error if there is none at the moment.
    pub(crate) async fn run(&self, options: &Options) -> Result<Result<(), Reason>, String> {
        let client = sample::client(options).await.ok_or("the certificates of the member cannot be used")?;
        let list = client.member_list(true).await.map_err(|error| chain(&error))?;
        let listed: Members = list.members.iter().map(|m| (m.id, m.is_learner)).collect();
        let folder = Volume::new(options.volume.clone(), options.outside_mark.clone()).data().join("member");
        let known = self.without_v2.load(Ordering::Relaxed);
        let read = tokio::task::spawn_blocking(move || {
            // etcd writes it meanwhile. These few pages are read long before it reuses them, or else are not valid.
            let database = File::open(folder.join("snap/db")).map_err(|error| chain(&error))?;
            let rows = inspect::stored(&database).map_err(|error| chain(&error))?.members;
            let v2 = if known { None } else { v2::find(&folder).map_err(|error| chain(&error))? };
            Ok::<_, String>((rows, v2))
        });
        let (rows, v2) = read.await.map_err(|error| error.to_string())??;
        self.without_v2.store(v2.is_none(), Ordering::Relaxed);
        Ok(match v2 {
            Some(place) => Err(Reason::new(Code::V2Data).detail(place)),
            None => same(&rows.iter().map(|m| (m.id, m.learner)).collect(), &listed),
        })
    }
}

fn same(rows: &Members, listed: &Members) -> Result<(), Reason> {
    let Some((id, _)) = rows.symmetric_difference(listed).next() else { return Ok(()) };
    let role = |members: &Members| match members.iter().find(|(other, _)| other == id) {
        Some((_, true)) => "a learner",
        Some((_, false)) => "a voter",
        None => "missing",
    };
    let place = format!("{id:x} is {} there, and {} in the member list", role(rows), role(listed));
    Err(Reason::new(Code::MemberRowsDiffer).detail(place))
}

#[test]
fn the_member_that_differs_is_named() {
    let listed = Members::from([(1, false), (0xb, false)]);
    let differs = |rows: &[(u64, bool)]| same(&rows.iter().copied().collect(), &listed).err()?.detail;
    assert_eq!(differs(&[(1, false), (0xb, false)]), None);
    assert_eq!(
        differs(&[(1, false), (0xb, true)]).unwrap(),
        "b is a learner there, and a voter in the member list"
    );
    assert_eq!(differs(&[(1, false)]).unwrap(), "b is missing there, and a voter in the member list");
}
