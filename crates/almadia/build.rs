//! Finds the commit that `--version` prints, and whether the build is optimized.
//!
//! `SOURCE_COMMIT` names it for a build outside a git checkout. A debug build does not ask git, because every commit
//! would then rebuild this crate and its tests.

use std::env;
use std::path::Path;
use std::process::Command;

const COMMIT_DIGITS: usize = 12;

fn main() {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let given = env::var("SOURCE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = given.or_else(|| is_release.then(checked_out_commit).flatten());
    let commit: String = commit
        .as_deref()
        .unwrap_or("unknown")
        .chars()
        .take(COMMIT_DIGITS)
        .collect();
    println!("cargo::rustc-env=BUILD_COMMIT={commit}");
    println!("cargo::rustc-check-cfg=cfg(unoptimized)");
    if env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        println!("cargo::rustc-cfg=unoptimized");
    }
}

fn checked_out_commit() -> Option<String> {
    // Unpacked sources may lie inside another project's checkout.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // A packed branch has no file until its next commit, which the reflog shows.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo regards a missing file as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
