//! The filters of `ListSecrets`. A secret must pass every filter, and passes a filter by matching one of its
//! values.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::{Error, Mount};
use conclave_proto::path::SecretPath;

use super::{Input, errors, input, name_of, path_of};
use crate::cloud::ListedSecret;

const FILTERS_MAX: usize = 10;
const VALUES_MAX: usize = 10;
const VALUE_CHARS_MAX: usize = 512;
const VALUE_SIGNS: &[u8] = b" :_@/+=.-!";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attribute {
    All,
    Name,
    TagKey,
    Description,
    TagValue,
    PrimaryRegion,
    OwningService,
}

const KEYS: [(&str, Attribute); 7] = [
    ("all", Attribute::All),
    ("name", Attribute::Name),
    ("tag-key", Attribute::TagKey),
    ("description", Attribute::Description),
    ("tag-value", Attribute::TagValue),
    ("primary-region", Attribute::PrimaryRegion),
    ("owning-service", Attribute::OwningService),
];

struct Filter {
    key: Attribute,
    /// A value that begins with `!` is negated: it admits what the rest of the value does not.
    values: Vec<String>,
}

impl Filter {
    fn admits(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.values
            .iter()
            .any(|value| value.strip_prefix('!').map_or_else(|| matches(value), |rest| !matches(rest)))
    }
}

pub(super) struct Filters(Vec<Filter>);

impl Filters {
    pub(super) fn parse(input: Input<'_>) -> Result<Self, Error> {
        let filters = input.list("Filters", 0..=FILTERS_MAX, |filter| {
            let filter = Input::from_structure("Filters", filter)?;
            let key = filter
                .choice("Key", &KEYS)?
                .ok_or_else(|| errors::invalid_parameter("Invalid filter key"))?;
            let Some(values) = filter.texts("Values", 1..=VALUES_MAX, 0..=VALUE_CHARS_MAX)? else {
                let key = filter.required_text("Key", 0..=usize::MAX)?;
                return Err(errors::invalid_parameter(format_args!("Invalid filter values for key: {key}")));
            };

            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || VALUE_SIGNS.contains(&byte);
            if !values.concat().bytes().all(is_allowed) {
                let pattern = r"satisfy regular expression pattern: ^\!?[a-zA-Z0-9 :_@\/\+\=\.\-\!]*$";
                return Err(input::violation("Values", pattern));
            }
            Ok(Filter { key, values })
        })?;
        Ok(Self(filters.unwrap_or_default()))
    }

    fn by_name(&self) -> impl Iterator<Item = &Filter> {
        self.0.iter().filter(|filter| filter.key == Attribute::Name)
    }

    /// Whether a secret passes the filters on names, for which the secret need not be read.
    pub(super) fn admit_name(&self, mount: &Mount, path: &str) -> bool {
        self.by_name().all(|filter| filter.admits(|prefix| has_prefix(mount, path, prefix)))
    }

    /// Returns the folders that contain all admitted secrets, each with its trailing slash. The list is never
    /// empty: the empty string stands for the whole mount. So a caller who may list only these folders can
    /// use the filter, and other folders are not read.
    pub(super) fn folders(&self) -> Vec<String> {
        let folder = |prefix: &String| {
            // A negated prefix admits secrets in any folder.
            if prefix.starts_with('!') {
                return None;
            }
            let path = path_of(prefix);
            let (folder, _) = path.rsplit_once('/')?;
            SecretPath::parse(folder).is_ok().then(|| format!("{folder}/"))
        };

        // A secret must pass every filter, so the folders of any one filter suffice.
        let filter_folders =
            |filter: &Filter| filter.values.iter().map(folder).collect::<Option<BTreeSet<_>>>();
        let fewest = self.by_name().filter_map(filter_folders).min_by_key(BTreeSet::len);
        fewest.map_or_else(|| vec![String::new()], Vec::from_iter)
    }

    /// Whether a secret passes all filters. Attributes that the caller may not read count as absent.
    pub(super) fn admit(&self, listed: &ListedSecret<'_>, region: &str) -> bool {
        let name = name_of(listed.secret.path.as_str());
        let secret = if listed.is_described { Some(&listed.secret) } else { None };
        let description = secret.map_or("", |secret| secret.description());
        let no_tags = BTreeMap::new();
        let tags = if listed.shows_tags { listed.secret.tags() } else { &no_tags };

        self.0.iter().all(|filter| {
            filter.admits(|wanted| match filter.key {
                Attribute::Name => has_prefix(listed.secret.mount, listed.secret.path.as_str(), wanted),
                Attribute::TagKey => tags.iter().any(|(key, _)| key.starts_with(wanted)),
                Attribute::TagValue => tags.iter().any(|(_, value)| value.starts_with(wanted)),
                Attribute::Description => has_words(&[description], wanted),
                Attribute::All => {
                    let tags = tags.iter().flat_map(|(key, value)| [key.as_str(), value.as_str()]);
                    has_words(&[name, description].into_iter().chain(tags).collect::<Vec<_>>(), wanted)
                }
                Attribute::PrimaryRegion => secret
                    .and_then(|secret| secret.meta.primary_region(region))
                    .is_some_and(|region| region.starts_with(wanted)),
                // No other service manages a secret here.
                Attribute::OwningService => false,
            })
        })
    }
}

/// Whether the secret's name begins with `prefix`. Its names from before a rename of its folder count too.
fn has_prefix(mount: &Mount, path: &str, prefix: &str) -> bool {
    name_of(path).starts_with(prefix)
        || mount.former_paths(path).iter().any(|former| name_of(former).starts_with(prefix))
}

/// Whether each word of `wanted` begins a word in one of the texts, ignoring case.
fn has_words(texts: &[&str], wanted: &str) -> bool {
    let is_found = |word: &str| {
        let begins = |rest: &str| rest.get(..word.len()).is_some_and(|head| head.eq_ignore_ascii_case(word));
        texts.iter().any(|text| word_starts(text).any(|start| begins(&text[start..])))
    };

    let mut starts = word_starts(wanted).peekable();
    let has_any = starts.peek().is_some();
    while let Some(start) = starts.next() {
        let word = &wanted[start..starts.peek().copied().unwrap_or(wanted.len())];
        if !is_found(word.trim_end_matches(|sign: char| !sign.is_alphanumeric())) {
            return false;
        }
    }
    has_any
}

/// Returns the offsets at which words begin: after a character that is no letter or digit, at a capital after
/// a lower-case letter, and where letters and digits meet.
fn word_starts(text: &str) -> impl Iterator<Item = usize> {
    let pairs = text.char_indices().zip(std::iter::once(' ').chain(text.chars()));
    pairs.filter_map(|((start, this), before)| {
        let continues_word = before.is_alphanumeric()
            && before.is_numeric() == this.is_numeric()
            && !(before.is_lowercase() && this.is_uppercase());
        (this.is_alphanumeric() && !continues_word).then_some(start)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_found_by_their_beginnings_in_any_order_and_case() {
        for wanted in ["creds", "DATA", "892 creds", "credsdatabase", "prod/Data", "credsDatabase892"] {
            assert!(has_words(&["credsDatabase#892", "é prod"], wanted), "{wanted}");
        }
        for wanted in ["base", "92", "creds test", "", "-"] {
            assert!(!has_words(&["credsDatabase#892", "é prod"], wanted), "{wanted}");
        }
    }
}
