//! Creates the user root and enables access control before a member serves its first client.

use super::draw_secret;
use crate::backend::ApiBackend;
use almadia_command::{
    AuthChange, AuthChangeKind, AuthEnable, Command, Kind, UserAdd, UserChangePassword, UserRole,
};
use almadia_member::ClientId;
use almadia_proto::password::password_in;
use almadia_store::View;
use bytes::Bytes;
use std::time::Duration;

/// Retry interval while there is no leader.
const PAUSE: Duration = Duration::from_millis(100);

/// The password of `--root-password-file`, hashed.
pub struct RootPassword {
    hash: Bytes,
    enable: AuthEnable,
}

impl RootPassword {
    /// Hashes the password from the contents of a password file.
    ///
    /// # Errors
    /// Returns a message that never contains the password.
    pub fn read(content: &[u8], bcrypt_cost: u32) -> Result<Self, String> {
        let password = password_in(content)?;
        Ok(Self {
            hash: bcrypt::hash(password, bcrypt_cost)
                .map_err(|error| error.to_string())?
                .into(),
            enable: draw_secret().map_err(|status| status.message().to_owned())?,
        })
    }

    /// Enables authentication, unless the cluster already has it, and waits until it is in effect on this member.
    pub async fn enforce(&self, backend: &impl ApiBackend) {
        self.enforce_if(backend, |_| true).await;
    }

    /// Like [`RootPassword::enforce`], but skips a store that is already in use, whose clients may have no password.
    pub async fn enforce_if_new(&self, backend: &impl ApiBackend) {
        self.enforce_if(backend, is_new).await;
    }

    async fn enforce_if(&self, backend: &impl ApiBackend, applies: fn(&View) -> bool) {
        let is_due = || {
            let view = backend.view();
            !view.auth().is_enabled() && applies(&view)
        };
        while is_due() {
            if backend.read_barrier().await.is_ok() && is_due() {
                self.propose(backend).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Safe to run on all members concurrently: the commands have no actor, so they are rejected after `Enable`.
    async fn propose(&self, backend: &impl ApiBackend) {
        let root = || "root".to_owned();
        for change in [
            AuthChangeKind::UserAdd(UserAdd {
                name: root(),
                password_hash: self.hash.clone(),
                no_password: false,
            }),
            // Any client may have added a root while the cluster was open.
            AuthChangeKind::UserChangePassword(UserChangePassword {
                name: root(),
                password_hash: self.hash.clone(),
            }),
            AuthChangeKind::UserGrantRole(UserRole {
                user: root(),
                role: root(),
            }),
            AuthChangeKind::Enable(self.enable.clone()),
        ] {
            let kind = Some(Kind::Auth(AuthChange { kind: Some(change) }));
            let entry = Command { kind, actor: None }.into();
            if backend.propose(entry, ClientId::default(), None).await.is_err() {
                return;
            }
        }
    }
}

/// Returns whether no key was ever written and authentication was never enabled. Users do not count, because a member
/// may have stopped after adding root.
fn is_new(view: &View) -> bool {
    view.revision().get() <= 1 && view.auth().token_secret().is_empty() && !view.has_import()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_file_ignores_bom_and_line_endings() {
        for content in ["p:ß word", "p:ß word\n", "\u{feff}p:ß word\r\n"] {
            let hash = RootPassword::read(content.as_bytes(), 4).unwrap().hash;
            assert!(bcrypt::verify("p:ß word", str::from_utf8(&hash).unwrap()).unwrap());
        }
        for content in [&b"\n"[..], b"one\ntwo", b"\xff\xfea\0", b"a\0b\0", &[b'a'; 73]] {
            assert!(RootPassword::read(content, 4).is_err(), "{content:?}");
        }
    }
}
