//! Checks that documents named in source, scripts and manifests exist in the repository.
//!
//! Links of the documents themselves are checked in `documents.rs`.

use super::Problem;
use super::checkout::Checkout;

/// Checks that each document named in source, scripts and manifests exists.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let mut problems = Vec::new();
    for file in checkout.files.iter().filter(|file| may_cite(&file.path)) {
        for (number, line) in file.text.lines().enumerate() {
            for name in documents(line) {
                let is_there = checkout.files.iter().any(|file| {
                    file.path
                        .strip_suffix(name)
                        .is_some_and(|before| before.is_empty() || before.ends_with('/'))
                });
                if !is_there {
                    problems.push(Problem::new(
                        &file.path,
                        number + 1,
                        format!("there is no {name}"),
                    ));
                }
            }
        }
    }
    problems
}

/// Whether a file may cite documents without links. Documents are left out: their links are checked.
fn may_cite(path: &str) -> bool {
    [".rs", ".toml", ".sh", ".py", ".yaml"]
        .iter()
        .any(|end| path.ends_with(end))
}

/// Names of Markdown files in a comment, except in web addresses.
fn documents(line: &str) -> impl Iterator<Item = &str> {
    let is_part = |letter: char| letter.is_alphanumeric() || "_-./:%".contains(letter);
    let words = line.split(move |letter: char| !is_part(letter));
    let names = words.map(|word| word.trim_end_matches(['.', ':']));
    let is_comment = ["//", "#"].iter().any(|mark| line.trim_start().starts_with(mark));
    names.filter(move |name| {
        is_comment && name.ends_with(".md") && name.len() > 3 && !name.contains("://") && !name.contains("..")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_reference_to_missing_document() {
        let files = [
            ("docs/a.md", ""),
            (
                "b.rs",
                "// see a.md, docs/a.md and https://x.org/c.md\n// and d.md\n",
            ),
        ];
        let problems = check(&Checkout::of(&files));
        assert_eq!(problems, [Problem::new("b.rs", 2, "there is no d.md")]);
    }
}
