//! Tests parsing of files mangled by editors, shells and concatenation, and redaction in errors.

use super::*;
use proptest::prelude::*;

/// "certificate", "list" and "key" in base64.
const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nY2VydGlm\naWNhdGU=\n-----END CERTIFICATE-----";
const LIST: &str = "-----BEGIN X509 CRL-----\nbGlzdA==\n-----END X509 CRL-----";
const KEY: &str = "-----BEGIN PRIVATE KEY-----\na2V5\n-----END PRIVATE KEY-----";

fn shown(text: impl AsRef<[u8]>) -> Result<Vec<(Label, String)>, PemError> {
    let parts = read(text.as_ref())?;
    Ok(parts
        .into_iter()
        .map(|part| (part.label, String::from_utf8(part.bytes).unwrap()))
        .collect())
}

#[test]
fn reads_all_blocks_regardless_of_formatting() {
    let wanted = Ok(vec![
        (Label::Certificate, "certificate".to_owned()),
        (Label::RevocationList, "list".to_owned()),
    ]);
    let both = format!("{CERTIFICATE}\n{LIST}\n");
    let wide: Vec<u8> = format!("\u{feff}{both}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert_eq!(shown(wide), wanted, "UTF-16");
    for text in [
        both.clone(),
        format!("{CERTIFICATE}\n{LIST}"),
        format!("{CERTIFICATE}{LIST}"),
        format!("\u{feff}{CERTIFICATE}\n\u{feff}{LIST}"),
        both.replace('\n', "\r\n"),
        both.replace('\n', "\r"),
        both.replace('\n', "\t \n\n\t"),
        both.replace('\n', " "),
        both.replace('\n', "\\n"),
        both.replace('\n', "\\\\n"),
        format!("{{\"a\": \"{}\"}}", both.replace('\n', "\\r\\n")),
        format!("TLS='{both}'"),
        format!("subject=CN = a\nissuer: b\n{CERTIFICATE}\nmore: words\n{LIST}\nthe end"),
        format!("# -----BEGIN CERTIFICATE-----\n#Y2Vy\n# -----END CERTIFICATE-----\n{both}"),
        both.replace("BEGIN CERTIFICATE", "BEGIN X509 CERTIFICATE")
            .replace("END CERTIFICATE", "END X509 CERTIFICATE"),
        both.replace("aWNhdGU=", "aWNhdGU"),
    ] {
        assert_eq!(shown(&text), wanted, "{text}");
    }
    assert_eq!(shown("words\nand more"), Ok(Vec::new()));
}

#[test]
fn detects_encryption_from_headers() {
    let text = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,AB\n\na2V5\n-----END RSA PRIVATE KEY-----";
    let part = read(text.as_bytes()).unwrap().remove(0);
    assert!(part.is_encrypted && part.bytes == b"key");
}

#[test]
fn errors_include_line_number() {
    #[track_caller]
    fn check(text: &str, wanted: &str) {
        let error = read(text.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with(wanted), "{text}: {error}");
    }
    check(
        &format!("{LIST}\n-----BEGIN X509 CRL-----\nbGlz"),
        "line 4: X509 CRL has no END line",
    );
    check(
        &format!("-----BEGIN X509 CRL-----\n{LIST}"),
        "line 1: X509 CRL has no END line",
    );
    check(
        &format!("{LIST}\n-{LIST}").replace("--\n------BEGIN", "--\n----BEGIN"),
        "line 6: X509 CRL has no BEGIN line",
    );
    check(
        "-----BEGIN X509 CRL----\nbGlz\n-----END X509 CRL-----",
        "line 1: malformed BEGIN or END line",
    );
    check(
        &LIST.replace("END X509", "END"),
        "line 1: X509 CRL has no END line",
    );
    check(
        &LIST.replace("bG", "b!"),
        "line 1: X509 CRL contains invalid base64",
    );
    check(
        &format!("x{LIST}"),
        "line 1: X509 CRL starts after other text; move BEGIN",
    );
}

#[test]
fn key_bytes_are_redacted() {
    let part = read(KEY.as_bytes()).unwrap().remove(0);
    let shown = format!("{part:?}");
    assert!(!shown.contains("key") && !shown.contains("107"), "{shown}");
}

proptest! {
    #[test]
    fn errors_never_contain_file_contents(at in 0usize..200, to in "[ -~\n]{0,3}", cut in 0usize..200) {
        let secret = "c2VjcmV0IHNlY3JldCBzZWNyZXQgc2VjcmV0IHNlY3JldA";
        let mut text = KEY.replace("a2V5", secret);
        let at = at % text.len();
        text.replace_range(at..=at, &to);
        text.truncate(text.len().max(cut + 1) - cut);
        if let Err(error) = read(text.as_bytes()) {
            let said = format!("{error} {error:?}");
            prop_assert!(!said.contains("c2Vj") && !said.contains("99, 50"), "{said}");
        }
    }

    #[test]
    fn read_never_panics(bytes in any::<Vec<u8>>()) {
        let _ = read(&bytes);
    }
}
