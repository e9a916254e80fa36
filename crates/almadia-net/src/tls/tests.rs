//! Tests TLS handshakes over in-memory pipes with valid and invalid certificates.

use super::acceptor::ALPN_CLIENTS;
use super::issue::{self, IssuedCertificate, Purpose};
use super::reload::Refresh;
use super::testing::{DAY, TestCa, certificate_params};
use super::*;
use proptest::prelude::*;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_rustls::rustls::ProtocolVersion;

impl TestCa {
    fn client(&self, name: Option<&str>) -> Connector {
        let path = |end: &str| name.map(|name| self.path(&format!("{name}.{end}")));
        let files = ClientFiles {
            trust: Trust::File(self.path("ca.crt")),
            certificate: path("crt"),
            key: path("key"),
        };
        Connector::for_clients(&files).unwrap()
    }
}

fn open(files: TlsFiles) -> Result<Acceptor, String> {
    let settings = TlsSettings::default();
    files.check_pairs().map_err(|error| error.to_string())?;
    Acceptor::open(files, &settings, &ALPN_CLIENTS).map_err(|error| error.to_string())
}

type HandshakeResults = (
    Result<AcceptedStream<DuplexStream>, HandshakeFailure>,
    Result<(), String>,
);

/// Performs a handshake and exchanges one byte, because a TLS 1.3 client detects a rejection only when it reads.
async fn meet(acceptor: &Acceptor, connector: &Connector, host: &str) -> HandshakeResults {
    let (here, there) = tokio::io::duplex(64 * 1024);
    let listening = async {
        let mut shaken = acceptor.accept(here).await?;
        // The other side may have gone already.
        let _ = shaken.stream.write_all(b"!").await;
        let _ = shaken.stream.flush().await;
        Ok(shaken)
    };
    let dialing = async {
        let protocols: [&[u8]; 1] = [b"h2"];
        let mut stream = connector
            .connect(host, there, &protocols)
            .await
            .map_err(|error| error.reason)?;
        let mut byte = [0];
        match stream.read_exact(&mut byte).await {
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    };
    tokio::join!(listening, dialing)
}

fn refusal(met: HandshakeResults) -> String {
    match met.0 {
        Ok(_) => panic!("let in"),
        Err(failure) => failure.to_string(),
    }
}

/// The certificate's common name becomes the user.
#[tokio::test]
async fn client_with_valid_certificate_is_accepted() {
    let office = TestCa::new();
    office.issue("server", &["localhost", "127.0.0.1"], Purpose::Server);
    office.issue("ann", &[], Purpose::Client);
    let acceptor = open(office.mutual(Scope::Client, "server")).unwrap();
    for host in ["localhost", "127.0.0.1"] {
        let (shaken, dialed) = meet(&acceptor, &office.client(Some("ann")), host).await;
        assert_eq!(dialed, Ok(()));
        let shaken = shaken.unwrap();
        assert_eq!(shaken.stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        let facts = shaken.certificate.unwrap();
        assert_eq!(acceptor.user(&facts), Some("ann".to_owned()));
    }
    // A trusted CA makes a certificate required, but only `--client-cert-auth` makes its name a user.
    let trusting = TlsFiles {
        requires_client_certificate: false,
        ..office.mutual(Scope::Client, "server")
    };
    let acceptor = open(trusting).unwrap();
    let (shaken, _) = meet(&acceptor, &office.client(Some("ann")), "localhost").await;
    assert_eq!(acceptor.user(&shaken.unwrap().certificate.unwrap()), None);
    assert!(refusal(meet(&acceptor, &office.client(None), "localhost").await).contains("no certificate"));
}

#[tokio::test]
async fn invalid_client_certificates_are_rejected_with_reason() {
    let (office, stranger) = (TestCa::new(), TestCa::new());
    office.issue("server", &["localhost"], Purpose::Server);
    for name in ["ann", "bob"] {
        office.issue(name, &[], Purpose::Client);
    }
    let files = office.mutual(Scope::Client, "server");
    let acceptor = open(files.clone()).unwrap();
    assert!(refusal(meet(&acceptor, &office.client(None), "localhost").await).contains("no certificate"));

    let foreign = stranger.issue("ann", &[], Purpose::Client);
    office.keep("foreign", &foreign);
    let refused = refusal(meet(&acceptor, &office.client(Some("foreign")), "localhost").await);
    assert!(refused.contains("not signed by a CA in the trusted"), "{refused}");

    office.issue("wrong-use", &["localhost"], Purpose::Server);
    let refused = refusal(meet(&acceptor, &office.client(Some("wrong-use")), "localhost").await);
    assert!(refused.contains("lacks clientAuth"), "{refused}");

    office.revoke("bob");
    let listed = TlsFiles {
        revoked: Some(office.path("ca.crl")),
        ..files.clone()
    };
    let acceptor = open(listed).unwrap();
    let refused = refusal(meet(&acceptor, &office.client(Some("bob")), "localhost").await);
    assert!(refused.contains("revoked"), "{refused}");
    assert_eq!(
        meet(&acceptor, &office.client(Some("ann")), "localhost").await.1,
        Ok(())
    );
}

#[tokio::test]
async fn allowed_names_and_hosts_are_enforced() {
    let office = TestCa::new();
    office.issue("server", &["localhost"], Purpose::Server);
    office.issue("m0", &["m0.example"], Purpose::Peer);
    office.issue("m1", &["m1.example"], Purpose::Peer);
    let by_name = TlsFiles {
        allowed_names: vec!["m0".to_owned(), "m7".to_owned()],
        ..office.mutual(Scope::Peer, "server")
    };
    let by_host = TlsFiles {
        allowed_hosts: vec!["m0.example".to_owned()],
        ..office.mutual(Scope::Peer, "server")
    };
    for files in [by_name, by_host] {
        let acceptor = open(files).unwrap();
        assert_eq!(
            meet(&acceptor, &office.client(Some("m0")), "localhost").await.1,
            Ok(())
        );
        let refused = refusal(meet(&acceptor, &office.client(Some("m1")), "localhost").await);
        assert!(refused.contains("allowed names"), "{refused}");
    }
}

#[tokio::test]
async fn server_certificate_must_match_dialed_host() {
    let (office, stranger) = (TestCa::new(), TestCa::new());
    office.issue("server", &["localhost"], Purpose::Server);
    let files = TlsFiles {
        trusted_ca: None,
        requires_client_certificate: false,
        ..office.mutual(Scope::Client, "server")
    };
    let acceptor = open(files).unwrap();
    let reason = |met: HandshakeResults| met.1.unwrap_err();
    let wrong_name = reason(meet(&acceptor, &office.client(None), "almadia-0.example").await);
    assert!(
        wrong_name.contains("not valid for almadia-0.example"),
        "{wrong_name}"
    );
    let unknown = reason(meet(&acceptor, &stranger.client(None), "localhost").await);
    assert!(unknown.contains("not signed by a trusted CA"), "{unknown}");
}

/// Plaintext is rejected with a message that Go's clients recognize.
#[tokio::test]
async fn tls_1_1_and_plaintext_are_rejected() {
    let office = TestCa::new();
    office.issue("server", &["localhost"], Purpose::Server);
    let acceptor = open(office.mutual(Scope::Client, "server")).unwrap();
    let (here, mut there) = tokio::io::duplex(4096);
    let (failure, answer) = tokio::join!(acceptor.accept(here), async {
        there
            .write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        there.read_to_string(&mut answer).await.unwrap();
        answer
    });
    assert_eq!(failure.unwrap_err(), HandshakeFailure::PlainText);
    // It follows TLS's own alert.
    assert!(answer.contains("HTTP/1.0 400"), "{answer}");

    // A hello that ends at TLS 1.1: version 0x0302, 32 random bytes, no session, one cipher suite, no compression.
    let mut hello = vec![0x16, 0x03, 0x01, 0x00, 0x2d, 0x01, 0x00, 0x00, 0x29, 0x03, 0x02];
    hello.extend([7; 32]);
    hello.extend([0x00, 0x00, 0x02, 0xc0, 0x13, 0x01, 0x00]);
    let (here, mut there) = tokio::io::duplex(4096);
    let (failure, answer) = tokio::join!(acceptor.accept(here), async {
        there.write_all(&hello).await.unwrap();
        let mut answer = Vec::new();
        there.read_to_end(&mut answer).await.unwrap();
        answer
    });
    assert!(matches!(failure.unwrap_err(), HandshakeFailure::Refused(_)));
    // A fatal alert: handshake_failure, or protocol_version if the version is checked before the missing parts of the hello.
    assert_eq!(&answer[..1], [0x15], "{answer:?}");
    assert!(matches!(answer[5..], [2, 40 | 70]), "{answer:?}");
}

/// TLS 1.2 and 1.3 work, unless a setting excludes them.
#[tokio::test]
async fn configured_tls_versions_are_enforced() {
    let office = TestCa::new();
    office.issue("server", &["localhost"], Purpose::Peer);
    let files = office.mutual(Scope::Peer, "server");
    let only = |version| TlsSettings {
        version_min: version,
        version_max: version,
        ..TlsSettings::default()
    };
    let (old, new) = (Version::Tls12, Version::Tls13);
    for (settings, dialed, spoken) in [
        (TlsSettings::default(), old, Some(ProtocolVersion::TLSv1_2)),
        (TlsSettings::default(), new, Some(ProtocolVersion::TLSv1_3)),
        (only(old), new, None),
        (only(new), old, None),
    ] {
        let acceptor = Acceptor::open(files.clone(), &settings, &ALPN_CLIENTS).unwrap();
        let connector = Connector::for_peers(&files, &only(dialed)).unwrap();
        let (shaken, _) = meet(&acceptor, &connector, "localhost").await;
        let found = shaken
            .ok()
            .and_then(|shaken| shaken.stream.get_ref().1.protocol_version());
        assert_eq!(found, spoken, "{dialed:?} to {settings:?}");
    }
}

/// The certificate, CA and revocation list are reloaded. An invalid file leaves the previous ones in use.
#[tokio::test]
async fn changed_files_are_reloaded() {
    let (office, next) = (TestCa::new(), TestCa::new());
    office.issue("server", &["localhost"], Purpose::Server);
    office.issue("ann", &[], Purpose::Client);
    next.issue("ann", &[], Purpose::Client);
    office.write(
        "ca.crl",
        &issue::revocations(&office.authority, &[], DAY).unwrap(),
    );
    let files = TlsFiles {
        revoked: Some(office.path("ca.crl")),
        ..office.mutual(Scope::Client, "server")
    };
    let acceptor = open(files).unwrap();
    let ann = office.client(Some("ann"));
    assert_eq!(meet(&acceptor, &ann, "localhost").await.1, Ok(()));

    // A new certificate is taken over only together with its key.
    let renewed = issue::signed(
        &certificate_params("server", &["other.example"], Purpose::Server),
        &office.authority,
    )
    .unwrap();
    office.write("server.crt", &renewed.certificate);
    acceptor.look();
    assert_eq!(meet(&acceptor, &ann, "localhost").await.1, Ok(()));
    office.write("server.key", &renewed.key);
    acceptor.look();
    assert!(meet(&acceptor, &ann, "localhost").await.1.is_err());
    assert_eq!(meet(&acceptor, &ann, "other.example").await.1, Ok(()));

    office.write("ca.crt", "nothing");
    acceptor.look();
    assert_eq!(meet(&acceptor, &ann, "other.example").await.1, Ok(()));

    // Both CAs, then the new one alone.
    let both = format!("{}{}", office.authority.certificate, next.authority.certificate);
    office.write("ca.crt", &both);
    acceptor.look();
    let next_ann = ClientFiles {
        trust: Trust::File(office.path("ca.crt")),
        certificate: Some(next.path("ann.crt")),
        key: Some(next.path("ann.key")),
    };
    let next_ann = Connector::for_clients(&next_ann).unwrap();
    for client in [&ann, &next_ann] {
        assert_eq!(meet(&acceptor, client, "other.example").await.1, Ok(()));
    }
    office.revoke("ann");
    acceptor.look();
    assert!(refusal(meet(&acceptor, &ann, "other.example").await).contains("revoked"));
    assert_eq!(meet(&acceptor, &next_ann, "other.example").await.1, Ok(()));
    office.write("ca.crt", &next.authority.certificate);
    acceptor.look();
    assert!(
        refusal(meet(&acceptor, &ann, "other.example").await).contains("not signed by a CA in the trusted")
    );
}

/// Applies `change` to valid settings and returns the resulting error.
fn complaint(good: &TlsFiles, change: &dyn Fn(&mut TlsFiles)) -> String {
    let mut files = good.clone();
    change(&mut files);
    let complaint = open(files).unwrap_err();
    assert_eq!(complaint.lines().count(), 1, "{complaint}");
    complaint
}

#[track_caller]
fn said(complaint: String, parts: &[&str]) {
    assert!(parts.iter().all(|part| complaint.contains(part)), "{complaint}");
}

#[test]
fn file_errors_name_the_file_and_the_fix() {
    let office = TestCa::new();
    office.issue("server", &["localhost"], Purpose::Server);
    office.issue("other", &["localhost"], Purpose::Server);
    let good = office.mutual(Scope::Client, "server");
    let with = |change: &dyn Fn(&mut TlsFiles)| complaint(&good, change);
    let other_key = Some(office.path("other.key"));
    said(
        with(&|files| files.key.clone_from(&other_key)),
        &["--key-file", "other.key", "does not match", "server.crt"],
    );
    said(
        with(&|files| files.key.clone_from(&files.certificate)),
        &["--key-file", "no private key", "contains a certificate"],
    );
    said(
        with(&|files| files.certificate = other_key.clone()),
        &["--cert-file", "no certificate", "contains a private key"],
    );
    said(
        with(&|files| files.trusted_ca = Some("/no/such".into())),
        &["--trusted-ca-file /no/such: no such file"],
    );
    said(
        with(&|files| files.key = None),
        &["--cert-file requires --key-file"],
    );
    office.write("empty", "");
    said(
        with(&|files| files.trusted_ca = Some(office.path("empty"))),
        &["the file is empty"],
    );
    office.write("cut", "-----BEGIN CERTIFICATE-----\nMIIB");
    said(
        with(&|files| files.certificate = Some(office.path("cut"))),
        &["truncated"],
    );
    office.write(
        "secret",
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIB\n-----END ENCRYPTED PRIVATE KEY-----\n",
    );
    said(
        with(&|files| files.key = Some(office.path("secret"))),
        &["passphrase"],
    );
    office.write(
        "ca.crl",
        "-----BEGIN X509 CRL-----\nMIIB\n-----END X509 CRL-----\n",
    );
    said(
        with(&|files| files.revoked = Some(office.path("ca.crl"))),
        &["--client-crl-file", "cannot parse a revocation list"],
    );
}

#[tokio::test]
async fn concatenated_revocation_lists_are_all_applied() {
    let (office, other) = (TestCa::new(), TestCa::new());
    office.issue("server", &["localhost"], Purpose::Server);
    office.issue("ann", &[], Purpose::Client);
    office.revoke("ann");
    other.write_revocations(&[]);
    let text = |office: &TestCa| std::fs::read_to_string(office.path("ca.crl")).unwrap();
    let der = |office: &TestCa| -> Vec<u8> {
        let named = pem::ConfiguredFile::new("", Path::new("f"));
        named
            .revocations(text(office).as_bytes())
            .unwrap()
            .remove(0)
            .to_vec()
    };
    let joined = [
        format!("{}{}", text(&other).trim_end(), text(&office)).into_bytes(),
        format!("{}\n{}", text(&other).trim_end(), text(&office)).into_bytes(),
        [der(&other), der(&office)].concat(),
    ];
    for lists in joined {
        std::fs::write(office.path("ca.crl"), lists).unwrap();
        let acceptor = open(office.mutual_with_revocations(Scope::Client, "server")).unwrap();
        let refused = refusal(meet(&acceptor, &office.client(Some("ann")), "localhost").await);
        assert!(refused.contains("revoked"), "{refused}");
    }
    office.write("ca.crl", &format!("{}-{}", text(&other), text(&other)));
    let complaint = open(office.mutual_with_revocations(Scope::Client, "server")).unwrap_err();
    assert!(complaint.contains("--client-crl-file"), "{complaint}");
}

/// Both sides may present and trust a single CA certificate, as created by `openssl req -x509`.
#[tokio::test]
async fn ca_certificate_can_be_used_as_leaf() {
    let office = TestCa::new();
    let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    let made = IssuedCertificate {
        certificate: params.self_signed(&key).unwrap().pem(),
        key: key.serialize_pem(),
    };
    office.keep("one", &made);
    office.write("ca.crt", &made.certificate);
    for (version, scope) in [(Version::Tls12, Scope::Client), (Version::Tls13, Scope::Peer)] {
        let files = office.mutual(scope, "one");
        let settings = TlsSettings {
            version_max: version,
            ..TlsSettings::default()
        };
        let acceptor = Acceptor::open(files.clone(), &settings, &ALPN_CLIENTS).unwrap();
        assert_eq!(
            meet(&acceptor, &office.client(Some("one")), "localhost").await.1,
            Ok(())
        );
        let peer = Connector::for_peers(&files, &settings).unwrap();
        assert_eq!(meet(&acceptor, &peer, "localhost").await.1, Ok(()));
    }
}

/// Returns an expired self-signed certificate for localhost.
fn expired() -> IssuedCertificate {
    let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.not_before = rcgen::date_time_ymd(1999, 1, 1);
    params.not_after = rcgen::date_time_ymd(2000, 1, 1);
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    IssuedCertificate {
        certificate: params.self_signed(&key).unwrap().pem(),
        key: key.serialize_pem(),
    }
}

/// An expired certificate does not prevent startup, but both inbound and outbound handshakes fail.
#[tokio::test]
async fn expired_certificate_loads_but_fails_handshakes() {
    let office = TestCa::new();
    office.issue("good", &["localhost"], Purpose::Peer);
    let old = expired();
    office.keep("old", &old);
    office.write(
        "ca.crt",
        &format!("{}{}", office.authority.certificate, old.certificate),
    );
    let [good, old] = ["good", "old"].map(|name| office.mutual(Scope::Peer, name));
    let met = async |server: &TlsFiles, client| {
        meet(
            &open(server.clone()).unwrap(),
            &Connector::for_tests(client),
            "localhost",
        )
        .await
    };
    assert_eq!(met(&good, &good).await.1, Ok(()));
    assert_eq!(
        met(&old, &good).await.1,
        Err("the server certificate has expired".to_owned())
    );
    assert_eq!(
        refusal(met(&good, &old).await),
        "the client certificate has expired"
    );
}

/// An expired CA does not prevent startup, but the certificates that it issued are rejected.
#[tokio::test]
async fn expired_ca_loads_but_is_not_trusted() {
    let (office, old) = (TestCa::new(), expired());
    office.issue("server", &["localhost"], Purpose::Server);
    office.keep(
        "ann",
        &issue::signed(&certificate_params("ann", &[], Purpose::Client), &old).unwrap(),
    );
    office.keep("old", &old);
    let files = TlsFiles {
        trusted_ca: Some(office.path("old.crt")),
        ..office.mutual(Scope::Client, "server")
    };
    let met = meet(&open(files).unwrap(), &office.client(Some("ann")), "localhost").await;
    said(refusal(met), &["is a CA certificate that expired on"]);
}

/// A client reports which of its files has expired instead of failing in the handshake.
#[test]
fn client_rejects_its_own_expired_files() {
    let office = TestCa::new();
    office.keep("old", &expired());
    for (trusted, shown, flag) in [("old.crt", None, "--cacert "), ("ca.crt", Some("old"), "--cert ")] {
        let files = ClientFiles {
            trust: Trust::File(office.path(trusted)),
            certificate: shown.map(|_| office.path("old.crt")),
            key: shown.map(|_| office.path("old.key")),
        };
        let error = Connector::for_clients(&files).unwrap_err().to_string();
        said(error, &[flag, "old.crt", "expired on", "2000"]);
    }
}

/// Auto-TLS generates a certificate once, and replaces it when the hosts change.
#[test]
fn auto_tls_certificate_is_reused() {
    let directory = tempfile::tempdir().unwrap();
    let automatic = TlsFiles {
        is_automatic: true,
        ..TlsFiles::default()
    };
    let settings = TlsSettings {
        self_signed_years: 3,
        ..TlsSettings::default()
    };
    let make = |host: &str| {
        let files = auto::complete(&automatic, &settings, directory.path(), &[host.to_owned()]).unwrap();
        let path = files.unwrap().certificate.unwrap();
        certificate::read_chain(&path).unwrap().remove(0)
    };
    let first = make("127.0.0.1");
    assert_eq!(first, make("127.0.0.1"));
    let years = (first.not_after - certificate::now()) / (365 * 24 * 60 * 60);
    assert!((2..=3).contains(&years), "{years}");
    let other = make("m0.example");
    assert_eq!(other.dns_names, ["m0.example"]);
    let key = directory.path().join("tls/client/key.pem");
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(key).unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn conflicting_settings_are_rejected() {
    let check = |change: &dyn Fn(&mut TlsSettings), part: &str| {
        let mut settings = TlsSettings::default();
        change(&mut settings);
        let complaint = settings.check().unwrap_err().to_string();
        assert!(complaint.contains(part), "{complaint}");
    };
    check(
        &|tls| {
            tls.version_min = Version::Tls13;
            tls.version_max = Version::Tls12;
        },
        "--tls-min-version must not be greater",
    );
    check(
        &|tls| {
            tls.version_min = Version::Tls13;
            tls.cipher_suites = CipherSuite::parse_list("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")
                .unwrap()
                .0;
        },
        "--cipher-suites",
    );
    check(
        &|tls| {
            tls.peer.allowed_names = vec!["a".to_owned()];
            tls.peer.allowed_hosts = vec!["b".to_owned()];
        },
        "--peer-cert-allowed-cn and --peer-cert-allowed-hostname are mutually exclusive",
    );
}

/// Settings that etcd accepts silently are accepted with a warning.
#[test]
fn ineffective_settings_cause_warnings() {
    let check = |change: &dyn Fn(&mut TlsSettings), part: &str| {
        let mut settings = TlsSettings::default();
        settings.client.certificate = Some("c".into());
        change(&mut settings);
        assert!(settings.check().is_ok());
        let warnings = settings.warnings().concat();
        assert!(warnings.contains(part), "{warnings}");
    };
    check(
        &|tls| tls.peer.certificate = Some("c".into()),
        "may act as a member",
    );
    check(&|tls| tls.client.revoked = Some("r".into()), "have no effect");
    check(
        &|tls| tls.client.requires_client_certificate = true,
        "any CA in the system trust store",
    );
    check(
        &|tls| {
            tls.peer.is_automatic = true;
            tls.peer.trusted_ca = Some("a".into());
        },
        "--peer-trusted-ca-file is ignored",
    );
}

proptest! {
    /// Arbitrary input either parses or produces a one-line error.
    #[test]
    fn file_parsers_handle_arbitrary_bytes(bytes in anything()) {
        let named = pem::ConfiguredFile::new("--cert-file", Path::new("f"));
        let log_throttle = [
            named.certificates(&bytes).err(),
            named.key(&bytes).err(),
            named.revocations(&bytes).err(),
            trust::authorities(Some((&named, &bytes)), None, &suites::provider(&TlsSettings::default())).err(),
        ];
        for complaint in log_throttle.into_iter().flatten() {
            prop_assert!(complaint.to_string().starts_with("--cert-file f: "));
            prop_assert!(!complaint.to_string().contains('\n'));
        }
    }

    #[test]
    fn errors_do_not_leak_key_material(at in 0usize..300, to in "[ -~\\n]{0,3}", how in 0..4) {
        let made = issue::authority("a", DAY).unwrap().key;
        let mut text = match how {
            0 => made.replace('\n', "\\n"),
            1 => made.replace('\n', ""),
            2 => made.replace("PRIVATE KEY-----\n", ""),
            _ => made.clone(),
        };
        let at = at % text.len();
        text.replace_range(at..=at, &to);
        let named = pem::ConfiguredFile::new("--key-file", Path::new("f"));
        if let Err(error) = named.key(text.as_bytes()) {
            let said = format!("{error} {error:?}");
            let secret = made.lines().nth(1).unwrap();
            prop_assert!(!said.contains(&secret[8..24]), "{said}");
            let numbers: Vec<String> = secret.bytes().skip(8).take(4).map(|byte| byte.to_string()).collect();
            prop_assert!(!said.contains(&numbers.join(", ")), "{said}");
        }
    }

    #[test]
    fn modified_certificate_does_not_panic_parser(at in 0usize..1000, to in any::<u8>()) {
        let made = issue::authority("a", DAY).unwrap();
        let named = pem::ConfiguredFile::new("", Path::new("f"));
        let mut der = named.certificates(made.certificate.as_bytes()).unwrap().remove(0).to_vec();
        let at = at % der.len();
        der[at] = to;
        let _ = certificate::CertificateInfo::read(&der.into());
    }
}

/// Generates arbitrary bytes and PEM fragments in any order.
fn anything() -> impl Strategy<Value = Vec<u8>> {
    let part = prop_oneof![
        any::<Vec<u8>>(),
        Just(b"-----BEGIN CERTIFICATE-----\n".to_vec()),
        Just(b"-----END CERTIFICATE-----\n".to_vec()),
        Just(b"-----BEGIN PRIVATE KEY-----\n".to_vec()),
        Just(b"-----END PRIVATE KEY-----\n".to_vec()),
        Just(b"-----BEGIN X509 CRL-----\n".to_vec()),
        Just(b"-----END X509 CRL-----\n".to_vec()),
        Just(b"MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8A\n".to_vec()),
    ];
    proptest::collection::vec(part, 0..6).prop_map(|parts| parts.concat())
}
