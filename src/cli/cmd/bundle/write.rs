//! The bundle as a folder, or as a compressed archive.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use quorate_link::clock::Clock;

use super::collect::Bundle;

/// Compression level of zstd: good for text, and fast.
const LEVEL: i32 = 6;

pub(super) fn write(bundle: &Bundle, output: &Path) -> io::Result<()> {
    let name = output.file_name().unwrap_or_default().to_string_lossy();
    match name.strip_suffix(".tar.zst") {
        Some(top) => archive(bundle, top, create(output)?)?.sync_all(),
        None if name == "-" => archive(bundle, "quorate-support", io::stdout()).map(drop),
        None => folder(bundle, output),
    }
}

/// Creates a file that only its owner can read, because the content may be confidential.
pub(super) fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

fn archive<W: io::Write>(bundle: &Bundle, top: &str, to: W) -> io::Result<W> {
    let mut tar = tar::Builder::new(zstd::Encoder::new(to, LEVEL)?);
    for (path, content) in &bundle.files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(Clock::unix_seconds());
        tar.append_data(&mut header, format!("{top}/{path}"), content.as_slice())?;
    }
    tar.into_inner()?.finish()
}

fn folder(bundle: &Bundle, output: &Path) -> io::Result<()> {
    fs::create_dir(output)?;
    for (path, content) in &bundle.files {
        let path = output.join(path);
        if let Some(above) = path.parent() {
            fs::create_dir_all(above)?;
        }
        create(&path)?.write_all(content)?;
    }
    Ok(())
}
