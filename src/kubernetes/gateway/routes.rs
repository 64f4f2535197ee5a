//! Which names the gateway forwards, and to which Services. Pure.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::Service;
use kube::runtime::watcher::Event;

use crate::names;
use crate::objects::port;

/// What a client has sent before anything is encrypted.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) name: String,
    /// It offers HTTP/2, as gRPC does and raft does not.
    pub(super) http2: bool,
}

struct Route {
    address: IpAddr,
    peers: bool,
    clients: bool,
    /// The list that is being read contains it.
    listed: bool,
}

/// The routes of one watch, by `<host>.<namespace>`.
#[derive(Default)]
pub(super) struct Routes {
    all: HashMap<String, Route>,
    /// Whether the first list is read.
    pub(super) complete: bool,
}

fn key(service: &Service) -> Option<String> {
    let host = service.metadata.name.as_ref()?.strip_suffix(names::GATEWAY_SUFFIX)?;
    Some(format!("{host}.{}", service.metadata.namespace.as_ref()?))
}

/// Only a Service with a selector is sure to lead to pods of its own namespace.
fn route(service: &Service) -> Option<Route> {
    let spec = service
        .spec
        .as_ref()
        .filter(|spec| spec.selector.as_ref().is_some_and(|labels| !labels.is_empty()))?;
    let has = |number: u16| spec.ports.iter().flatten().any(|port| port.port == i32::from(number));
    Some(Route {
        address: spec.cluster_ip.as_ref()?.parse().ok()?,
        peers: has(port::MEMBER.peer),
        clients: has(port::MEMBER.client),
        listed: true,
    })
}

impl Routes {
    /// Follows a watch. While that is interrupted or lists again, all routes stay.
    pub(super) fn apply(&mut self, event: &Event<Service>) {
        match event {
            Event::Init => self.all.values_mut().for_each(|route| route.listed = false),
            Event::InitApply(service) | Event::Apply(service) | Event::Delete(service) => {
                let Some(key) = key(service) else { return };
                match route(service).filter(|_| !matches!(event, Event::Delete(_))) {
                    Some(route) => self.all.insert(key, route),
                    None => self.all.remove(&key),
                };
            }
            Event::InitDone => {
                self.all.retain(|_, route| route.listed);
                self.complete = true;
            }
        }
    }

    /// Whether no member is known to be behind the gateway.
    pub(super) fn is_empty(&self) -> bool {
        self.complete && self.all.is_empty()
    }

    /// The backend for `<host>.<namespace>`, which `.svc` and the domain of any cluster may follow.
    pub(super) fn backend(&self, Hello { name, http2 }: &Hello) -> Option<SocketAddr> {
        let mut labels = name.split('.');
        let key = format!("{}.{}", labels.next()?, labels.next()?);
        let route = self.all.get(&key).filter(|_| labels.next().is_none_or(|label| label == "svc"))?;
        let port = if route.peers && !http2 {
            Some(port::MEMBER.peer)
        } else {
            route.clients.then_some(port::MEMBER.client)
        };
        Some(SocketAddr::new(route.address, port?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(host: &str, ports: &[u16]) -> Service {
        let ports: Vec<_> = ports.iter().map(|port| json!({"port": port})).collect();
        let metadata = json!({"name": format!("{host}-gateway"), "namespace": "a"});
        let spec = json!({"clusterIP": "10.96.0.7", "selector": {"a": "b"}, "ports": ports});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    fn port(routes: &Routes, name: &str, http2: bool) -> Option<u16> {
        routes.backend(&Hello { name: name.to_owned(), http2 }).map(|backend| backend.port())
    }

    #[test]
    fn only_the_names_of_members_are_forwarded() {
        let (mut routes, mut open) = (Routes::default(), service("open", &[2380]));
        open.spec.as_mut().unwrap().selector = None;
        for service in [
            service("main-east-0", &[2380, 2379]),
            service("main-client", &[2379]),
            service("local-east-0", &[2380]),
            service("web", &[443]),
            open,
        ] {
            routes.apply(&Event::Apply(service));
        }
        assert_eq!(
            [false, true].map(|http2| port(&routes, "main-east-0.a.svc", http2)),
            [Some(2380), Some(2379)]
        );
        assert_eq!([false, true].map(|http2| port(&routes, "local-east-0.a.svc", http2)), [Some(2380), None]);
        for name in ["main-client.a", "main-client.a.svc", "main-client.a.svc.cluster.local"] {
            assert_eq!(port(&routes, name, false), Some(2379), "{name}");
        }
        for name in [
            "",
            "main-client",
            "main-client.b.svc",
            "main-client.a.com",
            "main-west-0.a.svc",
            "web.a.svc",
            "open.a.svc",
        ] {
            assert_eq!(port(&routes, name, false), None, "{name}");
        }
    }

    #[test]
    fn a_route_ends_with_its_service_and_not_with_the_watch() {
        let (mut routes, member) = (Routes::default(), || service("m", &[2380]));
        let events = [
            Event::Apply(member()),
            Event::Init,
            Event::InitDone,
            Event::InitApply(member()),
            Event::InitDone,
            Event::Delete(member()),
        ];
        let known = events.map(|event| {
            routes.apply(&event);
            port(&routes, "m.a.svc", false).is_some()
        });
        assert_eq!(known, [true, true, false, true, true, false]);
    }
}
