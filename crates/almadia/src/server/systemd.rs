//! Reports readiness to the service manager, as sd_notify(3) defines it.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Timeout for a manager whose queue is full.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends `READY=1` to `NOTIFY_SOCKET`, unless that is unset or empty.
pub(super) fn notify_ready() -> io::Result<()> {
    let name = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty());
    name.map_or(Ok(()), |name| send_ready(&name))
}

fn send_ready(name: &OsStr) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.send_to_addr(b"READY=1\n", &address(name)?).map(drop)
}

fn address(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::os::linux::net::SocketAddrExt;

    #[test]
    fn leading_at_sign_names_abstract_socket() {
        let name = format!("almadia-test-{}", std::process::id());
        let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        send_ready(format!("@{name}").as_ref()).unwrap();
        let mut message = [0; 8];
        manager.recv(&mut message).unwrap();
        assert_eq!(&message, b"READY=1\n");
    }
}
