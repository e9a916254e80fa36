//! Checks that the number of dependencies stays small.
//!
//! It counts the packages that the workspace names itself (except for tests: those are not in the product) and those in the lock file.
//! `cargo deny` decides which ones are allowed.

use super::Problem;
use super::checkout::Checkout;
use super::crate_layers::dependencies;
use std::collections::BTreeSet;

/// Raised with decisions 0006 (from 25 and 250: passwords, signed tokens), 0008 (TLS), 0010 (hyper, metrics, gzip), 0016 (S3),
/// 0019 (archives, DNS, Huffman coding), 0021 (age), 0026 (CBOR, secretbox) and 0027 (OpenTelemetry, completions).
const DIRECT_BELOW: usize = 61;
/// Third-party packages only, so that splitting a crate of the workspace does not count.
const LOCKED_BELOW: usize = 451;

/// Checks that both counts are below their bounds.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    let names: BTreeSet<&str> = checkout
        .manifests()
        .filter(|(directory, _)| !directory.ends_with("workspace-hack"))
        .flat_map(|(_, manifest)| dependencies(&manifest.text))
        .filter(|dependency| !dependency.is_dev)
        .map(|dependency| dependency.name)
        .filter(|name| !name.starts_with("almadia"))
        .collect();
    if names.len() >= DIRECT_BELOW {
        let list: Vec<&str> = names.iter().copied().collect();
        let message = format!(
            "{} direct dependencies, but fewer than {DIRECT_BELOW} are allowed: {}",
            names.len(),
            list.join(" ")
        );
        problems.push(Problem::new("Cargo.toml", 1, message));
    }
    let locked = checkout
        .text("Cargo.lock")
        .map_or(0, |lock| lock.matches("\nsource = ").count());
    if locked >= LOCKED_BELOW {
        let message = format!(
            "{locked} third-party packages, but fewer than {LOCKED_BELOW} are allowed: `cargo tree` shows where they come from"
        );
        problems.push(Problem::new("Cargo.lock", 1, message));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest_with(count: usize) -> String {
        let names: String = (0..count)
            .map(|number| format!("name{number}.workspace = true\n"))
            .collect();
        format!("[dependencies]\n{names}almadia-disk.workspace = true\n")
    }

    #[test]
    fn direct_dependencies_are_counted_once() {
        let few = manifest_with(DIRECT_BELOW - 1);
        assert_eq!(
            check(&Checkout::of(&[
                ("crates/a/Cargo.toml", &few),
                ("crates/b/Cargo.toml", &few)
            ])),
            []
        );
        let many = manifest_with(DIRECT_BELOW);
        assert_eq!(check(&Checkout::of(&[("crates/a/Cargo.toml", &many)])).len(), 1);
        let for_tests = many.replace("[dependencies]", "[dev-dependencies]");
        assert_eq!(check(&Checkout::of(&[("crates/a/Cargo.toml", &for_tests)])), []);
    }

    #[test]
    fn only_third_party_locked_packages_are_counted() {
        let lock = "[[package]]\nsource = \"registry\"\n".repeat(LOCKED_BELOW);
        assert_eq!(check(&Checkout::of(&[("Cargo.lock", &lock)])).len(), 1);
        let one_local = lock.replacen("source", "name", 1);
        assert_eq!(check(&Checkout::of(&[("Cargo.lock", &one_local)])), []);
    }
}
