//! Backup files in the format of age. The whole file is encrypted, so `age -d` returns an ordinary one.

#![expect(deprecated, reason = "the `age` of Linux distributions has only keys of X25519")]

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::sync::Arc;
use std::{fmt, mem};

use age::secrecy::ExposeSecret as _;
use age::stream::{StreamReader, StreamWriter};
use age::x25519::{Identity, Recipient};
use age::{DecryptError, Decryptor, Encryptor};
use parking_lot::Mutex;
use quorate_snapshot::Error;
use quorate_snapshot::artefact::Bytes;
use quorate_snapshot::bolt::Source;

/// The variable from which `quorate snapshot` reads private keys.
pub const VARIABLE: &str = "QUORATE_AGE_IDENTITIES";
const MAGIC: &[u8; 19] = b"age-encryption.org/";

/// Private keys; cheap to clone.
#[derive(Clone, Default)]
pub struct Identities(Arc<[Identity]>);

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.recipients().fmt(f)
    }
}

impl Identities {
    /// Reads what `age-keygen` writes, also several such files in a row. An error never quotes the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = text
            .lines()
            .map(str::trim)
            .zip(1..)
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let parsed = lines.map(|(line, number)| {
            let what = if line.starts_with("age1") { "a public key" } else { "no X25519 key of age" };
            line.parse()
                .map_err(|_| format!("line {number} is {what}; a private key begins with AGE-SECRET-KEY-1"))
        });
        parsed.collect::<Result<_, _>>().map(Self)
    }

    /// The text for [`Self::parse`].
    pub fn expose(&self) -> String {
        self.0.iter().map(|key| key.to_string().expose_secret().to_owned() + "\n").collect()
    }

    /// Their public keys.
    pub fn recipients(&self) -> Vec<String> {
        self.0.iter().map(|key| key.to_public().to_string()).collect()
    }

    /// Whether they open a file with these recipients. One without any is not encrypted.
    pub fn fit(&self, recipients: &[String]) -> bool {
        recipients.is_empty() || self.recipients().iter().any(|own| recipients.contains(own))
    }

    /// The content of a file, which may be encrypted. Blocks.
    pub fn open(&self, bytes: Bytes) -> Result<Bytes, Error> {
        if !is_encrypted(&bytes)? {
            return Ok(bytes);
        }
        let mut reader = self.reader(&bytes)?;
        let size = reader.seek(SeekFrom::End(0))?;
        Ok(Arc::new(Decrypted { bytes, identities: self.clone(), size, reader: Mutex::new(Some(reader)) }))
    }

    fn reader(&self, bytes: &Bytes) -> Result<Reader, Error> {
        let file = BufReader::new(Cursor { bytes: Arc::clone(bytes), offset: 0, size: bytes.size()? });
        let keys = self.0.iter().map(|key| key as &dyn age::Identity);
        Decryptor::new_buffered(file).and_then(|header| header.decrypt(keys)).map_err(|error| match error {
            DecryptError::NoMatchingKeys => {
                Error::Other("it is encrypted; name its key with --identity".to_owned())
            }
            DecryptError::Io(error) => error.into(),
            _ => Error::Damaged("the header of its encryption is invalid"),
        })
    }
}

/// Whether a file has the format of age. Blocks.
pub fn is_encrypted(bytes: &Bytes) -> io::Result<bool> {
    let mut head = [0; MAGIC.len()];
    if bytes.size()? >= head.len() as u64 {
        bytes.read_at(&mut head, 0)?;
    }
    Ok(head == *MAGIC)
}

type Reader = StreamReader<BufReader<Cursor>>;

struct Decrypted {
    bytes: Bytes,
    identities: Identities,
    size: u64,
    reader: Mutex<Option<Reader>>,
}

impl Source for Decrypted {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut kept = self.reader.lock();
        let mut reader =
            kept.take().map_or_else(|| self.identities.reader(&self.bytes), Ok).map_err(io::Error::other)?;
        reader.seek(SeekFrom::Start(offset))?;
        reader.read_exact(buffer)?;
        *kept = Some(reader);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }

    fn release(&self) {
        *self.reader.lock() = None;
        self.bytes.release();
    }
}

struct Cursor {
    bytes: Bytes,
    offset: u64,
    size: u64,
}

impl Read for Cursor {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = usize::try_from(self.size - self.offset).unwrap_or(usize::MAX).min(out.len());
        self.bytes.read_at(&mut out[..length], self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}

impl Seek for Cursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(by) => self.size.checked_add_signed(by),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
        };
        self.offset = offset.filter(|offset| *offset <= self.size).ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(self.offset)
    }
}

/// Encrypts one file, part by part.
pub(crate) struct Encrypting {
    writer: StreamWriter<Output>,
    output: Output,
    own: Identity,
}

#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Encrypting {
    /// The file is encrypted for one more key, which is never stored: its writer has to read its revision afterwards,
    /// and may have none of the others.
    pub(crate) fn new(recipients: &[String]) -> io::Result<Self> {
        let (own, output) = (Identity::generate(), Output::default());
        let parse =
            |text: &String| text.parse().map_err(|_| io::Error::other("a recipient is no public key of age"));
        let all: Vec<Recipient> =
            recipients.iter().map(parse).chain([Ok(own.to_public())]).collect::<Result<_, _>>()?;
        let encryptor = Encryptor::with_recipients(all.iter().map(|key| key as &dyn age::Recipient));
        Ok(Self { writer: encryptor.map_err(io::Error::other)?.wrap_output(output.clone())?, output, own })
    }

    /// Returns the next bytes of the file.
    pub(crate) fn add(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.output.0.lock().reserve(bytes.len() + (128 << 10));
        self.writer.write_all(bytes)?;
        Ok(mem::take(&mut self.output.0.lock()))
    }

    /// Returns its last bytes, and the key of the writer.
    pub(crate) fn finish(self) -> io::Result<(Vec<u8>, Identities)> {
        self.writer.finish()?;
        Ok((mem::take(&mut self.output.0.lock()), Identities([self.own].into())))
    }
}

#[test]
fn any_part_is_read_with_the_key_and_none_without_it_or_after_damage() {
    let key = || Encrypting::new(&[]).unwrap().finish().unwrap().1;
    let key_file = format!("# created today\r\n{}", key().expose().replace('\n', "\r\n"));
    let (right, wrong) = (Identities::parse(&key_file).unwrap(), key());
    assert!(Identities::parse(&right.recipients()[0]).unwrap_err().contains("public key"));
    for words in [40_000_u32, 1 << 15] {
        let plain: Vec<u8> = (0..words).flat_map(u32::to_le_bytes).collect();
        let mut writer = Encrypting::new(&right.recipients()).unwrap();
        let mut file = [writer.add(&plain).unwrap(), writer.finish().unwrap().0].concat();
        let (read, mut part) = (right.open(Arc::new(file.clone())).unwrap(), [0; 160]);
        assert_eq!(read.size().unwrap(), plain.len() as u64);
        for at in [plain.len() - 160, 0, 65_500, 65_536, 7] {
            read.read_at(&mut part, at as u64).unwrap();
            assert_eq!(part, plain[at..at + 160]);
            if at == 65_500 {
                read.release();
            }
        }
        assert!(wrong.open(Arc::new(file.clone())).is_err_and(|error| !error.damage()));
        file[5_000] ^= 1;
        assert!(right.open(Arc::new(file)).unwrap().read_at(&mut part, 0).is_err());
    }
}
