//! Selects Almadia's or etcd's command-line conventions based on the binary name.

use std::path::Path;

/// The command-line conventions to follow where Almadia and etcd differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// The conventions of `almadia`.
    Almadia,
    /// The conventions of `etcdctl` and `etcdutl`.
    Etcd,
}

impl Dialect {
    /// Determines the dialect from the name under which the binary was invoked.
    pub fn of_program() -> Self {
        if is_called_etcdctl() || is_called_etcdutl() {
            Self::Etcd
        } else {
            Self::Almadia
        }
    }
}

/// Whether the binary was invoked as `etcdctl`, for example through a symlink.
pub fn is_called_etcdctl() -> bool {
    is_called("etcdctl")
}

/// Whether the binary was invoked as `etcdutl`, for example through a symlink.
pub fn is_called_etcdutl() -> bool {
    is_called("etcdutl")
}

/// Whether the binary was invoked under the given name.
fn is_called(name: &str) -> bool {
    let program = std::env::args_os().next();
    program.is_some_and(|program| Path::new(&program).file_name() == Some(name.as_ref()))
}
