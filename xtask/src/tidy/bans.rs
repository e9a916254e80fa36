//! Checks that each crate below almadia-server has its own list of banned calls.
//!
//! clippy enforces the bans. Without a list in the crate, it silently uses the one of the workspace.

use super::Problem;
use super::checkout::Checkout;

/// Calls banned in every deterministic crate.
const EVERYWHERE: &[&str] = &[
    "std::time::Instant::now",
    "std::time::SystemTime::now",
    "std::thread::sleep",
    "std::hash::RandomState",
    "std::collections::HashMap",
    "std::collections::HashSet",
    "std::net::TcpStream",
];

/// Banned in crates that use files through a `Disk`.
const FILES: &[&str] = &[
    "std::fs::read",
    "std::fs::write",
    "std::fs::rename",
    "std::fs::File",
    "std::fs::OpenOptions",
];

/// The deterministic crates, and whether each also bans file access.
const SEEDED: &[(&str, bool)] = &[
    ("almadia-command", true),
    ("almadia-disk", false),
    ("almadia-pacing", true),
    ("almadia-wal", true),
    ("almadia-store", true),
    ("almadia-identity", true),
    ("almadia-consensus", true),
    ("almadia-member", true),
];

/// Checks that each of these crates has a clippy.toml with all bans, each with a reason.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, without_files) in SEEDED {
        if !checkout.exists(&format!("crates/{name}/Cargo.toml")) {
            continue;
        }
        let path = format!("crates/{name}/clippy.toml");
        let text = checkout.text(&path).unwrap_or_default();
        let files = if *without_files { FILES } else { &[] };
        for ban in EVERYWHERE.iter().chain(files) {
            if !text.contains(&format!("{{ path = \"{ban}\", reason = ")) {
                problems.push(Problem::new(
                    &path,
                    1,
                    format!("ban {ban} here, with a reason: {name} must run from a seed"),
                ));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(bans: &[&str]) -> String {
        bans.iter()
            .map(|ban| format!("    {{ path = \"{ban}\", reason = \"r\" }},\n"))
            .collect()
    }

    #[test]
    fn detects_missing_ban() {
        let manifest = ("crates/almadia-wal/Cargo.toml", "");
        let all = list(EVERYWHERE) + &list(FILES);
        assert_eq!(
            check(&Checkout::of(&[
                manifest,
                ("crates/almadia-wal/clippy.toml", &all)
            ])),
            []
        );
        let without_files = list(EVERYWHERE);
        let found = check(&Checkout::of(&[
            manifest,
            ("crates/almadia-wal/clippy.toml", &without_files),
        ]));
        assert_eq!(found.len(), FILES.len());
        assert_eq!(
            check(&Checkout::of(&[manifest])).len(),
            EVERYWHERE.len() + FILES.len()
        );
    }

    #[test]
    fn disk_crate_may_use_file_apis() {
        let files = [
            ("crates/almadia-disk/Cargo.toml", ""),
            ("crates/almadia-disk/clippy.toml", &list(EVERYWHERE)),
        ];
        assert_eq!(check(&Checkout::of(&files)), []);
    }
}
