//! One leaked value: how it is recognised, and the marker that takes its place.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::path::SecretPath;
use conclave_proto::user_info::{self, Part};
use conclave_proto::variable::{self, ERASED_PREFIX};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use zeroize::{Zeroize as _, Zeroizing};

use crate::reference_syntax;
use crate::wiped::{WipedValue, has_text, wipe};

/// A marker is [`ERASED_PREFIX`], the leak's ID, and digits that only readers of the secret know. They keep a program that
/// takes a marker for a password from having a public one. The whole is valid Base64, as a binary value must be.
const ID_DIGITS: usize = 16;
const PRIVATE_DIGITS: usize = 26;
/// Maximum size of a leaked value, in bytes. Its record has it in several spellings.
const VALUE_BYTES_MAX: usize = 64 * 1024;

/// Returns the texts in a value that cannot occur elsewhere by chance, such as the value itself and the password in a URL.
/// The server supplies the rule that scans use.
pub type SecretParts = fn(&Json) -> Vec<Zeroizing<String>>;

/// Where a leak was declared, in names that no rename changes.
#[derive(Serialize, Deserialize)]
pub struct Origin {
    pub project_id: String,
    pub project: String,
    pub environment: String,
    /// The secret's name in the environment.
    pub secret: String,
    pub key: String,
    /// The environment's folder below its mount, when the leak was declared.
    pub folder: String,
}

/// The type has no `Debug`, because it holds the value.
#[derive(Serialize, Deserialize)]
pub struct Leak {
    pub id: String,
    pub origin: Origin,
    pub declared_ms: u64,
    /// The name and the entity ID of the caller who declared the leak.
    pub declared_by: (String, String),
    /// Whether the value was a guarded key's, which nobody may ever read.
    pub is_guarded: bool,
    /// The value as JSON.
    json: Zeroizing<String>,
    /// The texts that give the value away under any key, the longest first. Empty for a common value.
    spellings: Vec<Zeroizing<String>>,
}

impl Leak {
    /// Describes a value. The same value always gets the same ID in one project.
    pub fn new(ctx: &Context<'_>, origin: Origin, value: &Json, parts: SecretParts) -> Result<Self, Error> {
        let json = Zeroizing::new(value.to_string());
        if json.len() > VALUE_BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "a leaked value may have at most {} KiB: replace this one, and erase its versions with 'conclave kv destroy'",
                VALUE_BYTES_MAX >> 10
            )));
        }

        let mut spellings = Vec::from_iter(parts(value).iter().flat_map(|part| spellings_of(part)));
        spellings.sort_by(|one, other| (other.len(), other.as_str()).cmp(&(one.len(), one.as_str())));
        spellings.dedup();

        let (environment, key) =
            if spellings.is_empty() { (origin.environment.as_str(), origin.key.as_str()) } else { ("", "") };
        let identity =
            Zeroizing::new(["leak", &origin.project_id, environment, key, json.as_str()].join("\0"));
        let mut id = ctx.barrier.token_hash(identity.as_bytes());
        id.truncate(ID_DIGITS);

        let declared_by = Default::default();
        Ok(Self { id, origin, declared_ms: ctx.now_ms, declared_by, is_guarded: false, json, spellings })
    }

    pub fn value(&self) -> Result<WipedValue, Error> {
        WipedValue::parse(self.json.as_bytes())
    }

    /// Whether the value is short or ordinary, such as `true`. Other keys may have such a value by chance, so it counts
    /// only as the whole value of its own key, in its own environment.
    pub fn is_common(&self) -> bool {
        self.spellings.is_empty()
    }

    pub(crate) fn applies_to(&self, mount: &Mount, path: &SecretPath) -> bool {
        if !self.is_common() {
            return true;
        }
        let moved = mount.moved_to(&self.origin.folder);
        let below = path.as_str().strip_prefix(moved.as_deref().unwrap_or(&self.origin.folder));
        below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Whether the key `key` would give the leaked value away, if it had `value`.
    pub fn is_in(&self, key: &str, value: &Json) -> bool {
        if self.is_common() {
            // Programs get the same text from the number 1234 as from the string.
            let text = |value: &Json| Zeroizing::new(variable::text(value));
            return key == self.origin.key && self.value().is_ok_and(|own| text(&own.0) == text(value));
        }
        has_text(value, &|text| self.spellings.iter().any(|spelling| text.contains(spelling.as_str())))
    }

    /// Whether `value` has this leak's marker.
    pub fn is_marked_in(&self, value: &Json) -> bool {
        let beginning = [ERASED_PREFIX, &self.id].concat();
        has_text(value, &|text| text.contains(&beginning))
    }

    /// Puts the marker in the place of the leaked value, if `value` has that. Returns whether it had.
    pub(crate) fn erase(&self, ctx: &Context<'_>, path: &SecretPath, key: &str, value: &mut Json) -> bool {
        if !self.is_in(key, value) {
            return false;
        }

        let private = ctx.barrier.token_hash(["marker", &self.id, path.as_str()].join("\0").as_bytes());
        let marker = format!("{ERASED_PREFIX}{}{}", self.id, &private[..PRIVATE_DIGITS]);
        if self.is_common() {
            wipe(value);
            *value = marker.into();
        } else {
            self.replace_spellings(value, &marker);
        }
        true
    }

    /// The recursion is bounded by the depth that a request's body may have.
    fn replace_spellings(&self, value: &mut Json, marker: &str) {
        match value {
            Json::String(text) => {
                for spelling in &self.spellings {
                    let replaced = text.replace(spelling.as_str(), marker);
                    std::mem::replace(text, replaced).zeroize();
                }
            }
            Json::Number(_) if self.is_in("", value) => *value = marker.into(),
            Json::Array(items) => items.iter_mut().for_each(|item| self.replace_spellings(item, marker)),
            Json::Object(members) => {
                members.values_mut().for_each(|member| self.replace_spellings(member, marker));
            }
            Json::Null | Json::Bool(_) | Json::Number(_) => {}
        }
    }
}

/// Whether `value` has the marker of any leak.
pub fn is_erased(value: &Json) -> bool {
    has_text(value, &|text| text.contains(ERASED_PREFIX))
}

/// Returns the ways in which a secret can hold `text`: as it is, beside references, within JSON, within a URL, and in Base64.
fn spellings_of(text: &str) -> [Zeroizing<String>; 5] {
    let mut escaped = WipedValue(text.into());
    let quoted = Zeroizing::new(escaped.0.to_string());
    reference_syntax::escape(&mut escaped.0);

    let mut url = [Part::literal("scheme://user:"), Part::value(text), Part::literal("@host")];
    user_info::encode(&mut url);

    let within_quotes = &quoted[1..quoted.len() - 1];
    let base64 = Zeroizing::new(STANDARD.encode(text));
    [text, escaped.0.as_str().unwrap_or(text), within_quotes, url[1].text.as_str(), base64.as_str()]
        .map(|spelling| Zeroizing::new(spelling.to_owned()))
}
