//! Normalizes the encoding and line endings of a file.

/// The UTF-8 byte order mark, which may also appear in the middle of concatenated files.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Converts all line endings, including escaped ones, to `\n`.
pub(crate) fn plain(file: &[u8]) -> Vec<u8> {
    let wide = wide(file);
    let file = wide.as_deref().unwrap_or(file);
    let mut text = Vec::with_capacity(file.len());
    let mut rest = file;
    while let Some((byte, after)) = rest.split_first() {
        rest = match byte {
            b'\r' => {
                text.push(b'\n');
                after.strip_prefix(b"\n").unwrap_or(after)
            }
            b'\\' => escape(after, &mut text),
            0xef if rest.starts_with(BYTE_ORDER_MARK) => &rest[BYTE_ORDER_MARK.len()..],
            _ => {
                text.push(*byte);
                after
            }
        };
    }
    text
}

/// Decodes an escape sequence with any number of backslashes. This is unambiguous because base64 has no backslash.
fn escape<'a>(after: &'a [u8], text: &mut Vec<u8>) -> &'a [u8] {
    let slashes = after.iter().take_while(|byte| **byte == b'\\').count();
    let after = &after[slashes..];
    match after.split_first() {
        Some((b'n', rest)) => {
            text.push(b'\n');
            rest
        }
        Some((b'r' | b't', rest)) => {
            text.push(b' ');
            rest
        }
        Some((b'/' | b'"' | b'\n' | b'\r', _)) => after,
        _ => {
            text.push(b'\\');
            after
        }
    }
}

/// Converts UTF-16, which some Windows shells write, to ASCII. Other characters become question marks.
fn wide(file: &[u8]) -> Option<Vec<u8>> {
    let unit: fn([u8; 2]) -> u16 = match file {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let units = file[2..].as_chunks().0.iter().copied().map(unit);
    Some(
        units
            .map(|unit| u8::try_from(unit).ok().filter(u8::is_ascii).unwrap_or(b'?'))
            .collect(),
    )
}

/// Splits a block into its RFC 1421 headers, as used by encrypted keys, and the remaining body.
pub(crate) fn headers(body: &[u8]) -> (&[u8], &[u8]) {
    let mut end = 0;
    for line in body.split_inclusive(|byte| *byte == b'\n') {
        let is_header = line.contains(&b':');
        if !is_header && !line.iter().all(|byte| is_blank(*byte)) {
            break;
        }
        end += line.len();
    }
    body.split_at(end)
}

/// Whether a position is in a comment line.
pub(crate) fn is_comment(text: &[u8], at: usize) -> bool {
    let line = text[line_start(text, at)..at].trim_ascii_start();
    line.starts_with(b"#") || line.starts_with(b";") || line.starts_with(b"//")
}

/// Returns whether `before` may precede a BEGIN marker: it is empty or starts a JSON, YAML or environment file value.
pub(crate) fn is_margin(before: &[u8]) -> bool {
    matches!(
        before.trim_ascii_end().last(),
        None | Some(b'"' | b'\'' | b'=' | b':')
    )
}

/// Returns the start offset of the line that contains `at`.
pub(crate) fn line_start(text: &[u8], at: usize) -> usize {
    let newline = text[..at].iter().rposition(|byte| *byte == b'\n');
    newline.map_or(0, |newline| newline + 1)
}

pub(crate) fn is_blank(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b'\x0b'
}

pub(crate) fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

/// Maps byte offsets to line numbers. Offsets must be passed in ascending order.
#[derive(Default)]
pub(crate) struct LineCounter {
    counted: usize,
    newlines: usize,
}

impl LineCounter {
    /// Returns the line number of an offset, starting at 1.
    pub(crate) fn number(&mut self, text: &[u8], at: usize) -> usize {
        let new = &text[self.counted..at];
        self.newlines += new.iter().filter(|byte| **byte == b'\n').count();
        self.counted = at;
        self.newlines + 1
    }
}
