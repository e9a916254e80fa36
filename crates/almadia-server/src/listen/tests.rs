//! Tests address families and the backlog on real sockets.

use super::*;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tokio::net::TcpStream;

const V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

async fn bind_hosts(hosts: &[&str], port: u16) -> Result<Vec<BoundListener>, ListenError> {
    let urls: Vec<String> = hosts.iter().map(|host| format!("http://{host}:{port}")).collect();
    bind(&parse(&urls).unwrap()).await
}

/// Connects to `host` and returns the source address that the listener reports.
async fn source_seen(listener: &BoundListener, host: IpAddr) -> IpAddr {
    let _client = TcpStream::connect((host, listener.address().unwrap().port()))
        .await
        .unwrap();
    listener.accept().await.1.unwrap().ip()
}

fn has_ipv6() -> bool {
    let has = std::net::TcpListener::bind((V6, 0)).is_ok();
    if !has {
        // Directly to stderr: the test harness hides what a passing test prints.
        let _ = writeln!(std::io::stderr(), "\nSKIPPED: IPv6: this machine has no ::1\n");
    }
    has
}

/// Binds the hosts to one port. Another process may take a free port first, so several are tried.
async fn bind_to_one_port(hosts: &[&str]) -> Vec<BoundListener> {
    for _ in 0..20 {
        let port = addresses(&bind_hosts(&["[::]"], 0).await.unwrap())[0].port();
        if let Ok(listeners) = bind_hosts(hosts, port).await {
            return listeners;
        }
    }
    panic!("cannot bind {hosts:?} to one port");
}

/// As in Go, either wildcard accepts both families. Addresses are reported in canonical form.
#[tokio::test]
async fn wildcards_accept_both_address_families() {
    for host in ["0.0.0.0", "[::]"] {
        let listener = bind_hosts(&[host], 0).await.unwrap().remove(0);
        assert_eq!(source_seen(&listener, V4).await, V4);
        if has_ipv6() {
            assert_eq!(source_seen(&listener, V6).await, V6);
            assert!(listener.urls()[0].starts_with(&format!("http://{host}:")));
        }
    }
}

/// Separate IPv4 and IPv6 URLs can use the same port, in either order.
#[tokio::test]
async fn wildcard_shares_port_with_url_of_other_family() {
    if !has_ipv6() {
        return;
    }
    for (hosts, clients) in [
        (["0.0.0.0", "[::]"], [V4, V6]),
        (["[::]", "0.0.0.0"], [V6, V4]),
        (["0.0.0.0", "[::1]"], [V4, V6]),
        (["[::]", "127.0.0.1"], [V6, V4]),
    ] {
        let listeners = bind_to_one_port(&hosts).await;
        for (listener, client) in listeners.iter().zip(clients) {
            assert_eq!(source_seen(listener, client).await, client, "{hosts:?}");
        }
    }
}

#[tokio::test]
async fn wildcard_binds_when_other_address_family_is_in_use() {
    if !has_ipv6() {
        return;
    }
    let mut taken = bind_to_one_port(&["[::1]", "0.0.0.0"]).await;
    let port = addresses(&taken)[0].port();
    for host in ["0.0.0.0", "[::]"] {
        let error = bind_hosts(&[host], port).await.unwrap_err().to_string();
        assert!(error.contains("Stop the process that listens there"), "{error}");
    }
    taken.pop();
    let listener = bind_hosts(&["0.0.0.0"], port).await.unwrap().remove(0);
    assert_eq!(source_seen(&listener, V4).await, V4);
}

/// A burst of connections to a busy member is queued even if it exceeds the library's default backlog of 128.
#[tokio::test]
async fn backlog_uses_system_limit() {
    let system_max = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
    let listener = bind_hosts(&["127.0.0.1"], 0).await.unwrap().remove(0);
    let mut clients = Vec::new();
    for _ in 0..system_max.trim().parse::<usize>().unwrap().min(200) {
        // Nothing accepts, so a connection beyond the backlog never completes.
        let connected = timeout(
            Duration::from_secs(30),
            TcpStream::connect(listener.address().unwrap()),
        );
        clients.push(connected.await.expect("the backlog is full").unwrap());
    }
}
