//! Sets the TCP options of client connections.
//!
//! Unlike a peer, a watching client may never send anything, so it does not notice that the member dropped its
//! connection during an outage. There is therefore no `TCP_USER_TIMEOUT`, which would also end the connection of a
//! paused client whose receive window is full.

use rustix::net::sockopt;
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;

/// TCP keepalive idle time and probe interval, as in etcd.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Number of unanswered keepalive probes before the connection is closed. This is the Linux default.
const KEEPALIVE_PROBES: u32 = 9;

pub(super) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    Ok(())
}
