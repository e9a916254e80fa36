//! Splits a line into words, supporting all common kinds of quotes.
//!
//! An ambiguous line causes an error that explains how to fix it. The words are not interpreted.

/// A quoting style.
struct QuoteStyle {
    opens: char,
    /// The characters that close the quote.
    closes: &'static str,
    /// Whether a backslash begins an escape, as in Go's and etcdctl's double quotes.
    has_escapes: bool,
}

const QUOTES: [QuoteStyle; 10] = [
    QuoteStyle::with_escapes('"', "\""),
    QuoteStyle::literal('\'', "'"),
    QuoteStyle::literal('`', "`"),
    QuoteStyle::with_escapes('“', "”“"),
    QuoteStyle::with_escapes('„', "“”"),
    QuoteStyle::with_escapes('”', "”"),
    QuoteStyle::with_escapes('«', "»"),
    QuoteStyle::literal('‘', "’‘"),
    QuoteStyle::literal('‚', "‘’"),
    QuoteStyle::literal('’', "’"),
];

impl QuoteStyle {
    const fn with_escapes(opens: char, closes: &'static str) -> Self {
        Self {
            opens,
            closes,
            has_escapes: true,
        }
    }

    const fn literal(opens: char, closes: &'static str) -> Self {
        Self {
            opens,
            closes,
            has_escapes: false,
        }
    }
}

/// Splits a line into words.
///
/// # Errors
/// Fails at the first ambiguous quote or escape.
pub fn words(line: &str) -> Result<Vec<Vec<u8>>, String> {
    split(line, |text| word(text, None))
}

/// Splits a line as etcdctl does: only a leading `"` or `'` quotes a word, and only ASCII whitespace separates words.
pub(crate) fn etcdctl_words(line: &str) -> Result<Vec<Vec<u8>>, String> {
    split(line, |text| {
        if text.starts_with(['"', '\'']) {
            return word(text, None);
        }
        let len = text
            .find(|letter: char| letter.is_ascii_whitespace())
            .unwrap_or(text.len());
        Ok((text[..len].into(), &text[len..]))
    })
}

/// Splits a line using `first`, which parses one word from text without leading ASCII whitespace.
fn split(
    line: &str,
    first: impl Fn(&str) -> Result<(Vec<u8>, &str), String>,
) -> Result<Vec<Vec<u8>>, String> {
    let mut words = Vec::new();
    let mut rest = line.trim();
    while !rest.is_empty() {
        let (word, after) = first(rest)?;
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Ok(words)
}

/// Returns the first word and the remaining text. An unquoted word ends at `end`, or at whitespace if `end` is `None`.
/// A quoted word must be followed by one of these delimiters.
///
/// # Errors
/// Fails at the first ambiguous quote or escape.
pub fn word(text: &str, end: Option<char>) -> Result<(Vec<u8>, &str), String> {
    let text = text.trim_start();
    if let Some(quote) = opened(text) {
        let (word, rest) = quoted(text, quote)?;
        let is_over = |next: char| next.is_whitespace() || Some(next) == end;
        return match rest.chars().next() {
            Some(next) if !is_over(next) => Err(format!(
                "unexpected '{next}' after the closing quote of {}; escape a quote inside a string as \"\\\"\"",
                &text[..text.len() - rest.len()]
            )),
            _ => Ok((word, rest)),
        };
    }
    if let Some(end) = end {
        let (word, _) = text.split_once(end).unwrap_or((text, ""));
        return Ok((word.trim_end().into(), &text[word.len()..]));
    }
    let len = text.find(char::is_whitespace).unwrap_or(text.len());
    // Shells also remove the quotes around the value in --flag="value".
    if text.starts_with("--")
        && let Some(value) = text[..len].find('=').map(|at| at + 1)
        && opened(&text[value..]).is_some()
    {
        let (quoted, rest) = self::word(&text[value..], None)?;
        return Ok(([&text.as_bytes()[..value], &quoted].concat(), rest));
    }
    Ok((text[..len].into(), &text[len..]))
}

fn opened(text: &str) -> Option<&'static QuoteStyle> {
    let first = text.chars().next()?;
    QUOTES.iter().find(|quote| quote.opens == first)
}

/// Parses a quoted string and returns its contents and the remaining text.
fn quoted<'a>(text: &'a str, quote: &QuoteStyle) -> Result<(Vec<u8>, &'a str), String> {
    let mut word = Vec::new();
    let mut rest = &text[quote.opens.len_utf8()..];
    while let Some(letter) = rest.chars().next() {
        rest = &rest[letter.len_utf8()..];
        if quote.closes.contains(letter) {
            return Ok((word, rest));
        }
        if letter == '\\' && quote.has_escapes {
            rest = escape(rest, &mut word)?;
        } else {
            word.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
    Err(format!(
        "unclosed quote in {text}; to use a quote character literally, enclose it in another kind of quotes"
    ))
}

/// Parses the Go-style escape sequence after a backslash and returns the remaining text.
fn escape<'a>(text: &'a str, word: &mut Vec<u8>) -> Result<&'a str, String> {
    let letter = text.chars().next().unwrap_or_default();
    let rest = text.get(letter.len_utf8()..).unwrap_or_default();
    let digits = |count: usize, radix: u32| {
        let digits = text.get(usize::from(radix == 16)..)?.get(..count)?;
        let are_digits = digits.chars().all(|digit| digit.is_digit(radix));
        u32::from_str_radix(digits, radix).ok().filter(|_| are_digits)
    };
    let code = match letter {
        'x' => digits(2, 16).map(|code| (code, 3)),
        'u' => digits(4, 16).map(|code| (code, 5)),
        'U' => digits(8, 16).map(|code| (code, 9)),
        '0'..='3' => digits(3, 8).map(|code| (code, 3)),
        _ => None,
    };
    if let Some((code, len)) = code {
        match (letter, char::from_u32(code)) {
            ('u' | 'U', Some(letter)) => word.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
            ('u' | 'U', None) => return Err(format!("\\{} is not a valid Unicode character", &text[..len])),
            _ => word.extend(u8::try_from(code)),
        }
        return Ok(&text[len..]);
    }
    word.push(match letter {
        'a' => 7,
        'b' => 8,
        't' => b'\t',
        'n' => b'\n',
        'v' => 11,
        'f' => 12,
        'r' => b'\r',
        '0' => 0,
        other if other.is_ascii_alphanumeric() => {
            return Err(format!(
                "unknown escape sequence \\{other}; write a literal backslash as \\\\, or use single quotes"
            ));
        }
        other => {
            word.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes());
            return Ok(rest);
        }
    });
    Ok(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(line: &str) -> Vec<String> {
        let words = words(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        words
            .iter()
            .map(|word| String::from_utf8_lossy(word).into_owned())
            .collect()
    }

    #[test]
    fn parses_every_kind_of_quote() {
        for line in [
            "put 'dark blue'",
            "put \"dark blue\"",
            "put `dark blue`",
            "put “dark blue”",
            "put „dark blue“",
            "put ”dark blue”",
            "put «dark blue»",
            "put ‘dark blue’",
            "put ‚dark blue‘",
            "  put\t\"dark\\x20blue\" ",
        ] {
            assert_eq!(read(line), ["put", "dark blue"], "{line}");
        }
        assert_eq!(read("a '' \"\""), ["a", "", ""]);
        assert_eq!(
            read("--lease=\"5b\" --x='a b' --y=z"),
            ["--lease=5b", "--x=a b", "--y=z"]
        );
        // Quotes inside a word are ordinary characters: JSON needs no further quotes.
        assert_eq!(read("don't {\"a\":1} C:\\new"), ["don't", "{\"a\":1}", "C:\\new"]);
        assert_eq!(read(r"'C:\new' “it's”"), [r"C:\new", "it's"]);
    }

    /// When run as etcdctl, values must be parsed as in etcdctl 3.7.1.
    #[test]
    fn etcdctl_mode_accepts_only_single_and_double_quotes() {
        for value in [
            "`x`",
            "«x»",
            "“x”",
            "’tis",
            "a\u{a0}b",
            "\u{3000}a",
            "--x=\"y\"",
            "-",
        ] {
            let words = etcdctl_words(&format!("put k {value}"));
            assert_eq!(words, Ok(vec!["put".into(), "k".into(), value.into()]));
        }
        let words = etcdctl_words("'a \\n'\t\"b \\n\" ''");
        assert_eq!(words, Ok(vec!["a \\n".into(), "b \n".into(), Vec::new()]));
    }

    /// Escapes follow Go's `strconv.Unquote`, which etcdctl uses.
    #[test]
    fn parses_escapes() {
        let read = |text: &str| words(text).unwrap().concat();
        assert_eq!(read(r#""\a\b\f\n\r\t\v\\\"""#), b"\x07\x08\x0c\n\r\t\x0b\\\"");
        assert_eq!(
            read(r#""\xff\101\u00e9\U0001F600\0""#),
            b"\xffA\xc3\xa9\xf0\x9f\x98\x80\0"
        );
        for wrong in [r#""\d+""#, r#""\x4""#, r#""\ud800""#, r#""\"#, r#""\""#] {
            assert!(words(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn ambiguous_input_is_rejected() {
        for (line, why) in [
            ("put 'dark blue", "unclosed quote in 'dark blue"),
            ("put “red\"", "unclosed quote"),
            ("put 'it's'", "'s' after the closing quote of 'it'"),
            ("put \"a\"b", "unexpected 'b'"),
        ] {
            let error = words(line).expect_err(line);
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn word_ends_at_closing_bracket() {
        let read = |text| word(text, Some(')')).map(|(word, rest)| (String::from_utf8(word).unwrap(), rest));
        for text in ["color) = 1", " 'color') = 1", "“color”) = 1", "color ) = 1"] {
            assert_eq!(read(text), Ok(("color".to_owned(), ") = 1")), "{text}");
        }
        assert_eq!(read("'a' ) = 1"), Ok(("a".to_owned(), " ) = 1")));
    }

    proptest! {
        #[test]
        fn split_does_not_panic_on_arbitrary_input(line in "[a-z0-9“”‘’„«»é()\"'`\\\\=xuU -]{0,40}") {
            let _ = words(&line);
            let _ = word(&line, Some(')'));
        }
    }
}
