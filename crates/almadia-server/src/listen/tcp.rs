//! Binds TCP sockets like Go, with dual-stack wildcards and the system's maximum backlog.

use rustix::io::Errno;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpListener, TcpSocket};
use tracing::{info, warn};

/// The requested listen backlog, which the kernel caps at `net.core.somaxconn`.
pub(super) const BACKLOG: i32 = i32::MAX;

/// The address families on which a wildcard address listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressFamilies {
    Both,
    /// Only the address's own family, because another URL uses the same port.
    Own,
}

/// Returns the listener, and the given address with the port that was bound.
pub(super) fn bind(address: SocketAddr, families: AddressFamilies) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = if address.ip().is_unspecified() && families == AddressFamilies::Both {
        bind_wildcard(address)?
    } else {
        listen(address, AddressFamilies::Own)?
    };
    let mut bound = listener.local_addr()?;
    if address.is_ipv4() {
        bound.set_ip(address.ip());
    }
    Ok((listener, bound))
}

fn bind_wildcard(address: SocketAddr) -> io::Result<TcpListener> {
    let port = address.port();
    let error = match listen((Ipv6Addr::UNSPECIFIED, port).into(), AddressFamilies::Both) {
        Ok(listener) => return Ok(listener),
        Err(error) => error,
    };
    let lacks_ipv6 = matches!(
        Errno::from_io_error(&error),
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL)
    );
    if address.is_ipv6() && !lacks_ipv6 {
        return Err(error);
    }
    // Another socket may hold the port for IPv6 alone; 0.0.0.0 does not need it.
    let listener = listen((Ipv4Addr::UNSPECIFIED, port).into(), AddressFamilies::Own)?;
    if lacks_ipv6 {
        info!(%address, "IPv6 is not available on this machine; listening on IPv4 only");
    } else {
        warn!(%address, %error, "failed to listen on IPv6; listening on IPv4 only");
    }
    Ok(listener)
}

fn listen(address: SocketAddr, families: AddressFamilies) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        let socket = TcpSocket::new_v6()?;
        // The default depends on `net.ipv6.bindv6only`.
        rustix::net::sockopt::set_ipv6_v6only(&socket, families == AddressFamilies::Own)?;
        socket
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG.unsigned_abs())
}
