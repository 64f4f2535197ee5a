//! Unpacks snapshots that were compressed or put into an archive with other files.

use std::io::{self, BufReader, Chain, Cursor, Read, Seek, SeekFrom};

use flate2::bufread::MultiGzDecoder;

use super::{CHUNK, Stream, beside, unwrapped};
use crate::Error;
use crate::bolt::Source;

/// Number of bytes that identify a format: tar has its name at byte 257.
const HEAD: usize = 512;

/// How deep packed files may be nested. No real snapshot needs more.
const DEPTH: u32 = 4;

/// A format, detected from the first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A database of etcd or a backup file of quorate. Its integrity is checked when it is read.
    Known,
    Gzip,
    Zstd,
    Tar,
    Zip,
    /// Another format: what it is, and which command helps.
    Other(&'static str),
}

/// Formats that are not unpacked here, or that contain no snapshot, by their first bytes.
const OTHERS: [(&[u8], &str); 13] = [
    (b"\xfd7zXZ\0", "it is packed with xz: `xz -dk FILE` unpacks it"),
    (b"BZh", "it is packed with bzip2: `bzip2 -dk FILE` unpacks it"),
    (b"\x04\x22\x4d\x18", "it is packed with lz4: `lz4 -d FILE` unpacks it"),
    (b"\x1f\x9d", "it is packed with compress: `uncompress FILE` unpacks it"),
    (b"7z\xbc\xaf\x27\x1c", "it is an archive of 7-Zip: `7z x FILE` unpacks it"),
    (b"Salted__", "it is encrypted with openssl: `openssl enc -d` reads it"),
    (b"age-encryption.org", "it is encrypted with age: `age -d` reads it"),
    (b"-----BEGIN AGE", "it is encrypted with age: `age -d` reads it"),
    (b"-----BEGIN PGP", "it is encrypted with GnuPG: `gpg -d` reads it"),
    (b"-----BEGIN", "it holds keys or certificates"),
    (b"SQLite format 3\0", "it is a database of SQLite: k3s without an etcd of its own keeps its data there"),
    (b"\x7fELF", "it is a program"),
    (b"PK\x05\x06", "it is an empty archive"),
];

impl Kind {
    /// Detects the format. `head` contains the first bytes of the file, up to [`HEAD`].
    pub(super) fn of(head: &[u8]) -> Self {
        match head {
            [] => return Self::Other("it is empty"),
            [0x5a, 0x2a, 0x4d, 0x18, ..] => return Self::Known,
            [0x1f, 0x8b, ..] => return Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => return Self::Zstd,
            [b'P', b'K', 3, 4, ..] => return Self::Zip,
            _ => {}
        }
        if head.get(257..262) == Some(b"ustar") {
            return Self::Tar;
        }
        if let Some((_, what)) = OTHERS.iter().find(|(magic, _)| head.starts_with(magic)) {
            return Self::Other(what);
        }
        if head.iter().all(|byte| *byte == 0) {
            return Self::Other("it begins with zeros only: an incomplete or damaged copy");
        }
        // The first bytes of a database page include zeros.
        if std::str::from_utf8(head.get(..head.len().min(64)).unwrap_or_default())
            .is_ok_and(|text| !text.contains('\0'))
        {
            return Self::Other("it is a text file");
        }
        Self::Known
    }
}

/// The first bytes of a file, as many as there are.
pub(super) fn head(bytes: &dyn Source) -> Result<Vec<u8>, Error> {
    let length = usize::try_from(bytes.size()?).unwrap_or(usize::MAX).min(HEAD);
    let mut head = vec![0; length];
    bytes.read_at(&mut head, 0)?;
    Ok(head)
}

/// Receives the unpacked content.
type Give<'a> = &'a mut dyn FnMut(&mut dyn Read) -> Result<(), Error>;

/// Passes on the one snapshot that is packed in a file.
pub(super) fn unpack(bytes: &dyn Source, give: Give<'_>) -> Result<(), Error> {
    let mut found = Found { give, snapshots: 0, others: Vec::new() };
    let whole = Stream { bytes, offset: 0, end: bytes.size()? };
    if Kind::of(&head(bytes)?) == Kind::Zip {
        let mut archive = zip::ZipArchive::new(BufReader::new(whole)).map_err(io::Error::other)?;
        for number in 0..archive.len() {
            let file = archive.by_index(number).map_err(|error| Error::Other(format!("{error}")))?;
            if file.is_file() {
                let name = String::from_utf8_lossy(file.name_raw()).into_owned();
                found.examine(&name, Box::new(file), DEPTH)?;
            }
        }
    } else {
        found.examine("", Box::new(whole), DEPTH)?;
    }
    match found.snapshots {
        1 => Ok(()),
        _ => Err(Error::Other(format!(
            "it is an archive with no snapshot in it, but {}",
            if found.others.is_empty() { "nothing".to_owned() } else { found.others.join(", ") }
        ))),
    }
}

struct Found<'a> {
    give: Give<'a>,
    snapshots: usize,
    /// The names of some other files.
    others: Vec<String>,
}

type Peeked<'a> = Chain<Cursor<Vec<u8>>, Box<dyn Read + 'a>>;

impl Found<'_> {
    fn examine<'r>(&mut self, name: &str, mut reader: Box<dyn Read + 'r>, depth: u32) -> Result<(), Error> {
        let mut head = Vec::with_capacity(HEAD);
        reader.by_ref().take(HEAD as u64).read_to_end(&mut head).map_err(unreadable)?;
        let kind = Kind::of(&head);
        let whole: Peeked<'r> = Cursor::new(head).chain(reader);
        match kind {
            Kind::Gzip if depth > 0 => self.examine(
                name,
                Box::new(MultiGzDecoder::new(BufReader::with_capacity(CHUNK, whole))),
                depth - 1,
            ),
            Kind::Zstd if depth > 0 => {
                let reader = zstd::stream::read::Decoder::with_buffer(BufReader::with_capacity(CHUNK, whole));
                self.examine(name, Box::new(reader.map_err(unreadable)?), depth - 1)
            }
            Kind::Tar if depth > 0 => {
                let mut archive = tar::Archive::new(whole);
                for entry in archive.entries().map_err(unreadable)? {
                    let entry = entry.map_err(unreadable)?;
                    if entry.header().entry_type().is_file() {
                        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
                        self.examine(&name, Box::new(entry), depth - 1)?;
                    }
                }
                Ok(())
            }
            Kind::Known if !beside(name) => {
                self.snapshots += 1;
                if self.snapshots > 1 {
                    let text = format!(
                        "it is an archive with several snapshots, {name} among them: unpack it and name one"
                    );
                    return Err(Error::Other(text));
                }
                (self.give)(&mut { whole })
            }
            // The file itself, not an entry of an archive.
            Kind::Other(what) if name.is_empty() => Err(Error::Other(what.to_owned())),
            _ => {
                if self.others.len() < 5 {
                    self.others.push(name.to_owned());
                }
                Ok(())
            }
        }
    }
}

/// An error for a packed file that is truncated or changed.
fn unreadable(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::InvalidData
        | io::ErrorKind::InvalidInput
        | io::ErrorKind::UnexpectedEof
        | io::ErrorKind::Other => match unwrapped(error) {
            Error::Database(_) => Error::Damaged("it cannot be unpacked: it was cut off, or changed"),
            other => other,
        },
        _ => error.into(),
    }
}

impl Seek for Stream<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let place = match to {
            SeekFrom::Start(place) => Some(place),
            SeekFrom::End(by) => self.end.checked_add_signed(by),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
        };
        self.offset = place.filter(|place| *place <= self.end).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}

/// Reads the whole content in parts.
pub(super) fn parts(
    content: &mut dyn Read,
    give: crate::ahead::Give<'_, Vec<u8>, Error>,
) -> Result<(), Error> {
    let mut part = Vec::with_capacity(CHUNK);
    while Read::take(&mut *content, CHUNK as u64).read_to_end(&mut part).map_err(unreadable)? > 0 {
        part = give(part)?;
        part.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    /// Looks like a page of a database.
    const SNAPSHOT: [u8; 600] = {
        let mut page = [7; 600];
        page[0] = 0;
        page[1] = 0;
        page
    };

    type File<'a> = (&'a str, &'a [u8]);

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut out = GzEncoder::new(Vec::new(), Compression::fast());
        out.write_all(bytes).unwrap();
        out.finish().unwrap()
    }

    fn tar(files: &[File<'_>]) -> Vec<u8> {
        let mut out = tar::Builder::new(Vec::new());
        for (name, content) in files {
            let mut header = tar::Header::new_ustar();
            header.set_size(content.len() as u64);
            header.set_mode(0o600);
            out.append_data(&mut header, name, *content).unwrap();
        }
        out.into_inner().unwrap()
    }

    fn zip(files: &[File<'_>]) -> Vec<u8> {
        let mut out = zip::ZipWriter::new(Cursor::new(Vec::new()));
        for (name, content) in files {
            out.start_file(*name, zip::write::SimpleFileOptions::default()).unwrap();
            out.write_all(content).unwrap();
        }
        out.finish().unwrap().into_inner()
    }

    fn unpacked(bytes: &[u8]) -> Result<Vec<u8>, String> {
        let mut found = Vec::new();
        let mut give =
            |content: &mut dyn Read| content.read_to_end(&mut found).map(drop).map_err(Error::from);
        unpack(&bytes, &mut give).map_err(|error| error.to_string()).map(|()| found)
    }

    #[test]
    fn a_snapshot_is_found_however_it_is_packed() {
        let text: File<'_> = ("a.yaml", b"kind: Pod");
        let log: File<'_> = ("member/wal/0-0.wal", &SNAPSHOT);
        let snapshot: File<'_> = ("backup/main.db", &SNAPSHOT);
        let packed = gzip(&SNAPSHOT);
        for (how, bytes) in [
            ("gzip", packed.clone()),
            ("zstd", zstd::encode_all(&SNAPSHOT[..], 1).unwrap()),
            ("tar", tar(&[text, snapshot])),
            ("tar.gz", gzip(&tar(&[snapshot, text, log]))),
            ("gz in tar", tar(&[text, ("main.db.gz", &packed)])),
            ("zip", zip(&[text, snapshot])),
            ("gz in zip", zip(&[("main.db.gz", &packed)])),
        ] {
            assert_eq!(unpacked(&bytes).as_deref(), Ok(&SNAPSHOT[..]), "{how}");
        }
    }

    #[test]
    fn what_is_no_snapshot_is_called_what_it_is() {
        let snapshot: File<'_> = ("one.db", &SNAPSHOT);
        let whole = gzip(&SNAPSHOT);
        for (bytes, why) in [
            (tar(&[("a.yaml", b"kind: Pod")]), "no snapshot in it, but a.yaml"),
            (tar(&[snapshot, ("two.db", &SNAPSHOT)]), "several snapshots"),
            (whole[..whole.len() / 2].to_vec(), "cut off"),
            (zip(&[]), "empty archive"),
            (gzip(b"kind: Pod"), "text file"),
        ] {
            let error = unpacked(&bytes).unwrap_err();
            assert!(error.contains(why), "{why}: {error}");
        }
        for (head, why) in [
            (&b""[..], "empty"),
            (b"\xfd7zXZ\0....", "xz -dk"),
            (b"apiVersion: v1\nkind: List\n", "text"),
            (&[0; 512], "zeros"),
        ] {
            assert!(matches!(Kind::of(head), Kind::Other(what) if what.contains(why)), "{why}");
        }
        assert_eq!(Kind::of(&SNAPSHOT[..512]), Kind::Known);
    }
}
