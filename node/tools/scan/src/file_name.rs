//! What the name of a file of keys says: which environment the file is for, and whether it is only a template.
//!
//! Imports and the scan both use this rule.

use conclave_proto::environment_name::{FOR_PRODUCTION, FOR_TESTS};

/// Spellings that mean the same environment. The first of each row stands for the others.
const SPELLINGS: [[&str; 3]; 3] =
    [["dev", "develop", "development"], ["staging", "stage", "stg"], ["prod", "production", "prd"]];
const NOT_PRODUCTION: [&str; 2] = ["nonprod", "preprod"];
/// A file with one of these words has placeholders, and is meant to be committed.
const TEMPLATES: [&str; 7] = ["example", "examples", "sample", "template", "tpl", "tmpl", "dist"];
/// A file with one of these words has values that were replaced since.
const COPIES: [&str; 4] = ["bak", "backup", "old", "orig"];

/// The words of a name, in lower case and in their usual spelling.
pub struct FileName(Vec<String>);

/// What a file's name says about the environments of a project.
#[derive(Debug, PartialEq)]
pub enum Selection<'e> {
    /// The name says nothing about them.
    Nothing,
    One(&'e str),
    /// The name fits several environments, or is that of an old copy.
    Doubtful,
}

impl FileName {
    /// Takes the last part of `path`. A folder that is named for production counts too, as in `overlays/prod/secret.yaml`,
    /// unless the file's own name mentions a test environment.
    pub fn of_path(path: &str) -> Self {
        let mut parts = path.rsplit(['/', '\\']);
        let mut name = Self::new(parts.next().unwrap_or_default());
        let folder = Self::new(parts.next().unwrap_or_default());
        if folder.0 == ["prod"] && name.is_production().is_none() {
            name.0.extend(folder.0);
        }
        name
    }

    /// Takes all of `name`, which may also be the name of an environment or the path of a secret.
    pub fn new(name: &str) -> Self {
        let mut words: Vec<String> = Vec::new();
        let lower = with_words_apart(name).to_lowercase();
        for word in lower.split(|sign: char| !sign.is_ascii_alphanumeric()).filter(|word| !word.is_empty()) {
            let word = SPELLINGS.iter().find(|row| row.contains(&word)).map_or(word, |row| row[0]);
            match words.last_mut() {
                // `non-prod` and `pre-prod` are not production, so each is one word.
                Some(last) if word == "prod" && matches!(last.as_str(), "non" | "pre") => last.push_str(word),
                _ => words.push(word.to_owned()),
            }
        }
        Self(words)
    }

    pub fn is_template(&self) -> bool {
        self.has_any(&TEMPLATES)
    }

    /// Whether the name is that of production or of a test environment. Returns `None` if it says neither.
    pub fn is_production(&self) -> Option<bool> {
        if self.has_any(&FOR_PRODUCTION) {
            return Some(true);
        }
        (self.has_any(&FOR_TESTS) || self.has_any(&NOT_PRODUCTION)).then_some(false)
    }

    /// Whether the words of `environment` are part of this name.
    pub fn mentions(&self, environment: &str) -> bool {
        let wanted = Self::new(environment).0;
        !wanted.is_empty() && self.0.windows(wanted.len()).any(|words| words == wanted)
    }

    pub fn select<'e>(&self, environments: &[&'e str]) -> Selection<'e> {
        let named = Vec::from_iter(environments.iter().copied().filter(|name| self.mentions(name)));

        // `.env.prod-eu` names prod-eu, although it has the word prod too.
        let is_part_of =
            |name: &str, other: &str| Self::new(other).mentions(name) && !Self::new(name).mentions(other);
        let whole = named.iter().copied().filter(|name| !named.iter().any(|other| is_part_of(name, other)));
        match Vec::from_iter(whole)[..] {
            [] => Selection::Nothing,
            [one] if !self.has_any(&COPIES) => Selection::One(one),
            _ => Selection::Doubtful,
        }
    }

    fn has_any(&self, words: &[&str]) -> bool {
        self.0.iter().any(|own| words.contains(&own.as_str()))
    }
}

/// Puts a dot where a word ends without one, as in `prodSecrets` and `prod2`.
fn with_words_apart(name: &str) -> String {
    let mut apart = String::new();
    for sign in name.chars() {
        if apart.ends_with(|last: char| last.is_ascii_lowercase())
            && (sign.is_ascii_uppercase() || sign.is_ascii_digit())
        {
            apart.push('.');
        }
        apart.push(sign);
    }
    apart
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_name_says_where_its_file_belongs() {
        let cases: Vec<Value> = serde_json::from_str(include_str!("file_name.json")).unwrap();
        for case in cases {
            let name = FileName::of_path(case["file"].as_str().unwrap());
            let selected = match name.select(&["dev", "stg", "prod", "prod-eu"]) {
                Selection::Nothing => "",
                Selection::One(environment) => environment,
                Selection::Doubtful => "?",
            };
            assert_eq!(case["selects"], selected, "{case}");
            assert_eq!(case["production"].as_bool(), name.is_production(), "{case}");
            assert_eq!(case["template"], name.is_template(), "{case}");
        }
    }

    #[test]
    fn only_a_folder_for_production_counts() {
        for (path, expected) in [
            ("overlays/production/secret.yaml", Some(true)),
            ("prod\\.env", Some(true)),
            ("prod/.env.development", Some(false)),
            ("prod/shop/.env", None),
            ("prod-tools/.env", None),
            ("/dev/stdin", None),
        ] {
            assert_eq!(FileName::of_path(path).is_production(), expected, "{path}");
        }
    }
}
