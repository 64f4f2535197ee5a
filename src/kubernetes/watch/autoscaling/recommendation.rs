//! The resources that a VerticalPodAutoscaler asks for, within its policy. Pure.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use quorate_api::crd;
use quorate_api::workload::Resources;
use quorate_core::federation::quantity::amount;
use serde_json::Value;

use crate::objects::ETCD;

/// A request within the recommended range is raised once the target is this much higher.
const RAISE_FROM: f64 = 1.1;
/// The recommender moves its bounds every minute. A smaller relative change causes no reconcile.
const NOISE: f64 = 0.05;

/// The amounts of one resource.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Range {
    lower: f64,
    target: f64,
    upper: f64,
}

/// The spec of the autoscaler.
#[derive(Debug, PartialEq)]
pub(super) struct Policy {
    pub(super) federation: String,
    pub(super) may_restart: bool,
    scales_limits: bool,
    /// `minAllowed` and `maxAllowed` of each controlled resource.
    allowed: BTreeMap<&'static str, (f64, f64)>,
    /// For each entry the target of one of its resources has to be on this side of the request.
    requirements: Vec<(Vec<String>, Ordering)>,
}

/// The recommendation for the container of etcd.
#[derive(Debug, PartialEq)]
pub(crate) struct Recommendation {
    pub(super) policy: Policy,
    ranges: BTreeMap<&'static str, Range>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn container<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    items(list).find(|one| one["containerName"] == name)
}

fn number(quantity: &Value) -> Option<f64> {
    quantity
        .as_f64()
        .or_else(|| amount(quantity.as_str()?))
        .filter(|number| number.is_finite() && *number > 0.0)
}

fn given(all: &BTreeMap<String, String>, name: &str) -> Option<f64> {
    amount(all.get(name)?).filter(|number| *number > 0.0)
}

fn quantity(name: &str, number: f64) -> String {
    if name == "cpu" { format!("{:.0}m", number * 1e3) } else { format!("{number:.0}") }
}

impl Policy {
    fn of(spec: &Value, gardener: bool) -> Option<Self> {
        let target = &spec["targetRef"];
        let kind = (target["apiVersion"].as_str()?.split('/').next()?, target["kind"].as_str()?);
        let ours = kind == (crd::GROUP, crd::KIND) || (gardener && kind == ("druid.gardener.cloud", "Etcd"));
        let may_restart = match spec["updatePolicy"]["updateMode"].as_str() {
            None | Some("Auto" | "Recreate" | "InPlaceOrRecreate") => true,
            Some("InPlace") => false,
            Some(_) => return None,
        };
        let policies = &spec["resourcePolicy"]["containerPolicies"];
        let policy = container(policies, ETCD).or_else(|| container(policies, "*")).unwrap_or(&Value::Null);
        if !ours || policy["mode"] == "Off" {
            return None;
        }
        let listed = &policy["controlledResources"];
        let controlled = ["cpu", "memory"]
            .into_iter()
            .filter(|name| listed.is_null() || items(listed).any(|one| one == name));
        let bound = |field: &str, name: &str, otherwise| number(&policy[field][name]).unwrap_or(otherwise);
        let requirement = |one: &Value| {
            let higher = one["changeRequirement"] == "TargetHigherThanRequests";
            let names = items(&one["resources"]).filter_map(Value::as_str).map(str::to_owned).collect();
            (names, if higher { Ordering::Greater } else { Ordering::Less })
        };
        Some(Self {
            federation: target["name"].as_str()?.to_owned(),
            may_restart,
            scales_limits: policy["controlledValues"] != "RequestsOnly",
            allowed: controlled
                .map(|name| (name, (bound("minAllowed", name, 0.0), bound("maxAllowed", name, f64::MAX))))
                .collect(),
            requirements: items(&spec["updatePolicy"]["evictionRequirements"]).map(requirement).collect(),
        })
    }
}

impl Recommendation {
    /// None unless the autoscaler updates the members of a federation. Its policy holds also before it recommends anything.
    pub(super) fn of(autoscaler: &Value, gardener: bool) -> Option<Self> {
        let policy = Policy::of(&autoscaler["spec"], gardener)?;
        let found = container(&autoscaler["status"]["recommendation"]["containerRecommendations"], ETCD)
            .unwrap_or(&Value::Null);
        let ranges = policy.allowed.iter().filter_map(|(name, (least, most))| {
            let of = |field: &str| number(&found[field][name]).map(|number| number.max(*least).min(*most));
            let target = of("target")?;
            Some((
                *name,
                Range {
                    lower: of("lowerBound").unwrap_or(target),
                    target,
                    upper: of("upperBound").unwrap_or(target),
                },
            ))
        });
        Some(Self { ranges: ranges.collect(), policy })
    }

    pub(super) fn is_close_to(&self, other: &Self) -> bool {
        let close = |(a, b): (&Range, &Range)| {
            [(a.lower, b.lower), (a.target, b.target), (a.upper, b.upper)]
                .iter()
                .all(|(a, b)| (a - b).abs() < a * NOISE)
        };
        self.policy == other.policy
            && self.ranges.keys().eq(other.ranges.keys())
            && self.ranges.values().zip(other.ranges.values()).all(close)
    }

    /// The configured resources with the recommended amounts. `current` ones stay as long as they are good enough.
    pub(super) fn resources(&self, configured: &Resources, current: Option<&Resources>) -> Resources {
        let request = |name: &str| given(&current?.requests, name);
        let side = |name: &str| self.ranges.get(name)?.target.partial_cmp(&request(name).unwrap_or(0.0));
        let permitted = self
            .policy
            .requirements
            .iter()
            .all(|(names, wanted)| names.iter().any(|name| side(name) == Some(*wanted)));
        let mut next = configured.clone();
        for (&name, &Range { lower, target, upper }) in &self.ranges {
            let limit = given(&configured.limits, name);
            let stays =
                |now: &f64| !permitted || (*now >= lower && target < now * RAISE_FROM && *now <= upper);
            let mut wanted = request(name).filter(stays).unwrap_or(target);
            match limit {
                Some(limit) if self.policy.scales_limits => {
                    let ratio = limit / given(&configured.requests, name).unwrap_or(limit);
                    next.limits.insert(name.to_owned(), quantity(name, wanted * ratio));
                }
                Some(limit) => wanted = wanted.min(limit),
                None => {}
            }
            next.requests.insert(name.to_owned(), quantity(name, wanted));
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn autoscaler(update: &Value, mut policy: Value) -> Value {
        policy["containerName"] = json!("etcd");
        json!({
            "spec": {
                "targetRef": {"apiVersion": crd::API_VERSION, "kind": crd::KIND, "name": "main"}, "updatePolicy": update,
                "resourcePolicy": {"containerPolicies": [{"containerName": "*", "mode": "Off"}, policy]},
            },
            "status": {"recommendation": {"containerRecommendations": [{
                "containerName": "etcd", "lowerBound": {"memory": 400}, "target": {"memory": "500"}, "upperBound": {"memory": "1k"},
            }]}},
        })
    }

    fn memory(request: u32, limit: u32) -> Resources {
        serde_json::from_value(
            json!({"requests": {"cpu": "1", "memory": request}, "limits": {"memory": limit}}),
        )
        .unwrap()
    }

    #[test]
    fn a_member_gets_the_target_within_the_policy_and_then_keeps_it() {
        let (none, in_place) = (json!({}), json!({"updateMode": "InPlace"}));
        let upwards = json!({"evictionRequirements": [{"resources": ["cpu", "memory"], "changeRequirement": "TargetHigherThanRequests"}]});
        for (update, policy, current, (request, limit)) in [
            (&none, json!({}), None, (500, 1_500)),
            (&none, json!({}), Some(420), (500, 1_500)),
            (&none, json!({}), Some(480), (480, 1_440)),
            (&none, json!({}), Some(900), (900, 2_700)),
            (&none, json!({}), Some(2_000), (500, 1_500)),
            (&none, json!({"maxAllowed": {"memory": 450}}), Some(480), (450, 1_350)),
            (&none, json!({"minAllowed": {"memory": 600}}), Some(590), (600, 1_800)),
            (&none, json!({"controlledValues": "RequestsOnly"}), Some(100), (300, 300)),
            (&none, json!({"controlledResources": ["cpu"]}), Some(500), (100, 300)),
            (&upwards, json!({}), Some(100), (500, 1_500)),
            (&upwards, json!({}), Some(2_000), (2_000, 6_000)),
            (&in_place, json!({}), Some(2_000), (500, 1_500)),
        ] {
            let found = Recommendation::of(&autoscaler(update, policy), false).unwrap();
            let next = found.resources(&memory(100, 300), current.map(|now| memory(now, 3 * now)).as_ref());
            assert_eq!(next, memory(request, limit), "{found:?} {current:?}");
            assert_eq!(found.resources(&memory(100, 300), Some(&next)), next);
        }
    }

    #[test]
    fn only_an_autoscaler_that_updates_a_federation_counts() {
        let counts = |object: &Value, gardener| Recommendation::of(object, gardener).is_some();
        for (mode, container) in [("Off", "Auto"), ("Initial", "Auto"), ("Recreate", "Off")] {
            assert!(!counts(&autoscaler(&json!({"updateMode": mode}), json!({"mode": container})), true));
        }
        let mut object = autoscaler(&json!({}), json!({}));
        object["spec"]["targetRef"] =
            json!({"apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd", "name": "main"});
        object["status"].take();
        assert!(counts(&object, true) && !counts(&object, false));
    }
}
