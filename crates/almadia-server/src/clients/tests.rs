//! Tests client connections over TCP and Unix sockets, with and without TLS.
//!
//! Slow or misbehaving clients must not lock out others.

use super::*;
use almadia_net::tls::issue::Purpose;
use almadia_net::tls::testing::TestCa;
use almadia_net::tls::{ClientFiles, Connector, Scope, Trust};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

async fn says_hello(served: &mut ClientStream) {
    let mut read = [0; 5];
    served.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"hello");
}

/// At the connection limit, a new client waits until another disconnects.
#[tokio::test]
async fn connections_are_bounded() {
    let mut listener = ClientListener::bind(&["http://127.0.0.1:0".into()], 1, None)
        .await
        .unwrap();
    let address = listener.addresses()[0];
    assert_eq!(
        listener.urls(ListenerKind::Clients),
        [format!("http://{address}")]
    );
    let mut first = TcpStream::connect(address).await.unwrap();
    let mut served = listener.accept().await;
    assert_eq!(served.peer(), first.local_addr().ok());
    first.write_all(b"hello").await.unwrap();
    says_hello(&mut served).await;
    let second = TcpStream::connect(address).await.unwrap();
    let soon = std::time::Duration::from_millis(20);
    assert!(
        tokio::time::timeout(soon, listener.accept()).await.is_err(),
        "one client at a time"
    );
    drop(served);
    assert_eq!(listener.accept().await.peer(), second.local_addr().ok());
}

/// A stale socket file is replaced, but a socket in use or any other file is not. The file is removed when the listener
/// is dropped.
#[tokio::test]
async fn accepts_clients_on_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.sock");
    let urls = [format!("unix://{}", path.display())];
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "the left-over");
    let mut listener = ClientListener::bind(&urls, 9, None).await.unwrap();
    assert_eq!(listener.urls(ListenerKind::Clients), urls);
    assert!(listener.addresses().is_empty());
    let mut client = UnixStream::connect(&path).await.unwrap();
    client.write_all(b"hello").await.unwrap();
    let mut served = listener.accept().await;
    assert_eq!((served.peer(), served.user()), (None, None));
    says_hello(&mut served).await;
    let refused = ClientListener::bind(&urls, 9, None)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("another process is listening"), "{refused}");
    drop(listener);
    while path.exists() {
        tokio::task::yield_now().await;
    }
    std::fs::write(&path, "precious").unwrap();
    let refused = ClientListener::bind(&urls, 9, None)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("is not a socket"), "{refused}");
    assert!(path.exists());
}

#[tokio::test]
async fn tls_url_requires_a_certificate() {
    let refused = ClientListener::bind(&["https://127.0.0.1:0".into()], 9, None).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("--cert-file"), "{refused}");
}

/// Returns a listener that requires certificates from the test CA, and a client that has one.
async fn secured(office: &TestCa) -> (ClientListener, Connector) {
    office.issue("server", &["127.0.0.1"], Purpose::Server);
    office.issue("ann", &[], Purpose::Client);
    let acceptor = Acceptor::for_tests(office.mutual(Scope::Client, "server"));
    let socket = format!("unixs://{}", office.path("s.sock").display());
    let urls = ["https://127.0.0.1:0".to_owned(), socket];
    let listener = ClientListener::bind(&urls, 9, Some(Arc::new(acceptor)))
        .await
        .unwrap();
    let files = ClientFiles {
        trust: Trust::File(office.path("ca.crt")),
        certificate: Some(office.path("ann.crt")),
        key: Some(office.path("ann.key")),
    };
    (listener, Connector::for_clients(&files).unwrap())
}

/// TLS works over TCP and Unix sockets, and the certificate's name is the user. An idle client does not delay others.
#[tokio::test]
async fn accepts_tls_clients() {
    let office = TestCa::new();
    let (mut listener, connector) = secured(&office).await;
    let address = listener.addresses()[0];
    let _silent = TcpStream::connect(address).await.unwrap();
    let mut talker = TcpStream::connect(address).await.unwrap();
    talker.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let near = stream.local_addr().unwrap();
    let (client, mut served) = tokio::join!(
        connector.connect("127.0.0.1", stream, &[b"h2"]),
        listener.accept()
    );
    assert_eq!((served.peer(), served.user()), (Some(near), Some("ann")));
    let mut client = client.unwrap();
    client.write_all(b"hello").await.unwrap();
    client.flush().await.unwrap();
    says_hello(&mut served).await;
    let stream = UnixStream::connect(office.path("s.sock")).await.unwrap();
    let (client, served) = tokio::join!(
        connector.connect("127.0.0.1", stream, &[b"h2"]),
        listener.accept()
    );
    assert!(client.is_ok());
    assert_eq!((served.peer(), served.user()), (None, Some("ann")));
}

/// A stalled handshake times out and frees its slot. The test runs in virtual time.
#[tokio::test(start_paused = true)]
async fn stalled_handshake_times_out() {
    let office = TestCa::new();
    let (listener, _) = secured(&office).await;
    let mut silent = TcpStream::connect(listener.addresses()[0]).await.unwrap();
    let began = tokio::time::Instant::now();
    let mut byte = [0];
    assert_eq!(silent.read(&mut byte).await.unwrap(), 0, "closed without a word");
    assert!(began.elapsed() >= HANDSHAKE_MAX);
}

/// Each kind of listener has its own connection limit, and a connection reports which kind accepted it.
#[tokio::test]
async fn listener_kinds_have_separate_limits() {
    let url = ["http://127.0.0.1:0".to_owned()];
    let mut listener = ClientListener::bind(&url, 1, None).await.unwrap();
    listener.open(ListenerKind::Metrics, &url, 1, None).await.unwrap();
    let addresses = listener.addresses().to_vec();
    let _client = TcpStream::connect(addresses[0]).await.unwrap();
    let served = listener.accept().await;
    assert_eq!(served.entrance(), ListenerKind::Clients);
    let _waits = TcpStream::connect(addresses[0]).await.unwrap();
    let _supervisor = TcpStream::connect(addresses[1]).await.unwrap();
    assert_eq!(listener.accept().await.entrance(), ListenerKind::Metrics);
    assert_eq!(
        listener.urls(ListenerKind::Metrics),
        [format!("http://{}", addresses[1])]
    );
    assert!(listener.urls(ListenerKind::Http).is_empty());
}

/// An address configured with both schemes detects the protocol per connection. An idle client does not delay others.
#[tokio::test]
async fn one_port_serves_both_tls_and_plaintext() {
    let office = TestCa::new();
    office.issue("server", &["127.0.0.1"], Purpose::Server);
    office.issue("ann", &[], Purpose::Client);
    let acceptor = Arc::new(Acceptor::for_tests(office.mutual(Scope::Client, "server")));
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
    let (address, path) = (free.unwrap(), office.path("both.sock"));
    let urls = [
        format!("http://{address}"),
        format!("https://{address}"),
        format!("unix://{}", path.display()),
        format!("unixs://{}", path.display()),
    ];
    let mut listener = ClientListener::bind(&urls, 9, Some(acceptor)).await.unwrap();
    assert_eq!(listener.urls(ListenerKind::Clients), urls);
    let files = ClientFiles {
        trust: Trust::File(office.path("ca.crt")),
        certificate: Some(office.path("ann.crt")),
        key: Some(office.path("ann.key")),
    };
    let connector = Connector::for_clients(&files).unwrap();
    let _silent = TcpStream::connect(address).await.unwrap();
    for by_port in [true, false] {
        let connect = async || match by_port {
            true => Socket::Tcp(TcpStream::connect(address).await.unwrap()),
            false => Socket::Unix(UnixStream::connect(&path).await.unwrap()),
        };
        let mut plain = connect().await;
        plain.write_all(b"hello").await.unwrap();
        let mut served = listener.accept().await;
        assert_eq!(served.user(), None);
        says_hello(&mut served).await;
        let stream = connect().await;
        let (client, mut served) = tokio::join!(
            connector.connect("127.0.0.1", stream, &[b"h2"]),
            listener.accept()
        );
        assert_eq!(served.user(), Some("ann"));
        let mut client = client.unwrap();
        client.write_all(b"hello").await.unwrap();
        client.flush().await.unwrap();
        says_hello(&mut served).await;
    }
}

/// A client that reconnects right after the listener is dropped is refused, so it knows that nothing was sent.
#[tokio::test]
async fn dropped_listener_refuses_connections_immediately() {
    // An address of its own, so that no other test can take the port after the drop.
    let urls = ["http://127.0.83.1:0".to_owned()];
    let listener = ClientListener::bind(&urls, 1, None).await.unwrap();
    let address = listener.addresses()[0];
    drop(listener);
    // Without an await, the accepting task has not been polled since.
    let refused = std::net::TcpStream::connect(address).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn tcp_keepalive_allows_five_idle_minutes() {
    use rustix::net::sockopt;
    let urls = ["http://127.0.0.1:0".into()];
    let mut listener = ClientListener::bind(&urls, 1, None).await.unwrap();
    let _client = TcpStream::connect(listener.addresses()[0]).await.unwrap();
    let Transport::Plain(Socket::Tcp(socket)) = listener.accept().await.stream else {
        panic!("the connection is plain TCP");
    };
    #[cfg(target_os = "linux")]
    assert_eq!(sockopt::tcp_user_timeout(&socket), Ok(0));
    assert_eq!(sockopt::socket_keepalive(&socket), Ok(true));
    let probing = sockopt::tcp_keepintvl(&socket).unwrap() * sockopt::tcp_keepcnt(&socket).unwrap();
    assert_eq!((sockopt::tcp_keepidle(&socket).unwrap() + probing).as_secs(), 300);
}
