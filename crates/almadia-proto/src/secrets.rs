//! Redacts passwords and tokens in the `Debug` output of authentication messages.

use crate::{authpb, etcdserverpb as pb};
use std::fmt;

/// Implements `Debug` with an allowlist of fields, so that new fields are hidden by default.
macro_rules! show_only {
    ($($message:path { $($field:ident),* })*) => {$(
        impl fmt::Debug for $message {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter
                    .debug_struct(stringify!($message))
                    $(.field(stringify!($field), &self.$field))*
                    .finish_non_exhaustive()
            }
        }
    )*};
}

show_only! {
    pb::AuthenticateRequest { name }
    pb::AuthenticateResponse { header }
    pb::AuthUserAddRequest { name, options }
    pb::AuthUserChangePasswordRequest { name }
    authpb::User { name, roles, options }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_redacts_secrets() {
        let (name, secret) = ("ann".to_owned(), "hunter2".to_owned());
        let shown = [
            format!(
                "{:?}",
                pb::AuthenticateRequest {
                    name: name.clone(),
                    password: secret.clone()
                }
            ),
            format!(
                "{:?}",
                pb::AuthenticateResponse {
                    header: None,
                    token: secret.clone()
                }
            ),
            format!(
                "{:?}",
                pb::AuthUserAddRequest {
                    name: name.clone(),
                    password: secret.clone(),
                    hashed_password: secret.clone(),
                    options: None
                }
            ),
            format!(
                "{:?}",
                pb::AuthUserChangePasswordRequest {
                    name,
                    password: secret.clone(),
                    hashed_password: secret.clone()
                }
            ),
            format!(
                "{:?}",
                authpb::User {
                    password: secret.clone().into(),
                    ..authpb::User::default()
                }
            ),
        ];
        for text in shown {
            assert!(!text.contains(&secret), "{text}");
            assert!(!text.contains("104, 117"), "as numbers: {text}");
        }
    }
}
