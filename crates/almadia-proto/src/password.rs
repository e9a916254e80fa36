//! Parses password files, for both the server and the client.

/// Maximum password length that bcrypt supports. As in etcd, longer passwords are rejected when set. They are truncated
/// when verified.
pub const PASSWORD_BYTES_MAX: usize = 72;

/// Extracts the password from a file's content, stripping a byte order mark and the line ending.
///
/// # Errors
/// Returns a message that never contains the password.
pub fn password_in(content: &[u8]) -> Result<&str, String> {
    let text = str::from_utf8(content).map_err(|_| "the password is not valid UTF-8")?;
    let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX || password.contains(['\n', '\0']) {
        return Err(format!(
            "the password must be a single line of 1 to {PASSWORD_BYTES_MAX} bytes"
        ));
    }
    Ok(password)
}
