//! Checks that product code uses no compatibility alias, and nothing from a `released` module.
//!
//! Those modules adapt superseded public items to the current ones. A `pub use` may export such an item at its released
//! path, and tests may call it. If a current method has the same name, a call is detected only on `self`, through the
//! type, or on a receiver that is named after the type.

use super::Problem;
use super::checkout::Checkout;
use super::crate_layers::dependencies;
use super::outline::{Mention, MentionKind, Outline};
use super::source::is_test;
use std::collections::BTreeSet;

/// Prefixes of the crates that only tests use.
const TEST_CRATES: &[&str] = &["almadia_model", "almadia_sim", "almadia_test_"];

/// Checks for uses of adapters, and for compatibility aliases in `lib.rs`.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut outline = Outline::default();
    for file in checkout.rust().filter(|file| !is_test(&file.path)) {
        if let Some(module) = module_of(&file.path) {
            outline.add(&file.path, &module, &file.text);
        }
    }
    let methods = adapter_methods(&outline);
    let aliases = outline
        .mentions
        .iter()
        .filter(|one| one.kind == MentionKind::Alias);
    let aliases = BTreeSet::from_iter(aliases.map(|one| format!("{}::{}", one.module, one.path)));
    let is_superseded = |path: &String| is_released(path) || aliases.contains(path);
    let is_adapter = |mention: &Mention| match mention.kind {
        MentionKind::MethodCall | MentionKind::Path
            if methods.iter().any(|(method, is_unique)| {
                calls(mention, method, *is_unique) && can_import(checkout, &mention.file, &method.file)
            }) =>
        {
            true
        }
        MentionKind::Path => outline.route(mention).iter().any(is_superseded),
        _ => false,
    };
    let problem = |mention: &Mention| {
        let advice = if mention.kind == MentionKind::Alias && mention.file.ends_with("/lib.rs") {
            "is a compatibility alias: define it in released.rs, and re-export it here"
        } else if is_adapter(mention) && is_product(&outline, &mention.module) {
            "is kept only for compatibility: use the current item to which its definition refers"
        } else {
            return None;
        };
        Some(Problem::new(
            &mention.file,
            mention.line,
            format!("`{}` {advice}", mention.path),
        ))
    };
    outline.mentions.iter().filter_map(problem).collect()
}

fn calls(mention: &Mention, method: &Mention, is_unique: bool) -> bool {
    let Some(qualifier) = mention.path.strip_suffix(&method.path) else {
        return false;
    };
    match qualifier.strip_suffix("::") {
        Some(owner) => owner.starts_with(char::is_uppercase) && method.owner == Some(owner.to_lowercase()),
        None => {
            mention.kind == MentionKind::MethodCall
                && qualifier.is_empty()
                && (is_unique || method.owner.is_some() && method.owner == mention.owner)
        }
    }
}

/// Returns the methods that `released` modules declare, each with whether no current method has its name.
fn adapter_methods(outline: &Outline) -> Vec<(&Mention, bool)> {
    let declared = outline
        .mentions
        .iter()
        .filter(|one| one.kind == MentionKind::MethodDeclaration);
    let current = declared.clone().filter(|one| is_product(outline, &one.module));
    let current = BTreeSet::from_iter(current.map(|one| &one.path));
    Vec::from_iter(
        declared
            .filter(|one| is_released(&one.module))
            .map(|one| (one, !current.contains(&one.path))),
    )
}

/// Whether the crate of `file` contains `other`, or depends on the crate that does.
fn can_import(checkout: &Checkout, file: &str, other: &str) -> bool {
    let [package, other] = [file, other].map(|path| path.split('/').nth(1).unwrap_or_default());
    let manifest = checkout
        .text(&format!("crates/{package}/Cargo.toml"))
        .unwrap_or_default();
    package == other
        || dependencies(manifest)
            .iter()
            .any(|dependency| dependency.name == other)
}

/// Returns the module that a source file defines. A `main.rs` is a crate of its own.
fn module_of(file: &str) -> Option<String> {
    let (package, path) = file
        .strip_prefix("crates/")?
        .strip_suffix(".rs")?
        .split_once("/src/")?;
    let name = package.replace('-', "_");
    Some(match path {
        "lib" => name,
        "main" => format!("{name}_main"),
        _ => format!("{name}::{}", path.trim_end_matches("/mod").replace('/', "::")),
    })
}

fn is_released(path: &str) -> bool {
    path.split("::").any(|name| name == "released")
}

fn is_product(outline: &Outline, module: &str) -> bool {
    let is_within = |parent: &String| {
        module
            .strip_prefix(parent)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    !is_released(module)
        && !TEST_CRATES.iter().any(|prefix| module.starts_with(prefix))
        && !outline.test_modules.iter().any(is_within)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIBRARY: [(&str, &str); 5] = [
        ("crates/b/Cargo.toml", "[dependencies]\na.workspace = true"),
        (
            "crates/a/src/lib.rs",
            "pub use released::*; pub use released::old::{Backend, serve}; pub use serve::Member; #[cfg(test)] mod fuzz;",
        ),
        (
            "crates/a/src/serve.rs",
            "pub trait Backend {} pub struct Member; impl Member { pub fn send(&self) {} } pub fn start() {} impl Queue { fn submit(&self) {} }",
        ),
        (
            "crates/a/src/released.rs",
            "use std::io::Error; pub use crate::Member as Node; pub mod moved { pub use std::fmt; } impl Node { pub fn survey(&self) {} }",
        ),
        (
            "crates/a/src/released/old.rs",
            "pub trait Backend { fn send(&self); } pub fn serve(_: crate::Node) {} impl Member { pub fn submit(&self) {} }",
        ),
    ];

    fn lines(path: &str, source: &str) -> Vec<usize> {
        let checkout = Checkout::of(&[&LIBRARY[..], &[(path, source)]].concat());
        check(&checkout).iter().map(|problem| problem.line).collect()
    }

    #[test]
    fn rejects_adapters_by_any_path() {
        for (path, source) in [
            ("a/src/x.rs", "\nuse crate::released::old::Backend;"),
            ("a/src/x/mod.rs", "\nuse super::{serve::{start}, Backend as _};"),
            (
                "a/src/x.rs",
                "pub use crate::released::Node;\nfn f(_: &'static Node) {}",
            ),
            (
                "b/src/x.rs",
                "#[doc(hidden)] pub use a::Member as Old;\nfn f(_: Old) {}",
            ),
            ("b/src/lib.rs", "fn f() { queue.submit();\nmember.submit() }"),
            ("b/src/lib.rs", "fn f() { member.send();\nx.member().submit() }"),
            ("b/src/lib.rs", "fn f() { Queue::submit(q);\nMember::submit(m) }"),
            (
                "a/src/x.rs",
                "use x; impl Queue { fn f() { self.submit() } }\nimpl Member { fn f() { self.submit() } }",
            ),
            ("a/src/main.rs", "\nfn main() { a::serve() }"),
            ("b/src/lib.rs", "\nuse a::moved::fmt::Debug;"),
            ("b/src/lib.rs", "use a::*;\nfn f() { serve::<u8>() }"),
            ("b/src/lib.rs", "use a as c;\nfn f() { S { ..c::Node::new() } }"),
            ("b/src/lib.rs", "\nfn f(member: a::Member) { member.survey() }"),
            (
                "b/src/lib.rs",
                "#[cfg(test)] fn t() { a::serve() }\npub(crate) use a::Node;",
            ),
        ] {
            assert_eq!(lines(&format!("crates/{path}"), source), [2], "{source}");
        }
    }

    #[test]
    fn allows_current_items_reexports_and_tests() {
        for (path, source) in [
            (
                "b/src/lib.rs",
                "use a::serve::{Backend, start}; fn f(b: impl Backend) { b.send() }",
            ),
            (
                "b/src/lib.rs",
                "use a::*; struct Node; fn f(serve: Node, _: Member) {} // a::Node",
            ),
            (
                "b/src/lib.rs",
                "pub use a::Node; #[cfg(test)] mod tests { use a::Backend; }",
            ),
            (
                "b/src/lib.rs",
                "mod x { pub use super::*; } use x::*; fn f(_: Unknown) {}",
            ),
            ("b/src/lib.rs", "use a::*; fn f(_: Error) {}"),
            ("b/src/released.rs", "use a::Node;"),
            ("c/src/lib.rs", "fn f(other: Other) { other.survey() }"),
            ("a/src/tests.rs", "use crate::Node;"),
            ("a/src/fuzz.rs", "use crate::Node;"),
            ("almadia-sim/src/lib.rs", "use a::Node;"),
        ] {
            assert_eq!(lines(&format!("crates/{path}"), source), [], "{source}");
        }
    }

    #[test]
    fn rejects_aliases_in_the_crate_root() {
        let source =
            "#[doc(hidden)] pub use x::{A as B};\npub use self::C as D;\npub use x::reason as s3_reason;";
        assert_eq!(lines("crates/b/src/lib.rs", source), [1, 2]);
        assert_eq!(lines("crates/b/src/released.rs", source), []);
    }
}
