//! Parses client URLs of an external etcd in the forms that etcdctl accepts. Pure.

/// Parses a list of endpoints. The default scheme is `https` if there are options for TLS, otherwise `http`.
pub(in crate::cmd) fn endpoints(text: &str, tls: bool) -> Result<Vec<String>, String> {
    let scheme = if tls { "https" } else { "http" };
    let found: Vec<_> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    if found.is_empty() {
        return Err(format!("{text:?} contains no endpoint"));
    }
    found.into_iter().map(|part| endpoint(part, scheme)).collect()
}

fn endpoint(text: &str, scheme: &str) -> Result<String, String> {
    let lower = text.to_ascii_lowercase();
    let (scheme, rest) = lower.split_once("://").unwrap_or((scheme, &lower));
    if scheme != "http" && scheme != "https" {
        return Err(format!("{text:?}: only http:// and https:// are supported"));
    }
    // Everything after the port is ignored, as by etcdctl.
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let port = authority.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    match port {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0) => {
            Ok(format!("{scheme}://{authority}"))
        }
        None if authority.parse::<std::net::Ipv6Addr>().is_ok() => {
            Ok(format!("{scheme}://[{authority}]:2379"))
        }
        None if !authority.is_empty() && !authority.contains(':') || authority.ends_with(']') => {
            Ok(format!("{scheme}://{authority}:2379"))
        }
        _ => Err(format!("{text:?} is not of the form http://host:port")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_in_their_usual_forms() {
        let read = |text, tls| endpoints(text, tls).unwrap().join(" ");
        for (text, expected) in [
            ("127.0.0.1:2379", "http://127.0.0.1:2379"),
            ("http://127.0.0.1:2379,", "http://127.0.0.1:2379"),
            (" http://a:1 , https://b:2/", "http://a:1 https://b:2"),
            ("HTTPS://Etcd-0.Example:2379", "https://etcd-0.example:2379"),
            ("etcd-0", "http://etcd-0:2379"),
            ("[::1]:2379", "http://[::1]:2379"),
            ("[::1]", "http://[::1]:2379"),
            ("::1", "http://[::1]:2379"),
            ("https://[fd00::2]:1", "https://[fd00::2]:1"),
        ] {
            assert_eq!(read(text, false), expected, "{text}");
        }
        assert_eq!(read("a:1,http://b:2", true), "https://a:1 http://b:2");
        for bad in ["", ",", "http://", "unix:///run/etcd.sock", "a:x", "a:0", ":2379", "http://a:b:1"] {
            assert!(endpoints(bad, false).is_err(), "{bad}");
        }
    }
}
