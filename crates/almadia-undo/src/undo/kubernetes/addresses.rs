//! Replaces the cluster IPs and node ports that another Service has taken.

use std::collections::{BTreeMap, HashMap, HashSet};

use almadia_client::error::CommandError;
use bytes::Bytes;
use serde_json::Value;

use super::amend::Amendments;
use super::content::{items, text};
use super::inventory::SERVICES;
use super::planner::{ObjectDecision, ObjectDecisions, Planner, writes};
use super::pools::{AddressPool, ServiceAddress};
use crate::undo::request::describe;

/// Replaces the addresses that are in use, or objects to the Service if no other is free.
pub(super) fn assign<'a>(
    planner: &'a Planner,
    verdicts: &ObjectDecisions<'a>,
    amendments: &mut Amendments<'a>,
) -> Result<(), CommandError> {
    if writes(verdicts, SERVICES).next().is_none() {
        return Ok(());
    }
    let (scope, holders) = (&planner.current.scope, holders(planner, verdicts)?);
    let (pools, mut used) = (
        AddressPool::all(&planner.current)?,
        HashSet::<_>::from_iter(holders.keys().copied()),
    );
    for entry in writes(verdicts, SERVICES) {
        used.extend(of_service(&entry.object()?).into_keys());
    }
    for entry in writes(verdicts, SERVICES) {
        let amendment = amendments.entry(&entry.key).or_default();
        if entry.is_encrypted() || !scope.is_unrestricted() {
            amendment
                .remarks
                .push("cannot check whether its addresses are in use".to_owned());
        }
        let current = planner.current.get(&entry.key).map(|current| current.object());
        let kept = of_service(&current.transpose()?.unwrap_or_default());
        for (address, paths) in of_service(&entry.object()?) {
            let Some(holder) = holders.get(&address).filter(|_| !kept.contains_key(&address)) else {
                continue;
            };
            let cause = format!("its {address} is in use by {}", describe(&scope.layout, holder));
            let mut candidates = pools.iter().flat_map(|pool| pool.substitutes(address));
            let Some(free) = candidates.find(|candidate| used.insert(*candidate)) else {
                amendment.objection = Some(format!("{cause}, and no free one was found"));
                break;
            };
            for path in paths {
                amendment.set(&Vec::from_iter(path.split('/')), Some(free.to_json()));
            }
            amendment.remarks.push(format!("gets the {free} because {cause}"));
        }
    }
    Ok(())
}

/// Returns the addresses of a Service, each with the paths of its fields. TCP and UDP may share a node port.
pub(super) fn of_service(service: &Value) -> BTreeMap<ServiceAddress, Vec<String>> {
    let indexes = |list: &str| 0..items(&service["spec"][list]).len();
    let paths = ["spec/clusterIP", "spec/healthCheckNodePort"]
        .map(str::to_owned)
        .into_iter()
        .chain(indexes("clusterIPs").map(|at| format!("spec/clusterIPs/{at}")))
        .chain(indexes("ports").map(|at| format!("spec/ports/{at}/nodePort")));
    let mut addresses = BTreeMap::<_, Vec<_>>::new();
    for path in paths {
        if let Some(address) = service
            .pointer(&format!("/{path}"))
            .and_then(ServiceAddress::from_json)
        {
            addresses.entry(address).or_default().push(path);
        }
    }
    addresses
}

/// Maps the addresses of the Services that the plan does not write to their keys.
fn holders(
    planner: &Planner,
    verdicts: &ObjectDecisions<'_>,
) -> Result<HashMap<ServiceAddress, Bytes>, CommandError> {
    let mut holders = HashMap::new();
    // The API server creates an IPAddress before the Service.
    for entry in planner.current.of("ipaddresses") {
        let parent = &entry.object()?["spec"]["parentRef"];
        let key = match text(&parent["resource"]) {
            "services" => {
                planner
                    .current
                    .scope
                    .key(SERVICES, parent["namespace"].as_str(), text(&parent["name"]))
            }
            _ => entry.key.clone(),
        };
        if !verdicts.get(&key).is_some_and(ObjectDecision::is_write) {
            holders.extend(entry.name.parse().map(|ip| (ServiceAddress::ClusterIp(ip), key)));
        }
    }
    for entry in planner.untouched(verdicts, SERVICES) {
        holders.extend(
            of_service(&entry.object()?)
                .into_keys()
                .map(|address| (address, entry.key.clone())),
        );
    }
    Ok(holders)
}
