//! Watches objects without end, and logs each interruption once.

pub(crate) mod autoscaling;
pub(crate) mod cache;
pub mod index;
pub(crate) mod objects;
pub mod pod_problems;
pub(crate) mod record_watch;
mod refusals;

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures::stream::BoxStream;
use futures::{StreamExt as _, future};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource};
use quorate_link::causes::chain;
use quorate_link::repeats::Failing;
use serde::de::DeserializeOwned;

/// The API server has compacted the position of a watch. That is normal for objects that rarely change: a list follows.
pub const EXPIRED: u16 = 410;

/// The namespaces of some watches; none stands for all.
#[derive(Default)]
pub(crate) struct Namespaces(BTreeSet<Option<String>>);

impl Namespaces {
    /// Returns whether it is new.
    pub(crate) fn insert(&mut self, watched: Option<&str>) -> bool {
        self.0.insert(watched.map(str::to_owned))
    }

    pub(crate) fn contains(&self, namespace: &str) -> bool {
        self.0.contains(&None) || self.0.contains(&Some(namespace.to_owned()))
    }
}

/// The events of these objects. `meanwhile` tells the operator what an interruption means.
pub(crate) fn events_of<K>(
    api: Api<K>,
    config: watcher::Config,
    meanwhile: &'static str,
) -> BoxStream<'static, watcher::Event<K>>
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let (objects, failing) = (api.resource_url().to_owned(), Failing::default());
    let logged = move |event: watcher::Result<watcher::Event<K>>| {
        match &event {
            // Comes before each attempt to list, also before one that fails.
            Ok(watcher::Event::Init) => {}
            Ok(_) if failing.is_over() => tracing::info!(objects, "watched again"),
            Err(watcher::Error::WatchError(status)) if status.code == EXPIRED => {}
            Err(error) if failing.is_new(&chain(error)) => {
                tracing::warn!(objects, error = chain(error), "cannot be watched; {meanwhile}");
            }
            Ok(_) | Err(_) => {}
        }
        future::ready(event.ok())
    };
    watcher(api, config).default_backoff().filter_map(logged).boxed()
}
