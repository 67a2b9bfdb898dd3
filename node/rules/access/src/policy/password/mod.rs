//! Password policies: the rules for generated passwords.

use conclave_kernel::Error;
use conclave_proto::user_info;
use rand::{CryptoRng, RngExt as _};
use serde_json::Value;
use zeroize::Zeroizing;

use super::document::{self, DocumentError, Entry, Node};

/// Bounds for the length of a password. They are OpenBao's.
pub const PASSWORD_CHARACTERS_MIN: usize = 4;
pub const PASSWORD_CHARACTERS_MAX: usize = 100;
/// Maximum number of different characters that a policy's charsets have together.
pub const ALPHABET_MAX: usize = 256;
/// Maximum number of rules in one policy.
const RULES_MAX: usize = 32;
/// Attempts to generate a password before the rules are considered too strict. A hundred thousand
/// take about ten milliseconds.
const ATTEMPTS_MAX: usize = 100_000;

/// A password policy. All passwords that satisfy the rules are equally likely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PasswordPolicy {
    length: usize,
    rules: Vec<CharsetRule>,
    /// Every character that some rule names, once.
    alphabet: Vec<char>,
}

/// A minimum number of characters from a set.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CharsetRule {
    charset: Vec<char>,
    min_chars: usize,
}

impl PasswordPolicy {
    /// Reads `length = 20` and `rule "charset" { charset = "abc" min-chars = 1 }`, in HCL or JSON.
    ///
    /// # Errors
    /// An error message for the author.
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        let mut length = None;
        let mut rules = Vec::new();
        for entry in document::parse(text)? {
            match entry.name.as_str() {
                "length" => length = Some(whole_number(&entry)?),
                "rule" => read_rules(entry, &mut rules)?,
                _ => return Err(DocumentError::at(entry.line, "invalid key; valid keys are: length, rule")),
            }
        }

        let length = length.unwrap_or(0);
        let refuse = |message: String| Err(DocumentError::whole(message));
        if !(PASSWORD_CHARACTERS_MIN..=PASSWORD_CHARACTERS_MAX).contains(&length) {
            return refuse(format!(
                "passwords must be between {PASSWORD_CHARACTERS_MIN} and {PASSWORD_CHARACTERS_MAX} characters"
            ));
        }
        if rules.len() > RULES_MAX {
            return refuse(format!("a password policy has at most {RULES_MAX} rules"));
        }
        let min_chars = rules.iter().fold(0_usize, |sum, rule| sum.saturating_add(rule.min_chars));
        if min_chars > length {
            return refuse(format!(
                "the rules require at least {min_chars} characters, but length is {length}"
            ));
        }

        let mut alphabet: Vec<char> = rules.iter().flat_map(|rule| rule.charset.iter().copied()).collect();
        alphabet.sort_unstable();
        alphabet.dedup();
        match alphabet.len() {
            0 => refuse("a password policy needs a rule with a charset".to_owned()),
            1..=ALPHABET_MAX => Ok(Self { length, rules, alphabet }),
            _ => refuse(format!("the charsets have more than {ALPHABET_MAX} different characters")),
        }
    }

    /// Generates a password. All passwords that satisfy the rules are equally likely: characters are drawn
    /// without bias, and a password that violates a rule is discarded as a whole. So is one that looks
    /// percent-encoded, because a reference would not encode it for a URL.
    ///
    /// # Errors
    /// [`Error::Invalid`]: passwords that satisfy the rules are too rare. To find that out early, call this
    /// once when the policy is written.
    pub fn generate(&self, rng: &mut dyn CryptoRng) -> Result<Zeroizing<String>, Error> {
        let mut password: Zeroizing<Vec<char>> = Zeroizing::new(Vec::with_capacity(self.length));
        for _ in 0..ATTEMPTS_MAX {
            password.clear();
            for _ in 0..self.length {
                password.push(self.alphabet[rng.random_range(0..self.alphabet.len())]);
            }

            if self.rules.iter().all(|rule| rule.is_satisfied_by(&password)) {
                // Reserve the greatest possible length, so that no reallocation leaves a copy behind.
                let mut text = Zeroizing::new(String::with_capacity(self.length * char::MAX.len_utf8()));
                text.extend(password.iter());
                if !user_info::looks_encoded(&text) {
                    return Ok(text);
                }
            }
        }
        Err(Error::invalid(
            "the rules are too strict to generate a password: lower min-chars or increase length",
        ))
    }
}

impl CharsetRule {
    /// Whether the password has enough characters from this set.
    fn is_satisfied_by(&self, password: &[char]) -> bool {
        password.iter().filter(|&character| self.charset.contains(character)).take(self.min_chars).count()
            == self.min_chars
    }
}

fn whole_number(entry: &Entry) -> Result<usize, DocumentError> {
    let number = match &entry.node {
        Node::Scalar(Value::Number(number)) => {
            number.as_u64().and_then(|number| usize::try_from(number).ok())
        }
        _ => None,
    };
    number.ok_or_else(|| DocumentError::at(entry.line, format!("{} must be a whole number", entry.name)))
}

/// Parses the rules of a `rule` entry: `rule "charset" {...}`, or in JSON an object by kind, or a list of
/// such objects.
fn read_rules(entry: Entry, rules: &mut Vec<CharsetRule>) -> Result<(), DocumentError> {
    let refuse = |line| {
        DocumentError::at(
            line,
            "a rule must be written as rule \"charset\" { charset = \"abc\" min-chars = 1 }",
        )
    };
    match entry.node {
        Node::List(items) => {
            for node in items {
                let Node::Map(_) = node else { return Err(refuse(entry.line)) };
                read_rules(Entry { name: String::new(), line: entry.line, node }, rules)?;
            }
        }
        Node::Map(kinds) => {
            for kind in kinds {
                if kind.name != "charset" {
                    let message = "invalid type of rule; the only valid type is: charset";
                    return Err(DocumentError::at(kind.line, message));
                }

                let charsets = match kind.node {
                    // OpenBao prints a policy as JSON with the settings in a list of one.
                    Node::List(items) => items,
                    node => vec![node],
                };
                for settings in charsets {
                    let Node::Map(settings) = settings else { return Err(refuse(kind.line)) };
                    rules.push(charset_rule(settings, kind.line)?);
                }
            }
        }
        Node::Scalar(_) => return Err(refuse(entry.line)),
    }
    Ok(())
}

fn charset_rule(settings: Vec<Entry>, line: u32) -> Result<CharsetRule, DocumentError> {
    let mut rule = CharsetRule { charset: Vec::new(), min_chars: 0 };
    for setting in settings {
        match setting.name.as_str() {
            "charset" => {
                let text = setting.node.as_text();
                let text = text.ok_or_else(|| DocumentError::at(setting.line, "charset must be a string"))?;
                if !text.chars().all(is_printable) {
                    return Err(DocumentError::at(setting.line, "charset has a non-printable character"));
                }

                rule.charset = text.chars().collect();
                rule.charset.sort_unstable();
                rule.charset.dedup();
            }
            "min-chars" => rule.min_chars = whole_number(&setting)?,
            _ => {
                return Err(DocumentError::at(
                    setting.line,
                    "invalid key; valid keys are: charset, min-chars",
                ));
            }
        }
    }

    if rule.charset.is_empty() {
        return Err(DocumentError::at(line, "a rule needs a charset"));
    }
    Ok(rule)
}

/// Whether Rust prints the character as it is, rather than escaped by its number.
fn is_printable(character: char) -> bool {
    matches!(character, '\\' | '\'' | '"') || character.escape_debug().len() == 1
}

#[cfg(test)]
mod tests;
