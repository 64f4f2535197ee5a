//! Reads the keys of a running etcd, to compare them with a backup.

use quorate_link::etcd::EtcdClient;
use quorate_snapshot::keyspace::{Collector, Keyspace, Selection};
use quorate_snapshot::mvcc::Row;

use crate::Error;
use crate::changes::change;
use crate::full::asked;

/// The selected keys with a prefix as they are now, and that revision.
pub async fn live(
    client: &EtcdClient,
    prefix: &[u8],
    selection: Selection,
) -> Result<(Keyspace, u64), Error> {
    let failed = |source| Error::File {
        name: format!("a temporary file in {}", std::env::temp_dir().display()),
        source,
    };
    let revision = asked(client, client.barrier().await)?.cast_unsigned();
    let mut rows = Collector::new(selection).map_err(failed)?;
    let mut pages = client.range(prefix, revision);
    while let Some(page) = asked(client, pages.next().await)? {
        for (key, value) in page.iter().map(|key| change(key).row(0)) {
            let row = Row::parse(&key, &value).map_err(quorate_snapshot::Error::Damaged);
            row.and_then(|row| rows.add(row)).map_err(failed)?;
        }
    }
    Ok((rows.finish().map_err(failed)?, revision))
}
