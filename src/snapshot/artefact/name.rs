//! Names of files in a bucket of etcd-backup-restore (docs/internals/backup.md).

use super::Codec;

/// The parts of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    /// The whole name.
    pub text: String,
    /// A whole database; otherwise events.
    pub full: bool,
    /// The first revision of events; 0 for a database.
    pub first: u64,
    /// The last revision. A database may contain more.
    pub last: u64,
    /// Time of creation in seconds since 1970.
    pub created: u64,
    /// Its compression.
    pub codec: Codec,
}

impl Name {
    /// The name of a full snapshot in gzip. A final one has the last write of its etcd.
    pub fn of_full(last: u64, created: u64, is_final: bool) -> String {
        format!("Full-00000000-{last:08}-{created}.gz{}", if is_final { ".final" } else { "" })
    }

    /// Parses a name; `None` for other files in such a bucket.
    pub fn parse(text: &str) -> Option<Self> {
        let name = text.strip_suffix(".final").unwrap_or(text);
        let mut parts = name.split('-');
        let (kind, first, last, rest) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let full = match kind {
            "Full" => true,
            "Incr" => false,
            _ => return None,
        };
        let (created, suffix) = rest.split_at(rest.find('.').unwrap_or(rest.len()));
        let found = Self {
            text: text.to_owned(),
            full,
            first: first.parse().ok()?,
            last: last.parse().ok()?,
            created: created.parse().ok()?,
            codec: Codec::of_suffix(suffix)?,
        };
        (parts.next().is_none() && found.first <= found.last).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_show_what_a_file_is() {
        let name = Name::parse("Incr-00000012-123456789-1796085439.gz.final").unwrap();
        assert_eq!((name.full, name.first, name.last, name.created), (false, 12, 123_456_789, 1_796_085_439));
        assert_eq!(name.codec, Codec::Gzip);
        assert!(Name::parse("Full-00000000-00000006-1796085517").is_some_and(|name| name.full));
        assert_eq!(Name::of_full(6, 1_796_085_427, true), "Full-00000000-00000006-1796085427.gz.final");
        for bad in [
            "",
            "Full",
            "Full-0-1",
            "Full-0-1-2-3",
            "Incr-5-4-1",
            "Incr-1-2-3.bz2",
            "Half-1-2-3",
            "Full-0-1-x",
        ] {
            assert_eq!(Name::parse(bad), None, "{bad}");
        }
    }
}
