//! The members of a restored cluster: those in `--initial-cluster`, or else a member in the backup. Pure, except for
//! the addresses of this host.

use std::net::{IpAddr, UdpSocket};

use quorate_snapshot::inspect::Member;

/// etcd's default peer URL, which no other host can reach.
pub(super) const NOWHERE: &str = "http://localhost:2380";

/// Members by their names, with their peer URLs.
pub(super) type Members = Vec<(String, Vec<String>)>;

/// Parses a list of `NAME=URL`. An error contains the wrong part.
pub(super) fn members(parts: &[String]) -> Result<Members, String> {
    let mut members = Members::new();
    let mut taken = Vec::new();
    // Empty parts, as after a comma at the end, are ignored.
    for part in parts.iter().map(|part| part.trim()).filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').ok_or_else(|| format!("{part:?} is not NAME=URL"))?;
        let (name, url) = (name.trim().to_owned(), peer_url(url.trim())?);
        if name.is_empty() {
            return Err(format!("{part:?} has no name"));
        }
        if taken.contains(&url) {
            return Err(format!("{url} occurs twice: each URL belongs to one member"));
        }
        taken.push(url.clone());
        match members.iter_mut().find(|(known, _)| *known == name) {
            Some((_, urls)) => urls.push(url),
            None => members.push((name, vec![url])),
        }
    }
    if members.is_empty() { Err("it contains no member".to_owned()) } else { Ok(members) }
}

/// Checks a peer URL as etcd does: a scheme, a host and a port, and nothing after them. The result is in lower case,
/// because etcd derives ids from the exact text.
pub(super) fn peer_url(url: &str) -> Result<String, String> {
    let lower = url.to_ascii_lowercase();
    let rest = lower.strip_prefix("http://").or_else(|| lower.strip_prefix("https://"));
    let rest = rest.ok_or_else(|| format!("{url:?} does not begin with http:// or https://"))?;
    let no_port = || format!("{url:?} has no port; etcd's own is 2380");
    // An IPv6 address in brackets contains colons.
    let (host, port) = rest.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).ok_or_else(no_port)?;
    let digits = port.find(|c: char| !c.is_ascii_digit()).unwrap_or(port.len());
    let (number, behind) = port.split_at(digits);
    if host.contains('/') || number.is_empty() {
        return Err(no_port());
    }
    if !behind.is_empty() {
        return Err(format!("{url:?} has {behind:?} behind the port, which etcd does not accept"));
    }
    let numbered = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let name = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
    let named = !host.is_empty() && host.chars().all(name);
    if !(named || numbered.is_some_and(|host| host.parse::<std::net::Ipv6Addr>().is_ok())) {
        return Err(format!("{url:?} has no host name or address; an IPv6 address must be in brackets"));
    }
    if number.parse::<u16>().is_ok_and(|port| port > 0) {
        Ok(lower)
    } else {
        Err(format!("{url:?} has no port of 1 to 65535"))
    }
}

/// The member in the backup that belongs to this host: the one with this name, the only one, or the one with an address
/// of this host. None if it is ambiguous.
pub(super) fn found(known: &[Member], name: Option<&str>, here: impl Fn(&str) -> bool) -> Option<Member> {
    let usable = || known.iter().filter(|member| !member.peer_urls.is_empty());
    let named = usable().find(|member| Some(member.name.as_str()) == name);
    let only = || usable().next().filter(|_| usable().count() == 1);
    let local = || usable().find(|member| member.peer_urls.iter().any(|url| here(url)));
    named.or_else(only).or_else(local).cloned()
}

/// Whether a URL contains an address of this host. Host names are not resolved: DNS may be down during a restore.
pub(super) fn here(url: &str) -> bool {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() else { return false };
    // Nothing is sent: only an address of this host can be bound.
    !address.is_unspecified() && UdpSocket::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Members, String> {
        members(&text.split(',').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn a_blank_or_a_capital_is_forgiven() {
        let good = [
            "a=http://10.0.0.1:2380, b=http://10.0.0.2:2380",
            "a= http://10.0.0.1:2380 ,b = http://10.0.0.2:2380,",
            "a=HTTP://10.0.0.1:2380,b=http://10.0.0.2:2380",
        ];
        let all = good.map(|text| parsed(text).unwrap());
        assert!(all.iter().all(|members| *members == all[0] && members.len() == 2), "{all:?}");
        let same = |url: &str, other: &str| assert_eq!(peer_url(url).unwrap(), other);
        same("https://Etcd-0.Example.COM:2380", "https://etcd-0.example.com:2380");
        same("https://[2001:DB8::1]:2380", "https://[2001:db8::1]:2380");
    }

    #[test]
    fn what_etcd_would_not_take_is_named() {
        let bad = [
            ("a=10.0.0.1:2380", "http://"),
            ("a=http://10.0.0.1", "no port"),
            ("a=http://[2001:db8::1]", "no port"),
            ("a=http://10.0.0.1:2380/", "behind the port"),
            ("a=http://10.0.0.1:2380/raft", "behind the port"),
            ("a=http://10.0.0.1:2380?x", "behind the port"),
            ("a=http://10.0.0.1/x:2380", "no port"),
            ("a=http://10.0.0.1:0", "1 to 65535"),
            ("a=http://10.0.0.1:70000", "1 to 65535"),
            ("a=http://2001:db8::1:2380", "brackets"),
            ("a=http://:2380", "no host"),
            ("a=http://me@a:2380", "no host"),
            ("a=http://h:1,b=http://H:1", "twice"),
            ("a=http://h:1,a=http://h:1", "twice"),
            ("http://10.0.0.1:2380", "NAME=URL"),
            ("=http://10.0.0.1:2380", "no name"),
            (",", "no member"),
        ];
        for (text, why) in bad {
            let error = parsed(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn the_backup_reports_who_this_host_is() {
        let member = |name: &str, url: &str| Member {
            id: 1,
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            learner: false,
        };
        let three =
            [member("a", "http://192.0.2.1:1"), member("b", "http://127.0.0.1:1"), member("c", "http://c:1")];
        let name = |known: &[Member], name| found(known, name, here).map(|member| member.name);
        assert_eq!(name(&three, Some("c")).as_deref(), Some("c"));
        assert_eq!(name(&three, None).as_deref(), Some("b"));
        assert_eq!(name(&three[..1], Some("other")).as_deref(), Some("a"));
        assert_eq!(name(&[three[0].clone(), three[2].clone()], None), None);
        assert_eq!(name(&[], None), None);
    }
}
