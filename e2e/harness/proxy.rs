//! Asks the proxy of a supervisor as any process beside its etcd could.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};

use crate::net;

/// The status with which the proxy of an etcd answers the first line of a request, without its version.
pub fn status(etcd: i32, request: &str) -> Result<u16> {
    let process = PathBuf::from(format!("/proc/{etcd}"));
    let variables = std::fs::read_to_string(process.join("environ"))?;
    let address = variables.split('\0').find_map(|one| one.strip_prefix("HTTPS_PROXY=http://"));
    let address = address.context("this etcd has no proxy")?;
    // A thread has one network namespace.
    let beside = || {
        net::enter(&process.join("ns/net"))?;
        let (mut stream, mut line) = (TcpStream::connect(address)?, String::new());
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        stream.write_all(format!("{request} HTTP/1.1\r\n\r\n").as_bytes())?;
        BufReader::new(stream).read_line(&mut line)?;
        Ok(line.split(' ').nth(1).with_context(|| format!("{request} is answered with {line:?}"))?.parse()?)
    };
    std::thread::scope(|scope| scope.spawn(beside).join()).map_err(|_| anyhow!("a thread has panicked"))?
}
