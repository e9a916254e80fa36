//! Checks that each crate imports only the crates below it.
//!
//! The table here is the rule that ARCHITECTURE.md explains. It reads manifests and never runs cargo.

use super::Problem;
use super::checkout::Checkout;
use super::text::is_word;

/// The crates that each crate may import. Every crate must be in this list.
const GRANTED: &[(&str, &[&str])] = &[
    ("almadia-command", &[]),
    ("almadia-model", &["almadia-command"]),
    ("almadia-disk", &[]),
    ("almadia-metrics", &[]),
    ("almadia-pacing", &[]),
    ("almadia-wal", &["almadia-command", "almadia-disk"]),
    ("almadia-store", &["almadia-command", "almadia-disk"]),
    (
        "almadia-consensus",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-metrics",
            "almadia-pacing",
            "almadia-wal",
            "almadia-store",
        ],
    ),
    (
        "almadia-member",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-metrics",
            "almadia-pacing",
            "almadia-wal",
            "almadia-store",
            "almadia-consensus",
        ],
    ),
    ("almadia-pem", &[]),
    ("almadia-proto", &[]),
    (
        "almadia-snapshot",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-metrics",
            "almadia-store",
            "almadia-member",
            "almadia-proto",
        ],
    ),
    (
        "almadia-server",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-wal",
            "almadia-store",
            "almadia-consensus",
            "almadia-member",
            "almadia-metrics",
            "almadia-pacing",
            "almadia-pem",
        ],
    ),
    (
        "almadia-etcd",
        &[
            "almadia-command",
            "almadia-store",
            "almadia-member",
            "almadia-metrics",
            "almadia-pacing",
            "almadia-pem",
            "almadia-proto",
            "almadia-snapshot",
        ],
    ),
    (
        "almadia-sim",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-wal",
            "almadia-store",
            "almadia-consensus",
            "almadia-member",
            "almadia-etcd",
            "almadia-model",
        ],
    ),
    (
        "almadia-client",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-store",
            "almadia-member",
            "almadia-metrics",
            "almadia-pacing",
            "almadia-snapshot",
            "almadia-server",
            "almadia-proto",
            "almadia-etcd",
        ],
    ),
    ("almadia-kube", &[]),
    (
        "almadia-backup",
        &[
            "almadia-kube",
            "almadia-command",
            "almadia-disk",
            "almadia-store",
            "almadia-member",
            "almadia-proto",
            "almadia-metrics",
            "almadia-pacing",
            "almadia-client",
        ],
    ),
    ("almadia-testbed", &["almadia-proto", "almadia-client"]),
    ("almadia-cli", &["almadia-client", "almadia-testbed"]),
    (
        "almadia-bench",
        &[
            "almadia-server",
            "almadia-proto",
            "almadia-client",
            "almadia-testbed",
        ],
    ),
    (
        "almadia",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-member",
            "almadia-metrics",
            "almadia-pacing",
            "almadia-snapshot",
            "almadia-server",
            "almadia-etcd",
            "almadia-client",
            "almadia-bench",
            "almadia-backup",
            "almadia-testbed",
            "almadia-cli",
        ],
    ),
    ("almadia-test-support", &[]),
    (
        "almadia-test-cluster",
        &[
            "almadia-command",
            "almadia-disk",
            "almadia-wal",
            "almadia-store",
            "almadia-consensus",
            "almadia-member",
        ],
    ),
    ("xtask", &[]),
    // In patches/: it replaces a crate from the registry.
    ("base2histogram", &[]),
];

/// Crates that only the tests of a crate may import: disks and networks in memory.
const GRANTED_TO_TESTS: &[(&str, &[&str])] = &[
    ("almadia-store", &["almadia-model"]),
    ("almadia-member", &["almadia-test-cluster"]),
    (
        "almadia-etcd",
        &[
            "almadia-consensus",
            "almadia-disk",
            "almadia-wal",
            "almadia-test-cluster",
        ],
    ),
    ("almadia", &["almadia-model", "almadia-sim"]),
];

/// Libraries that only some crates may import, with the reason.
const RESERVED: &[(&str, &[&str], &str)] = &[
    (
        "openraft",
        &["almadia-consensus"],
        "only almadia-consensus names openraft, so that it can be replaced",
    ),
    (
        "tonic",
        &[
            "almadia-proto",
            "almadia-etcd",
            "almadia-sim",
            "almadia-client",
            "almadia-backup",
            "almadia-testbed",
            "almadia",
        ],
        "only the API layer and its clients use gRPC",
    ),
    (
        "clap",
        &[
            "almadia-client",
            "almadia-bench",
            "almadia-backup",
            "almadia-testbed",
            "almadia-cli",
            "almadia",
        ],
        "only the command-line crates parse flags",
    ),
    (
        "rustix",
        &[
            "almadia-disk",
            "almadia-snapshot",
            "almadia-server",
            "almadia-client",
            "almadia-backup",
            "almadia-bench",
            "almadia-testbed",
            "almadia",
        ],
        "crates that the simulator runs make no system calls",
    ),
];

/// Checks that every dependency of every package is allowed.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (directory, manifest) in checkout.manifests() {
        let package = directory.rsplit('/').next().unwrap_or(directory);
        // This crate lists every library and has no code.
        if package == "workspace-hack" {
            continue;
        }
        let Some((_, granted)) = GRANTED.iter().find(|(name, _)| *name == package) else {
            let message =
                format!("add a row for {package} in xtask/src/tidy/arrows.rs and in ARCHITECTURE.md");
            problems.push(Problem::new(&manifest.path, 1, message));
            continue;
        };
        for dependency in dependencies(&manifest.text) {
            if dependency.is_dev && dependency.name == "almadia-test-support" {
                continue;
            }
            let of_tests = GRANTED_TO_TESTS.iter().find(|(name, _)| *name == package);
            if dependency.is_dev && of_tests.is_some_and(|(_, more)| more.contains(&dependency.name)) {
                continue;
            }
            if let Some(reason) = refusal(package, granted, dependency.name) {
                problems.push(Problem::new(&manifest.path, dependency.line, reason));
            }
        }
    }
    problems
}

/// Why a package may not import this dependency, if so.
fn refusal(package: &str, granted: &[&str], dependency: &str) -> Option<String> {
    if dependency.starts_with("almadia") && !granted.contains(&dependency) {
        return Some(format!(
            "{package} may not import {dependency}: a crate may depend only on the crates below it (xtask/src/tidy/arrows.rs)"
        ));
    }
    let (_, _, reason) = RESERVED
        .iter()
        .find(|(name, users, _)| *name == dependency && !users.contains(&package))?;
    Some(format!("{package} may not import {dependency}: {reason}"))
}

/// One line of a dependency table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dependency<'a> {
    /// 1-based.
    pub line: usize,
    /// The package's name in the manifest.
    pub name: &'a str,
    /// Only for tests, examples and benchmarks.
    pub is_dev: bool,
}

/// Names in all dependency tables of a manifest, each with its line: normal, dev, build and per target.
pub fn dependencies(manifest: &str) -> Vec<Dependency<'_>> {
    let mut found = Vec::new();
    let mut inside = false;
    let mut is_dev = false;
    for (number, line) in manifest.lines().enumerate() {
        let line = line.trim();
        if let Some(section) = line.strip_prefix('[') {
            let section = section.trim_end_matches(']');
            inside = section.ends_with("dependencies");
            is_dev = section.contains("dev-dependencies");
            // [dependencies.name] is a table of its own.
            if let Some((table, name)) = section.rsplit_once('.')
                && table.ends_with("dependencies")
            {
                found.push(Dependency {
                    line: number + 1,
                    name,
                    is_dev,
                });
            }
            continue;
        }
        let length = line
            .bytes()
            .take_while(|byte| is_word(*byte) || *byte == b'-')
            .count();
        if inside && length > 0 && line[length..].trim_start().starts_with(['.', '=']) {
            found.push(Dependency {
                line: number + 1,
                name: &line[..length],
                is_dev,
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn complaints(path: &str, manifest: &str) -> Vec<usize> {
        check(&Checkout::of(&[(path, manifest)]))
            .iter()
            .map(|problem| problem.line)
            .collect()
    }

    #[test]
    fn arrows_point_down() {
        let wal = "crates/almadia-wal/Cargo.toml";
        assert_eq!(
            complaints(wal, "[dependencies]\nalmadia-disk.workspace = true\n"),
            []
        );
        assert_eq!(
            complaints(wal, "[dependencies]\nalmadia-store.workspace = true\n"),
            [2],
            "sideways"
        );
        assert_eq!(
            complaints(wal, "[dev-dependencies]\nalmadia-member = { path = \"../x\" }\n"),
            [2],
            "upwards in tests"
        );
        assert_eq!(
            complaints(wal, "[build-dependencies.almadia-etcd]\nworkspace = true\n"),
            [1]
        );
        assert_eq!(
            complaints(
                wal,
                "[target.'cfg(unix)'.dependencies]\nalmadia-etcd.workspace = true\n"
            ),
            [2]
        );
    }

    #[test]
    fn a_crate_needs_a_row() {
        assert_eq!(complaints("crates/almadia-extra/Cargo.toml", "[package]\n"), [1]);
        assert_eq!(complaints("xtask/Cargo.toml", "[package]\n"), []);
    }

    #[test]
    fn reserved_libraries_stay_where_they_belong() {
        assert_eq!(
            complaints(
                "crates/almadia-member/Cargo.toml",
                "[dependencies]\nopenraft.workspace = true\n"
            ),
            [2]
        );
        assert_eq!(
            complaints(
                "crates/almadia-consensus/Cargo.toml",
                "[dependencies]\nopenraft.workspace = true\n"
            ),
            []
        );
    }

    #[test]
    fn only_dependency_tables_are_read() {
        let manifest = "[package]\nname = \"almadia-store\"\nalmadia-etcd = 1\n[features]\nalmadia-etcd = []\n# almadia-etcd = 1\n";
        assert_eq!(dependencies(manifest), []);
    }

    #[test]
    fn every_row_grants_only_rows_above_it_in_the_table() {
        for (position, (name, granted)) in GRANTED.iter().enumerate() {
            for other in *granted {
                let below = GRANTED[..position].iter().any(|(earlier, _)| earlier == other);
                assert!(below, "{name} is granted {other}, which is not below it");
            }
        }
    }
}
