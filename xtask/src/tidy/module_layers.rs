//! Checks which modules of a crate import which others.
//!
//! Otherwise every service would soon import the router, which imports every service.

use super::Problem;
use super::checkout::Checkout;
use super::text::{is_word, line_of, without_comments_and_literals};

const API: &str = "crates/almadia-etcd/src/";
const CONSENSUS: &str = "crates/almadia-consensus/src/";

/// The upper modules, and the other modules that may import them. All other modules may be imported freely.
const IMPORTERS: &[(&str, &str, &[&str])] = &[
    (API, "serve", &["lib", "released"]),
    (API, "router", &["lib", "serve"]),
    // The console's subscribers are part of what requests share.
    (API, "http", &["serve", "router", "context"]),
    (API, "services", &["router", "http"]),
    (API, "context", &["router", "services", "http"]),
    (CONSENSUS, "consensus", &["health_monitor"]),
    (CONSENSUS, "Consensus", &["released"]),
    (CONSENSUS, "health_monitor", &["lib"]),
];

/// Checks that no module imports one above it.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    for file in checkout.rust() {
        let Some(module) = IMPORTERS.iter().find_map(|rule| file.path.strip_prefix(rule.0)) else {
            continue;
        };
        let module = module.split(['/', '.']).next().unwrap_or(module);
        let code = without_comments_and_literals(&file.text);
        for (at, path) in code.match_indices("crate::") {
            let imported = &code[at + path.len()..];
            let len = imported.bytes().take_while(|byte| is_word(*byte)).count();
            let imported = &imported[..len];
            let rule = IMPORTERS
                .iter()
                .find(|(sources, upper, _)| file.path.starts_with(sources) && *upper == imported);
            if let Some((_, _, importers)) = rule
                && module != imported
                && !importers.contains(&module)
            {
                let message = format!(
                    "`{module}` is below `{imported}` and may not import it: take what you need as an argument (xtask/src/tidy/module_layers.rs)"
                );
                problems.push(Problem::new(&file.path, line_of(&code, at), message));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_lines(path: &str, source: &str, expected: &[usize]) {
        let problems = check(&Checkout::of(&[(path, source)]));
        let lines: Vec<usize> = problems.iter().map(|problem| problem.line).collect();
        assert_eq!(lines, expected, "{path}");
    }

    #[test]
    fn rejects_import_of_higher_module() {
        let source = "use crate::error::ApiError;\nuse crate::router::Edge;\n";
        check_lines("crates/almadia-etcd/src/services/kv.rs", source, &[2]);
        check_lines("crates/almadia-etcd/src/transport/wire.rs", source, &[2]);
        check_lines("crates/almadia-etcd/src/serve.rs", source, &[]);
        check_lines("crates/almadia-etcd/src/router.rs", source, &[]);
        check_lines("crates/almadia-store/src/view.rs", source, &[]);
        let source = "//! As `crate::context`.\nfn f() {\n    crate::context::g()\n}\n";
        check_lines("crates/almadia-etcd/src/backend.rs", source, &[3]);
        check_lines("crates/almadia-etcd/src/http/health.rs", source, &[]);
        let source = "use crate::consensus::Consensus;\nuse crate::router::Route;\n";
        check_lines("crates/almadia-consensus/src/transfer.rs", source, &[1]);
    }
}
