//! Checks that module headers state a purpose and that comments name the actor.

use super::Problem;
use super::checkout::{Checkout, File};

/// Maximum number of words in the first line of a module header.
const HEADER_WORDS_MAX: usize = 15;

/// Words that must not start a module header, which should begin with a verb.
const DESCRIBING: &[&str] = &["What", "How", "Who", "Where", "Whether"];

/// Pronouns for people. Comments name the client, peer or member instead. "Whose" also refers to things.
const PERSONS: &[&str] = &["who", "whoever", "whom", "nobody", "somebody", "anybody"];

/// Checks all module headers and comments.
pub fn check(checkout: &Checkout) -> Vec<Problem> {
    let problems = |file| bad_header(file).into_iter().chain(persons(file));
    checkout.rust().flat_map(problems).collect()
}

fn bad_header(file: &File) -> Option<Problem> {
    let header = file.text.lines().next()?.strip_prefix("//! ")?;
    let words = header.split_whitespace().count();
    let first = header.split_whitespace().next()?;
    let message = if DESCRIBING.contains(&first) {
        format!("the header begins with \"{first}\": say what the module does, verb first")
    } else if words > HEADER_WORDS_MAX {
        format!("the first line has {words} words, at most {HEADER_WORDS_MAX}")
    } else {
        return None;
    };
    Some(Problem::new(&file.path, 1, message))
}

fn persons(file: &File) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (number, line) in file.text.lines().enumerate() {
        let Some(comment) = comment(line) else { continue };
        let mut words = comment.split(|letter: char| !letter.is_alphanumeric() && letter != '\'');
        if let Some(word) = words.find(|word| PERSONS.contains(&word.to_lowercase().as_str())) {
            let message = format!("\"{word}\" is for people: name the client, peer or member");
            problems.push(Problem::new(&file.path, number + 1, message));
        }
    }
    problems
}

/// Returns a line's comment without backticked text. A `//` inside a URL or string is not preceded by a space.
fn comment(line: &str) -> Option<String> {
    let at = line
        .match_indices("//")
        .find(|(at, _)| *at == 0 || line.as_bytes()[at - 1] == b' ')?
        .0;
    Some(line[at..].split('`').step_by(2).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn lines(source: &str) -> Vec<usize> {
        let checkout = Checkout::of(&[("crates/x/src/a.rs", source)]);
        check(&checkout).iter().map(|problem| problem.line).collect()
    }

    #[test]
    fn rejects_long_or_descriptive_headers() {
        assert_eq!(lines("//! Drains requests before the member leaves.\n"), []);
        assert_eq!(lines("//! How a member leaves.\n"), [1]);
        assert_eq!(lines(&format!("//! Drains{}\n", " it".repeat(15))), [1]);
    }

    #[test]
    fn rejects_personal_pronouns_in_comments() {
        assert_eq!(lines("//! Votes.\nfn f() {}\n// Nobody has asked.\n"), [3]);
        assert_eq!(lines("//! Votes.\n// The `who` of it, and whole.\n"), []);
        assert_eq!(lines("//! Votes.\nlet a = \"http://who\";\n"), []);
    }
}
