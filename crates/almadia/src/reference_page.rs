//! Formats help texts as Markdown, and compares generated pages with `docs/reference`.

use std::path::Path;

const COLUMNS_MAX: usize = 120;

const REGENERATE: &str = "UPDATE=1 cargo test -p almadia --lib --bins reference";

/// Asserts that the committed page matches the generated one, or rewrites it if `UPDATE` is set.
pub fn check(file: &str, title: &str, body: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs/reference")
        .join(file);
    let page = format!(
        "# {title}\n\n<!-- Generated from the help texts. To update: {REGENERATE} -->\n\n{}\n",
        body.trim_end()
    );
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &page).expect("the page is writable");
    }
    let is_current = std::fs::read_to_string(&path).is_ok_and(|committed| committed == page);
    assert!(
        is_current,
        "docs/reference/{file} is out of date; run `{REGENERATE}`"
    );
}

/// Formats help text as a paragraph.
pub fn paragraph(text: &str) -> String {
    wrap(text, "", "") + "\n"
}

/// Formats help text as an item of a list.
pub fn item(text: &str) -> String {
    wrap(text, "- ", "  ")
}

fn wrap(text: &str, first_indent: &str, indent: &str) -> String {
    let (mut lines, mut line) = (String::new(), first_indent.to_owned());
    for (at, word) in words(&quoted_commands_as_code(text)).iter().enumerate() {
        // At the start of a line, Markdown would read these as a list item or a heading.
        let is_markup = word.chars().all(|letter| "-+#.)0123456789".contains(letter));
        if at > 0 && !is_markup && line.chars().count() + 1 + word.chars().count() > COLUMNS_MAX {
            lines += &format!("{line}\n");
            line = indent.to_owned();
        } else if at > 0 {
            line.push(' ');
        }
        line += word;
    }
    format!("{lines}{line}\n")
}

/// Turns `'almadia health'` into a code span.
fn quoted_commands_as_code(text: &str) -> String {
    let mut parts = text.split(" '");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |done, part| match part.split_once('\'') {
        Some((command, rest)) if command.starts_with("almadia ") || command.starts_with("etcd") => {
            format!("{done} `{command}`{rest}")
        }
        _ => format!("{done} '{part}"),
    })
}

/// Splits at white space outside code spans.
fn words(text: &str) -> Vec<String> {
    let mut is_in_code = false;
    let words = text.split(|letter: char| {
        is_in_code ^= letter == '`';
        !is_in_code && letter.is_whitespace()
    });
    words.filter(|word| !word.is_empty()).map(as_markdown).collect()
}

/// Wraps the word in a code span if it is a flag or contains Markdown syntax.
fn as_markdown(word: &str) -> String {
    let core = word
        .trim_start_matches('(')
        .trim_end_matches(['.', ',', ';', ':', ')']);
    let is_code = core.starts_with("--") || core.contains(['<', '*', '_', '\\']) || core.contains("://");
    if is_code && !word.contains('`') {
        word.replacen(core, &format!("`{core}`"), 1)
    } else {
        word.replace('\n', " ")
    }
}
