//! Skips objects whose disk, pod network or external address another object has taken.

use std::collections::HashMap;

use almadia_client::error::CommandError;

use super::amend::Amendments;
use super::content::{items, text};
use super::inventory::{Entry, SERVICES, VOLUMES};
use super::planner::{ObjectDecisions, Planner, writes};
use crate::undo::request::describe;

/// Objects to each write that would take something that is in use and has no substitute.
pub(super) fn check<'a>(
    planner: &'a Planner,
    verdicts: &ObjectDecisions<'a>,
    amendments: &mut Amendments<'a>,
) -> Result<(), CommandError> {
    for resource in [SERVICES, VOLUMES, "minions"] {
        if writes(verdicts, resource).next().is_none() {
            continue;
        }
        let mut holders = HashMap::new();
        for entry in planner.untouched(verdicts, resource) {
            // Sharing that existed at the point is intended.
            let shared = held(planner.earlier.get(&entry.key))?;
            let taken = held(Some(entry))?
                .into_iter()
                .filter(|name| !shared.contains(name));
            holders.extend(taken.map(|name| (name, &entry.key)));
        }
        // An existing Node keeps its own network.
        let takes = |entry: &&Entry| resource != "minions" || planner.current.get(&entry.key).is_none();
        for entry in writes(verdicts, resource).filter(takes) {
            let kept = held(planner.current.get(&entry.key))?;
            for name in held(Some(entry))?.iter().filter(|name| !kept.contains(name)) {
                if let Some(holder) = holders.get(name) {
                    let holder = describe(&planner.current.scope.layout, holder);
                    amendments.entry(&entry.key).or_default().objection =
                        Some(format!("its {name} is in use by {holder}"));
                }
            }
        }
    }
    Ok(())
}

/// Describes everything that the object holds.
fn held(entry: Option<&Entry>) -> Result<Vec<String>, CommandError> {
    let object = entry.map(Entry::object).transpose()?.unwrap_or_default();
    let spec = &object["spec"];
    let mut held = Vec::from_iter(
        items(&spec["podCIDRs"])
            .iter()
            .map(|cidr| format!("pod network {}", text(cidr))),
    );
    if let Some(handle) = spec["csi"]["volumeHandle"].as_str() {
        held.push(format!("disk {handle} of {}", text(&spec["csi"]["driver"])));
    }
    for address in items(&spec["externalIPs"])
        .iter()
        .chain(spec.get("loadBalancerIP"))
    {
        let ports = items(&spec["ports"]).iter();
        held.extend(ports.map(|port| {
            format!(
                "port {}/{} on {}",
                port["port"],
                text(&port["protocol"]),
                text(address)
            )
        }));
    }
    Ok(held)
}
