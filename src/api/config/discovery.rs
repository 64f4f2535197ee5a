//! The section `discovery` of the file: the agents of other sites are located by DNS.

use std::net::{IpAddr, SocketAddr};

use serde::Serialize;

/// The labels before the domain in the name of the SRV records.
pub(super) const SERVICE: &str = "_quorate-agent._tcp.";

/// Where the agents of other sites are listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Discovery {
    /// The domain of the SRV records.
    pub srv: String,
    /// The servers that are asked; empty = those of the system.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nameservers: Vec<SocketAddr>,
}

impl Discovery {
    /// The absolute name of the SRV records.
    pub fn name(&self) -> String {
        format!("{SERVICE}{}.", self.srv)
    }
}

/// An IP address, with or without a port.
pub(super) fn nameserver(text: &str) -> Result<SocketAddr, String> {
    let address = text.parse().or_else(|_| text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53)));
    address.map_err(|_| format!("{text:?} is not an IP address, such as 10.0.0.2 or 10.0.0.2:5353"))
}
