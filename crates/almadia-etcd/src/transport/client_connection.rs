//! Identifies a client's connection, and caches the identity that its requests use.

use almadia_command::Author;
use almadia_member::ClientId;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The connection of a request. Cheap to clone.
///
/// The server makes one for each socket. A caller that passes requests to an [`ApiService`](crate::ApiService) in the
/// same process may insert one into their extensions; requests without one count as a single connection.
#[derive(Clone, Debug, Default)]
pub struct ClientConnection(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    id: Option<u64>,
    address: Option<SocketAddr>,
    /// The most recent principal. Only one is cached, because nearly every connection has a single user.
    principal: Mutex<Option<Arc<Principal>>>,
}

/// One user on one connection.
#[derive(Debug)]
pub(crate) struct Principal {
    /// The encoded [`Author`] of this user's writes.
    pub(crate) author: Bytes,
    /// The user, or else the name in the certificate; empty for an anonymous client.
    pub(crate) name: String,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) client: ClientId,
    is_user: bool,
}

impl ClientConnection {
    /// Returns a connection from `address`. `id` must differ from that of every other open connection.
    pub fn new(id: u64, address: Option<SocketAddr>) -> Self {
        Self(Arc::new(Inner {
            id: Some(id),
            address,
            principal: Mutex::default(),
        }))
    }

    pub(crate) fn id(&self) -> u64 {
        self.0.id.unwrap_or(Arc::as_ptr(&self.0).addr() as u64)
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.0.address
    }

    /// Returns the client ID for this connection and the user of its last write or large read.
    pub(crate) fn last_client(&self) -> ClientId {
        let client = self.cached().as_ref().map(|principal| principal.client);
        client.unwrap_or(ClientId::new("", self.id()))
    }

    /// Returns the principal for a request of this connection. The certificate is used only if there is no user.
    pub(crate) fn principal(
        &self,
        user: Option<&str>,
        certificate: Option<&str>,
        address: Option<SocketAddr>,
    ) -> Arc<Principal> {
        let (name, is_user) = (user.or(certificate).unwrap_or_default(), user.is_some());
        let mut cached = self.cached();
        let is_same =
            |last: &&Arc<Principal>| last.name == name && last.is_user == is_user && last.address == address;
        if let Some(principal) = cached.as_ref().filter(is_same) {
            return principal.clone();
        }
        let (user, certificate) = if is_user { (name, "") } else { ("", name) };
        // A dual-stack listener sees an IPv4 client as ::ffff:a.b.c.d.
        let canonical = address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()));
        let address_text = canonical.map(|address| address.to_string()).unwrap_or_default();
        let principal = Arc::new(Principal {
            author: Author::client(user, certificate, &address_text).encode_bytes(),
            name: name.to_owned(),
            address,
            client: ClientId::new(name, self.id()),
            is_user,
        });
        cached.insert(principal).clone()
    }

    fn cached(&self) -> MutexGuard<'_, Option<Arc<Principal>>> {
        self.0.principal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn author_is_cached_until_user_changes() {
        let (connection, address) = (ClientConnection::default(), "[::ffff:10.0.0.1]:7".parse().ok());
        let cases = [
            (None, None, Author::client("", "", "10.0.0.1:7")),
            (None, Some("ann"), Author::client("", "ann", "10.0.0.1:7")),
            (Some("ann"), Some("ann"), Author::client("ann", "", "10.0.0.1:7")),
            (Some("bob"), Some("ann"), Author::client("bob", "", "10.0.0.1:7")),
        ];
        for (user, certificate, author) in cases {
            let [first, second] = [(); 2].map(|()| connection.principal(user, certificate, address));
            assert!(Arc::ptr_eq(&first, &second));
            assert_eq!(first.author, author.encode_bytes());
            assert_eq!(
                connection.last_client(),
                ClientId::new(&first.name, connection.id())
            );
        }
    }
}
