//! Checks that declared names avoid the words that the glossary replaces.
//!
//! Only declarations are checked, since we do not choose the names of libraries. Common abbreviations are allowed.

use super::Problem;
use super::checkout::Checkout;
use super::text::{is_word, line_of, without_comments_and_literals};

/// A word inside a declared name, and the word to use instead.
const REPLACED: &[(&str, &str)] = &[
    ("epoch", "term"),
    ("master", "leader"),
    ("slave", "follower"),
    ("mgr", "a noun that describes the job"),
    ("util", "the name of the mechanism"),
    ("utils", "the name of the mechanism"),
    ("chance", "rng or probability"),
    ("glimpse", "observation"),
    ("outlet", "writer"),
    ("parcel", "batch"),
];

/// Former names of types and modules. Released ones remain as `use` aliases, and in the names of fields and methods.
const RETIRED: &str = "Answer Anybody Beginning Edge Ended Ends Entrance Facts Keeper KeeperError KeeperHandle Leads Mood \
    Naming Need Paging Place Repeat Road Scene Speaks Standing Vitals Why Wish Wishes \
    answers arrows beside care edge farewell founding hello keeper not_yet restoring rooms standing vitals";

const DECLARING: &[&str] = &[
    "fn", "struct", "enum", "trait", "type", "const", "static", "mod", "let",
];

/// Checks that declared names contain no replaced word.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    for file in checkout
        .rust()
        .filter(|file| !file.path.ends_with("/released.rs") && !file.path.contains("/released/"))
    {
        let code = without_comments_and_literals(&file.text);
        for (keyword, at, name) in declared(&code) {
            if !["fn", "let"].contains(&keyword) && RETIRED.split(' ').any(|retired| retired == name) {
                let message =
                    format!("`{name}` is a retired name: use the conventional term (see CONTRIBUTING.md)");
                problems.push(Problem::new(&file.path, line_of(&code, at), message));
            }
            for word in words(name) {
                if let Some((_, instead)) = REPLACED.iter().find(|(replaced, _)| *replaced == word) {
                    let message = format!(
                        "`{name}`: use {instead} instead of {word} (see the glossary in CONTRIBUTING.md)"
                    );
                    problems.push(Problem::new(&file.path, line_of(&code, at), message));
                }
            }
        }
    }
    problems
}

/// Returns the keyword of each declaration, with the position and the text of its name.
fn declared(code: &str) -> Vec<(&str, usize, &str)> {
    let tokens = identifiers(code);
    let mut found = Vec::new();
    for (position, (_, token)) in tokens.iter().enumerate() {
        if !DECLARING.contains(token) {
            continue;
        }
        let rest = tokens[position + 1..].iter().find(|(_, token)| *token != "mut");
        found.extend(rest.map(|&(at, name)| (*token, at, name)));
    }
    found
}

fn identifiers(code: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    let bytes = code.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        let length = bytes[at..].iter().take_while(|byte| is_word(**byte)).count();
        if length > 0 {
            found.push((at, &code[at..at + length]));
        }
        at += length + 1;
    }
    found
}

/// Splits a name into lowercase words, treating `MessageIndex`, `message_index` and `MESSAGE_INDEX` alike.
fn words(name: &str) -> Vec<String> {
    let mut found = vec![String::new()];
    let mut after_lower = false;
    for letter in name.chars() {
        if letter == '_' || (letter.is_uppercase() && after_lower) {
            found.push(String::new());
        }
        if letter != '_' {
            found
                .last_mut()
                .expect("begun with one")
                .extend(letter.to_lowercase());
        }
        after_lower = letter.is_lowercase() || letter.is_ascii_digit();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_source(source: &str, lines: &[usize]) {
        let found: Vec<usize> = check(&Checkout::of(&[("a.rs", source)]))
            .iter()
            .map(|problem| problem.line)
            .collect();
        assert_eq!(found, lines, "{source}");
    }

    #[test]
    fn declared_names_use_the_glossary() {
        check_source("fn f() {\n    let mut last_epoch = 1;\n}\n", &[2]);
        check_source(
            "struct QueueMgr;\nenum RaftEpoch {}\nconst SLAVE_COUNT: u8 = 3;\n",
            &[1, 2, 3],
        );
        check_source("mod utils;\n", &[1]);
    }

    #[test]
    fn retired_names_are_allowed_only_as_aliases() {
        check_source(
            "struct Keeper;\nmod hello;\nfn f() { let chance = 1; }\n",
            &[1, 2, 3],
        );
        check_source(
            "pub use self::DiskStore as Keeper;\nfn f() { let hello = 1; }\n",
            &[],
        );
        assert_eq!(
            check(&Checkout::of(&[("a/released.rs", "pub mod founding {}")])),
            []
        );
    }

    #[test]
    fn allows_external_names_and_similar_words() {
        check_source(
            "fn f() { x.epoch(); UNIX_EPOCH; let replicated = 1; let requested = 2; }\n",
            &[],
        );
        check_source("// let epoch = 1;\nconst A: &str = \"epoch\";\n", &[]);
        check_source("fn f() { let tx = 1; let rng = 2; let ctx = 3; }\n", &[]);
    }
}
