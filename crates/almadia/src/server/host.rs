//! Finds this machine's address in the network of its default route, as etcd does.
//!
//! It reads Linux's files under `/proc/net`.

use std::net::Ipv4Addr;

/// Returns this machine's address; `None` without a default route.
pub fn own_address(read: impl Fn(&str) -> Option<String>) -> Option<String> {
    let routes = read("/proc/net/route")?;
    let addresses = read("/proc/net/fib_trie")?;
    chosen(&routes, &addresses).map(|address| address.to_string())
}

/// One line of the routing table.
struct Route<'a> {
    interface: &'a str,
    destination: u32,
    mask: u32,
}

impl<'a> Route<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        // The kernel prints the address as one number in this machine's byte order.
        let number = |word: &str| u32::from_str_radix(word, 16).ok().map(u32::to_ne_bytes);
        Some(Self {
            interface: words.first()?,
            destination: u32::from_be_bytes(number(words.get(1)?)?),
            mask: u32::from_be_bytes(number(words.get(7)?)?),
        })
    }
}

/// Returns the first local address in a subnet of the default route's interface.
fn chosen(routes: &str, addresses: &str) -> Option<Ipv4Addr> {
    let routes: Vec<Route> = routes.lines().skip(1).filter_map(Route::parse).collect();
    let default = routes.iter().find(|route| route.mask == 0)?;
    let is_near = |address: &Ipv4Addr| {
        let mut near = routes
            .iter()
            .filter(|route| route.mask != 0 && route.interface == default.interface);
        near.any(|route| address.to_bits() & route.mask == route.destination)
    };
    local(addresses).find(is_near)
}

/// Parses the local addresses, each of which is on the line before `/32 host LOCAL`.
fn local(addresses: &str) -> impl Iterator<Item = Ipv4Addr> {
    let lines = addresses.lines().zip(addresses.lines().skip(1));
    lines.filter_map(|(line, next)| {
        let address = line.trim().strip_prefix("|-- ")?;
        (next.trim() == "/32 host LOCAL")
            .then(|| address.parse().ok())
            .flatten()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    const ROUTES: &str = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                          docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n\
                          eth0\t00000000\t010200C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
                          eth0\t000200C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";

    const ADDRESSES: &str = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 127.0.0.1\n        /32 host LOCAL\n     |-- 172.17.0.1\n        \
                             /32 host LOCAL\n     |-- 192.0.2.0\n        /24 link UNICAST\n     |-- 192.0.2.7\n        /32 host LOCAL\n";

    #[cfg(target_endian = "little")]
    #[test]
    fn picks_address_of_default_route() {
        assert_eq!(chosen(ROUTES, ADDRESSES), Some(Ipv4Addr::new(192, 0, 2, 7)));
        let without_default: String = ROUTES.lines().take(2).map(|line| format!("{line}\n")).collect();
        assert_eq!(chosen(&without_default, ADDRESSES), None);
    }

    #[test]
    fn malformed_input_gives_no_address() {
        assert_eq!(chosen("", ""), None);
        assert_eq!(chosen("Iface\neth0 zz\n", ADDRESSES), None);
        assert_eq!(own_address(|_| None), None);
    }
}
