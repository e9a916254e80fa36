//! Fuzzes the config file parser, which must return one-line errors and never panic.
//!
//! It uses the same mutator as the decoder tests in other crates.

use super::tests::load_file;

const FILES: &[&str] = &[
    "name: m0\nheartbeat-interval: 100\npre-vote: true\nlog-outputs: [stderr, stdout]\n",
    "client-transport-security:\n  cert-file: /c\n  key-file: /k\npeer-transport-security:\n  allowed-cn: [m0, m1]\n  client-cert-auth: true\n  trusted-ca-file: /t\n  \
     cert-file: /c\n  key-file: /k\nsocket-options: {}\n",
    "election-timeout: 5000\nexperimental-watch-progress-notify-interval: 5000000000\ninitial-cluster: a=http://a:1\nname: a\n",
    "auto-compaction-mode: revision\nauto-compaction-retention: '1000'\nmax-txn-ops: 10\ncors: '*'\nauth-token: simple\n",
];

#[test]
fn mutated_config_file_never_panics() {
    let valid = FILES.iter().map(|file| file.as_bytes().to_vec()).collect();
    almadia_test_support::fuzz("config file", valid, |bytes| match load_file(bytes) {
        Ok(_) => true,
        Err(error) => {
            let error = error.to_string();
            assert!(!error.contains('\n'), "{bytes:02x?}: {error}");
            false
        }
    });
}
