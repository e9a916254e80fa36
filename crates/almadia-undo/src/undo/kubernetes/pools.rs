//! Reads the API server's ranges of cluster IPs and node ports, and reserves addresses.
//!
//! A range is a ServiceCIDR, or a RangeAllocation with a bitmap of the addresses in use. The API server repairs a bitmap
//! only every three minutes, and until then could give the address of a restored Service to another one.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use almadia_client::error::CommandError;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use super::content::{items, text};
use super::inventory::Inventory;
use super::planner::Planner;
use crate::undo::step::{UndoAction, UndoStep};

/// Maximum number of host bits. The rest of a larger network is ignored, as the API server's IPv6 bitmap does.
const IPV6_HOST_BITS_MAX: u32 = 16;
const IPV4_HOST_BITS_MAX: u32 = 20;

/// An address that only one Service may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum ServiceAddress {
    ClusterIp(IpAddr),
    NodePort(u16),
}

/// Consecutive addresses of one family.
pub(super) struct AddressPool {
    first: ServiceAddress,
    count: usize,
    /// One bit for each address in use, starting with the least significant bit of the first byte.
    bitmap: Vec<u8>,
}

impl ServiceAddress {
    /// Parses a field of a Service; `None` if it is unset or the Service is headless.
    pub fn from_json(field: &Value) -> Option<Self> {
        match field.as_u64() {
            Some(port @ 1..) => port.try_into().ok().map(Self::NodePort),
            _ => text(field).parse().ok().map(Self::ClusterIp),
        }
    }

    /// The value for a field of a Service.
    pub fn to_json(self) -> Value {
        match self {
            Self::ClusterIp(ip) => ip.to_string().into(),
            Self::NodePort(port) => port.into(),
        }
    }

    fn number(self) -> u128 {
        match self {
            Self::ClusterIp(IpAddr::V4(ip)) => ip.to_bits().into(),
            Self::ClusterIp(IpAddr::V6(ip)) => ip.to_bits(),
            Self::NodePort(port) => port.into(),
        }
    }

    /// The address of the same family with this number.
    fn with_number(self, number: u128) -> Self {
        match self {
            Self::ClusterIp(IpAddr::V4(_)) => Self::ClusterIp(Ipv4Addr::from_bits(number as u32).into()),
            Self::ClusterIp(IpAddr::V6(_)) => Self::ClusterIp(Ipv6Addr::from_bits(number).into()),
            Self::NodePort(_) => Self::NodePort(number as u16),
        }
    }
}

impl fmt::Display for ServiceAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterIp(ip) => write!(formatter, "cluster IP {ip}"),
            Self::NodePort(port) => write!(formatter, "node port {port}"),
        }
    }
}

impl AddressPool {
    /// The pools of a cluster.
    pub fn all(state: &Inventory) -> Result<Vec<Self>, CommandError> {
        let mut pools = Vec::new();
        for entry in state
            .of("servicecidrs")
            .chain(state.of("ranges"))
            .filter(|entry| !entry.is_terminating())
        {
            let object = entry.object()?;
            pools.extend(
                items(&object["spec"]["cidrs"])
                    .iter()
                    .filter_map(|cidr| Self::parse(text(cidr))),
            );
            pools.extend(Self::from_allocation(&object));
        }
        Ok(pools)
    }

    /// The unallocated addresses of the same family, highest first, because people choose static ones from the lowest.
    pub fn substitutes(&self, address: ServiceAddress) -> impl Iterator<Item = ServiceAddress> {
        let count = if self.has_family(address) { self.count } else { 0 };
        let free = (0..count).rev().filter(|offset| !self.is_allocated(*offset));
        free.map(|offset| self.first.with_number(self.first.number() + offset as u128))
    }

    fn from_allocation(object: &Value) -> Option<Self> {
        let mut bitmap = BASE64_STANDARD.decode(text(&object["data"])).ok()?;
        // The API server stores the bitmap as a big-endian integer.
        bitmap.reverse();
        Some(Self {
            bitmap,
            ..Self::parse(text(&object["range"]))?
        })
    }

    /// Parses `30000-32767` or `10.96.0.0/12`. The first and the last address of a network are left out.
    fn parse(range: &str) -> Option<Self> {
        let (first, count) = if let Some((first, last)) = range.split_once('-') {
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            (ServiceAddress::NodePort(first), (first..=last).len())
        } else {
            let (network, prefix_bits) = range.split_once('/')?;
            let ip: IpAddr = network.parse().ok()?;
            let (bits, bits_max) = if ip.is_ipv4() {
                (32_u32, IPV4_HOST_BITS_MAX)
            } else {
                (128, IPV6_HOST_BITS_MAX)
            };
            let host_bits = bits.checked_sub(prefix_bits.parse().ok()?)?.min(bits_max);
            let network = ServiceAddress::ClusterIp(ip);
            (
                network.with_number((network.number() >> host_bits << host_bits) | 1),
                (1_usize << host_bits).saturating_sub(2),
            )
        };
        Some(Self {
            first,
            count,
            bitmap: Vec::new(),
        })
    }

    fn has_family(&self, address: ServiceAddress) -> bool {
        self.first.with_number(0) == address.with_number(0)
    }

    fn is_allocated(&self, offset: usize) -> bool {
        self.bitmap
            .get(offset / 8)
            .is_some_and(|byte| byte & (1 << (offset % 8)) != 0)
    }

    /// Marks an address as in use, if it belongs to the pool.
    fn allocate(&mut self, address: ServiceAddress) {
        let offset = address.number().wrapping_sub(self.first.number());
        if self.has_family(address) && offset < self.count as u128 {
            let byte = offset as usize / 8;
            self.bitmap.resize(self.bitmap.len().max(byte + 1), 0);
            self.bitmap[byte] |= 1 << (offset % 8);
        }
    }
}

/// Returns the guarded writes that mark the addresses as in use in the API server's bitmaps.
pub(super) fn reservations(
    planner: &Planner,
    addresses: &[ServiceAddress],
) -> Result<Vec<UndoStep>, CommandError> {
    let mut steps = Vec::new();
    for entry in planner.current.of("ranges") {
        let Some(mut pool) = AddressPool::from_allocation(&entry.object()?) else {
            continue;
        };
        let before = pool.bitmap.clone();
        addresses.iter().for_each(|address| pool.allocate(*address));
        if pool.bitmap != before {
            pool.bitmap.reverse();
            let data = BASE64_STANDARD.encode(pool.bitmap).into();
            let value = almadia_kube::edit(&entry.value()?, &["data"], Some(&data)).map_err(|error| {
                CommandError::failed(format!("cannot reserve the addresses of Services: {error}"))
            })?;
            steps.push(UndoStep {
                value: super::readable::encrypt(planner, entry, value.into())?,
                guard: entry.mod_revision,
                ..UndoStep::new(&entry.key, UndoAction::Revert, "")
            });
        }
    }
    Ok(steps)
}
