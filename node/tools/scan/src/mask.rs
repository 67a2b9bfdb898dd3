//! Replaces secret values in a stream of output, for `conclave run -mask`.
//!
//! A search can look at whole files, but output must be passed on at once. So the filter follows each match from its first
//! byte, and holds back only the bytes that may still turn out to be a part of one.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::needles;
use crate::ordinary::is_short_and_ordinary;

const MASK: &[u8] = b"***";
/// A longer spelling is matched in pieces of this size, which limits the bytes that are held back.
const PIECE_BYTES: usize = 512;
/// A line that ends with this many digits of Base64 may have been wrapped. Encoders wrap at 60, 64 or 76.
const WRAPPED_DIGITS_MIN: usize = 60;
/// Maximum size of the line break and the indentation between two wrapped lines.
const GAP_BYTES_MAX: usize = 64;
/// The bytes that most libraries encode in a part of a URL.
const IN_URLS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The bytes that JavaScript's `encodeURIComponent` encodes.
const IN_JAVASCRIPT_URLS: &AsciiSet =
    &IN_URLS.remove(b'!').remove(b'*').remove(b'\'').remove(b'(').remove(b')');
/// The bytes that browsers and Java encode in a form.
const IN_FORMS: &AsciiSet = &IN_URLS.remove(b'*').add(b'~');

type Bytes = Zeroizing<Vec<u8>>;

/// Returns what to hide of the variable `name`: its value, each of its lines, and the secrets within it, such
/// as the password in a URL. The list is empty if the value is short and ordinary.
pub fn hidden_parts(name: &str, value: &str) -> Vec<Bytes> {
    let mut parts = needles::for_field(name, &Value::from(value));

    // Hide each line separately too, because a log may put a prefix before each line. Skip PEM's BEGIN and END
    // lines, because they are the same for all keys.
    let lines = value.lines().map(str::trim).filter(|line| !line.starts_with("-----"));
    for text in lines.chain([value.trim()]) {
        if !is_short_and_ordinary(name, text) {
            parts.push(Zeroizing::new(text.as_bytes().to_vec()));
        }
    }
    sort_and_dedup(&mut parts);
    parts
}

fn sort_and_dedup(list: &mut Vec<Bytes>) {
    list.sort_unstable_by(|one, other| one[..].cmp(&other[..]));
    list.dedup();
}

/// Returns `part` as it is, in URLs and forms, in JSON, in a shell's double quotes, and in Base64.
fn spellings(part: &[u8]) -> Vec<Bytes> {
    let mut texts = Vec::new();
    for set in [IN_URLS, IN_JAVASCRIPT_URLS, IN_FORMS] {
        let encoded = percent_encode(part, set).to_string();
        texts.push(encoded.replace("%20", "+"));
        texts.push(encoded);
    }

    if let Ok(text) = str::from_utf8(part) {
        texts.extend(json_spellings(text));
        let escaped = Zeroizing::new(text.replace('\\', r"\\").replace('"', "\\\""));
        texts.push(escaped.replace('$', r"\$").replace('`', r"\`"));
    }

    // When the part is encoded within a longer text, its Base64 digits depend on its position in a group of
    // three bytes. The digits at either end also depend on the neighbouring bytes, and so are left out.
    let mut encoded = vec![STANDARD.encode(part)];
    for offset in 0..3_usize {
        let shifted = Zeroizing::new([&[0_u8; 2][..offset], part].concat());
        let digits = Zeroizing::new(STANDARD.encode(&shifted[..]));
        encoded.push(digits[(offset * 8).div_ceil(6)..shifted.len() * 8 / 6].to_owned());
    }
    texts.extend(encoded.iter().map(|digits| digits.replace('+', "-").replace('/', "_")));
    texts.extend(encoded);

    texts.into_iter().map(String::into_bytes).chain([part.to_vec()]).map(Zeroizing::new).collect()
}

/// Returns `text` as it stands in a JSON string. Beyond what they must escape, Python escapes all that is not ASCII,
/// PHP also the slash, and Go the signs of HTML.
fn json_spellings(text: &str) -> [String; 4] {
    let quoted = Zeroizing::new(Value::from(text).to_string());
    let plain = &quoted[1..quoted.len() - 1];
    let escaping = |is_escaped: fn(char) -> bool| {
        let mut escaped = String::new();
        for sign in plain.chars() {
            if is_escaped(sign) {
                escaped.extend(sign.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
            } else {
                escaped.push(sign);
            }
        }
        escaped
    };

    let of_python = escaping(|sign| !sign.is_ascii());
    let of_php = of_python.replace('/', r"\/");
    let of_go = escaping(|sign| matches!(sign, '<' | '>' | '&'));
    [plain.to_owned(), of_python, of_php, of_go]
}

/// The byte strings to hide. It does not implement `Debug`, because it holds secret values.
pub struct Patterns {
    /// In ascending order, so that all patterns with the same beginning are neighbours.
    sorted: Vec<Bytes>,
    /// For each byte, the patterns that begin with it.
    by_first_byte: Vec<Range<usize>>,
}

impl Patterns {
    /// Takes the results of [`hidden_parts`].
    pub fn new(parts: &[Bytes]) -> Self {
        let mut sorted = Vec::new();
        for spelling in parts.iter().flat_map(|part| spellings(part)) {
            // The last piece overlaps the piece before it, so that it has the full length. A short piece could
            // match by chance.
            let length = spelling.len().min(PIECE_BYTES);
            for start in (0..spelling.len()).step_by(PIECE_BYTES) {
                let start = start.min(spelling.len() - length);
                sorted.push(Zeroizing::new(spelling[start..start + length].to_vec()));
            }
        }
        sort_and_dedup(&mut sorted);

        let mut patterns = Self { sorted, by_first_byte: Vec::new() };
        let all = 0..patterns.sorted.len();
        patterns.by_first_byte = (0..=u8::MAX).map(|byte| patterns.narrow(&all, 0, byte)).collect();
        patterns
    }

    /// Returns those `candidates` that have `byte` at `depth`. All of them agree before that position.
    fn narrow(&self, candidates: &Range<usize>, depth: usize, byte: u8) -> Range<usize> {
        let patterns = &self.sorted[candidates.clone()];
        let start = patterns.partition_point(|pattern| pattern.get(depth) < Some(&byte));
        let end = patterns.partition_point(|pattern| pattern.get(depth) <= Some(&byte));
        candidates.start + start..candidates.start + end
    }
}

/// A match that has begun, and is not complete.
#[derive(Clone)]
struct Partial {
    /// The position of its first byte in the stream.
    start: usize,
    /// How many bytes have matched.
    depth: usize,
    candidates: Range<usize>,
}

/// Masks one stream.
pub struct Filter {
    patterns: Arc<Patterns>,
    partials: Vec<Partial>,
    /// The partials that wait for the end of a gap between two lines of Base64.
    wrapped: Vec<Partial>,
    /// The bytes that were not passed on yet, each with whether it is a part of a match.
    held: VecDeque<(u8, bool)>,
    /// The position of the first held byte in the stream.
    passed: usize,
    /// Whether the output so far ends with a mask. A match that follows directly needs no second mask.
    ends_with_mask: bool,
    /// How many digits of Base64 the stream ends with.
    digits: usize,
    /// How many bytes of white space the stream ends with.
    gap: usize,
}

impl Filter {
    pub fn new(patterns: Arc<Patterns>) -> Self {
        Self {
            patterns,
            partials: Vec::new(),
            wrapped: Vec::new(),
            held: VecDeque::new(),
            passed: 0,
            ends_with_mask: false,
            digits: 0,
            gap: 0,
        }
    }

    /// Takes the next bytes of the stream, and returns what can be passed on.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        for byte in bytes {
            self.follow_wrapping(*byte);
            self.advance(*byte);
        }

        let undecided = self.partials.iter().chain(&self.wrapped).map(|partial| partial.start).min();
        self.pass_on(undecided.map_or(self.held.len(), |start| start - self.passed))
    }

    /// Returns the bytes that are still held back at the end of the stream.
    pub fn finish(mut self) -> Vec<u8> {
        self.pass_on(self.held.len())
    }

    /// Lets a match skip the line break and indentation after a long line of Base64. Other line breaks end a match
    /// unless the pattern contains them, so that ordinary log lines are not held back.
    fn follow_wrapping(&mut self, byte: u8) {
        if matches!(byte, b'\r' | b'\n') && self.digits >= WRAPPED_DIGITS_MIN {
            self.wrapped.clone_from(&self.partials);
        }

        let is_digit = byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'-' | b'_');
        self.digits = if is_digit { self.digits + 1 } else { 0 };
        self.gap = if byte.is_ascii_whitespace() { self.gap + 1 } else { 0 };
        if self.gap == 0 {
            self.partials.append(&mut self.wrapped);
        } else if self.gap > GAP_BYTES_MAX {
            self.wrapped.clear();
        }
    }

    /// Holds `byte`, extends the matches by it, and marks the bytes of those that it completes.
    fn advance(&mut self, byte: u8) {
        let patterns = &*self.patterns;
        for partial in &mut self.partials {
            partial.candidates = patterns.narrow(&partial.candidates, partial.depth, byte);
            partial.depth += 1;
        }
        let candidates = patterns.by_first_byte[usize::from(byte)].clone();
        self.partials.push(Partial { start: self.passed + self.held.len(), depth: 1, candidates });
        self.held.push_back((byte, false));

        // A pattern that is complete sorts before the longer ones that begin with it.
        let mut match_start = usize::MAX;
        self.partials.retain_mut(|partial| {
            if !partial.candidates.is_empty()
                && patterns.sorted[partial.candidates.start].len() == partial.depth
            {
                match_start = match_start.min(partial.start);
                partial.candidates.start += 1;
            }
            !partial.candidates.is_empty()
        });
        if match_start != usize::MAX {
            for (_, is_hidden) in self.held.range_mut(match_start - self.passed..) {
                *is_hidden = true;
            }
        }
    }

    /// Returns the first `count` held bytes, with one mask in place of each run of hidden bytes.
    fn pass_on(&mut self, count: usize) -> Vec<u8> {
        let mut output = Vec::with_capacity(count);
        for (byte, is_hidden) in self.held.drain(..count) {
            if !is_hidden {
                output.push(byte);
            } else if !self.ends_with_mask {
                output.extend_from_slice(MASK);
            }
            self.ends_with_mask = is_hidden;
        }
        self.passed += count;
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "sk-7Kq2x9Lm?>~Zr8w1Nv";
    const PEM: &str = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz\n3bVn8KpRs2YhGd5Jm6Ue\n-----END PRIVATE KEY-----\n";

    fn filter(variables: &[(&str, &str)]) -> Filter {
        let parts: Vec<_> = variables.iter().flat_map(|(name, value)| hidden_parts(name, value)).collect();
        Filter::new(Arc::new(Patterns::new(&parts)))
    }

    /// Masks `text`, and checks that the result does not depend on how the text is split into writes.
    fn masked(variables: &[(&str, &str)], text: &str) -> String {
        let [whole, split @ ..] = [text.len(), 1, 2, 7].map(|size| {
            let mut filter = filter(variables);
            let mut output: Vec<_> =
                text.as_bytes().chunks(size).flat_map(|chunk| filter.push(chunk)).collect();
            output.extend(filter.finish());
            String::from_utf8(output).unwrap()
        });
        assert!(split.iter().all(|output| *output == whole), "{whole:?}, but {split:?}");
        whole
    }

    #[test]
    fn values_and_their_secret_parts_are_masked() {
        let long = "0123456789abcdeX".repeat(100);
        let variables = [
            ("KEY", KEY),
            ("PEM", PEM),
            ("URL", "postgres://app:9xTz3bVn8K@db/shop"),
            ("DB_PASSWORD", "hunter2"),
            ("OTHER_PASSWORD", "hunter2 \"and\" more"),
            ("LONG", long.as_str()),
        ];
        for (text, expected) in [
            (format!("a {KEY} sk-{KEY} sk-7K"), "a *** sk-*** sk-7K"),
            (format!("{PEM}b"), "***\nb"),
            (
                "a | MC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz\r\na | 3bVn8KpRs2YhGd5Jm6Ue\r\n".to_owned(),
                "a | ***\r\na | ***\r\n",
            ),
            ("postgres://app:9xTz3bVn8K@db/shop, 9xTz3bVn8K".to_owned(), "***, ***"),
            (r#"hunter2 "and" less, "hunter2 \"and\" more""#.to_owned(), r#"*** "and" less, "***""#),
            ("?k=sk-7Kq2x9Lm%3F%3E~Zr8w1Nv&".to_owned(), "?k=***&"),
            (format!("<{long}>"), "<***>"),
        ] {
            assert_eq!(masked(&variables, &text), expected);
        }
    }

    #[test]
    fn the_spellings_of_common_encoders_are_masked() {
        for text in [
            "Zk39+dL%2F%3C%C3%BC~%24%270pw",
            "Zk39+dL%2F%3C%C3%BC%7E%24%270pw",
            r"Zk39 dL/<\u00fc~$'0pw",
            r"Zk39 dL\/<\u00fc~$'0pw",
            r"Zk39 dL/\u003cü~$'0pw",
            r"Zk39 dL/<ü~\$'0pw",
            r"Zk39 dL/<ü~$'\''0pw",
        ] {
            assert_eq!(masked(&[("PASSWORD", "Zk39 dL/<ü~$'0pw")], text), "***", "{text}");
        }
    }

    #[test]
    fn base64_is_masked_at_every_position_and_over_lines() {
        assert_eq!(masked(&[("KEY", KEY)], &STANDARD.encode(KEY)), "***");
        for before in 0..120 {
            let encoded = STANDARD.encode(format!("{}{KEY}......", ".".repeat(before)));
            let lines: Vec<_> =
                encoded.as_bytes().chunks(76).map(|line| str::from_utf8(line).unwrap()).collect();
            let url_safe = encoded.replace('+', "-").replace('/', "_");
            for text in [url_safe, lines.join("\n"), lines.join("\r\n    ")] {
                let left: String = masked(&[("KEY", KEY)], &text).split_whitespace().collect();
                let hidden_digits = encoded.len() + MASK.len() - left.len();
                assert!(hidden_digits >= KEY.len() * 8 / 6 - 1, "{left}");
            }
        }
    }

    #[test]
    fn short_ordinary_values_stay() {
        let variables = [
            ("API_KEY", "test"),
            ("DB_PASSWORD", "postgres"),
            ("NODE_ENV", "production"),
            ("MODE", "read-only"),
            ("AWS_REGION", "eu-central-1"),
            ("PORT", "8080"),
            ("BIND", "127.0.0.1:8080"),
            ("EMPTY", ""),
        ];
        let text = variables.map(|(_, value)| value).join(" ");
        assert_eq!(masked(&variables, &text), text);
    }

    #[test]
    fn only_what_may_begin_a_secret_is_held_back() {
        let mut filter = filter(&[("KEY", KEY)]);
        assert_eq!(filter.push(b"ready: sk-7K"), b"ready: ");
        assert_eq!(filter.push(b"\n\xff\0 Name: "), b"sk-7K\n\xff\0 Name: ");
    }
}
