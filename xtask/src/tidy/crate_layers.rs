//! Checks that each crate imports only the crates below it.
//!
//! The table here is the rule that ARCHITECTURE.md explains. It reads manifests and never runs cargo.

use super::Problem;
use super::checkout::Checkout;
use super::text::is_word;

/// A crate and the crates that it may import, without the prefix `almadia-`.
type Row = (&'static str, &'static str);

/// The protocol and the file formats.
const SHARED: &[Row] = &[
    ("test-support", ""),
    ("command", ""),
    ("model", "command"),
    ("disk", ""),
    ("metrics", ""),
    ("pacing", ""),
    ("witness", "command"),
    ("wal", "command disk"),
    ("store", "command disk"),
    ("identity", "command disk metrics wal store"),
    ("data-dir", "disk identity"),
    ("pem", ""),
    ("net", "disk pem"),
    ("proto", ""),
    ("diagnosis", "metrics proto"),
    ("kube", ""),
    ("snapshot", "command disk metrics store identity proto"),
];

/// The code that runs inside a member. It never imports [`TOOLS`].
#[rustfmt::skip]
const SERVER: &[Row] = &[
    ("consensus", "command disk metrics pacing witness wal store"),
    ("member", "command disk metrics pacing witness wal store identity consensus"),
    ("server", "command disk metrics pacing wal store identity data-dir pem net consensus member"),
    ("etcd", "command metrics pacing store pem proto diagnosis kube snapshot member"),
    ("test-cluster", "command disk witness wal store identity consensus member"),
    ("test-server", "command disk store consensus member etcd"),
    ("sim", "command model disk witness wal store identity consensus member etcd"),
];

/// The client commands. They never import [`SERVER`], so a change of the server does not rebuild them.
#[rustfmt::skip]
const TOOLS: &[Row] = &[
    ("client", "command disk metrics pacing store identity data-dir net proto diagnosis snapshot"),
    ("archive", "command disk store net proto snapshot client"),
    ("undo", "store proto snapshot client kube archive"),
    ("backup", "command disk metrics pacing wal store identity data-dir proto snapshot client archive undo"),
    ("witness-stores", "command pacing witness data-dir net proto client archive"),
    ("testbed", "proto client"),
    ("cli", "client undo testbed"),
    ("bench", "net proto client testbed"),
];

/// The programs.
const OTHERS: &[Row] = &[
    (
        "almadia",
        "command disk metrics pacing identity data-dir net snapshot member server etcd \
         client undo backup witness-stores testbed cli bench",
    ),
    ("xtask", ""),
];

/// Crates that only the tests of a crate may import: disks and networks in memory.
const GRANTED_TO_TESTS: &[Row] = &[
    ("store", "model"),
    ("member", "test-cluster"),
    ("etcd", "consensus test-cluster test-server"),
    ("almadia", "model proto sim test-server"),
];

/// Libraries that only some crates may import, with the reason.
const RESERVED: &[(&str, &str, &str)] = &[
    (
        "openraft",
        "consensus",
        "only almadia-consensus names openraft, so that it can be replaced",
    ),
    (
        "tonic",
        "proto etcd test-server sim client undo backup witness-stores testbed almadia",
        "only the API layer and its clients use gRPC",
    ),
    (
        "clap",
        "client archive undo backup witness-stores testbed cli bench almadia",
        "only the command-line crates parse flags",
    ),
    (
        "rustix",
        "disk snapshot server client backup testbed bench almadia",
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
        let Some(granted) = row(&[SHARED, SERVER, TOOLS, OTHERS].concat(), package) else {
            let message =
                format!("add a row for {package} in xtask/src/tidy/crate_layers.rs and in ARCHITECTURE.md");
            problems.push(Problem::new(&manifest.path, 1, message));
            continue;
        };
        for dependency in dependencies(&manifest.text) {
            if dependency.is_dev && dependency.name == "almadia-test-support" {
                continue;
            }
            let of_tests = row(GRANTED_TO_TESTS, package).filter(|_| dependency.is_dev);
            let granted = format!("{granted} {}", of_tests.unwrap_or_default());
            if let Some(reason) = refusal(package, &granted, dependency.name) {
                let message = format!("{package} may not import {}: {reason}", dependency.name);
                problems.push(Problem::new(&manifest.path, dependency.line, message));
            }
        }
    }
    problems
}

/// Returns the reason why a package may not use this dependency, if any.
fn refusal(package: &str, granted: &str, dependency: &str) -> Option<&'static str> {
    if !dependency.starts_with("almadia") {
        let (_, users, reason) = RESERVED.iter().find(|(name, ..)| *name == dependency)?;
        return (!lists(users, package)).then_some(*reason);
    }
    let enters = |wing| row(wing, dependency).is_some() && row(wing, package).is_none();
    if package != "almadia" && (enters(SERVER) || enters(TOOLS)) {
        return Some("the server and the tools are independent; move the common code to a shared crate");
    }
    (!lists(granted, dependency))
        .then_some("a crate may depend only on the crates below it (xtask/src/tidy/crate_layers.rs)")
}

fn row(table: &[Row], package: &str) -> Option<&'static str> {
    let (_, granted) = table.iter().find(|(name, _)| lists(name, package))?;
    Some(granted)
}

fn lists(names: &str, package: &str) -> bool {
    let short = package.strip_prefix("almadia-").unwrap_or(package);
    names.split_whitespace().any(|name| name == short)
}

/// One line of a dependency table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dependency<'a> {
    /// Line number, starting at 1.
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
    fn rejects_dependency_on_higher_crate() {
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
    fn a_row_cannot_connect_the_server_and_the_tools() {
        assert!(refusal("almadia-client", "member", "almadia-member").is_some());
        assert!(refusal("almadia-snapshot", "member", "almadia-member").is_some());
        assert!(refusal("almadia-etcd", "client", "almadia-client").is_some());
    }

    #[test]
    fn rejects_crate_missing_from_table() {
        assert_eq!(complaints("crates/almadia-extra/Cargo.toml", "[package]\n"), [1]);
        assert_eq!(complaints("xtask/Cargo.toml", "[package]\n"), []);
    }

    #[test]
    fn restricted_libraries_are_allowed_only_in_listed_crates() {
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
    fn table_is_topologically_sorted() {
        let rows = [SHARED, SERVER, TOOLS, OTHERS].concat();
        for (position, (name, granted)) in rows.iter().enumerate() {
            for other in granted.split_whitespace() {
                let below = row(&rows[..position], other).is_some();
                assert!(below, "{name} is granted {other}, which is not below it");
            }
        }
    }
}
