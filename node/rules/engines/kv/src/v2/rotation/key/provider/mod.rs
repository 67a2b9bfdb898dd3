//! Carries out the steps of a rotation at a provider's API, in place of a webhook. A step can take several calls.
//!
//! ```text
//! createSecret   survey -> the present key's limits -> create
//! setSecret      assign the present key's guardrails
//! testSecret     try the new key
//! revokeSecret   survey -> delete, if the old key is idle
//! ```
//!
//! The *survey* lists the account's keys. A provider shows a value only once, and no request can be repeated safely. So each key
//! is named after its rotation and its run, and the survey finds the keys whose responses were lost. It also finds those that
//! were made after the backup from which a lost cluster was rebuilt.

mod calls;
mod cloudflare;
mod openai;
mod openrouter;

use conclave_api::rotation::{KeyRotationSettings, KeyRotator};
use conclave_kernel::outbound::Outbound;
use conclave_kernel::time::parse_time;
use conclave_kernel::{Error, webhook};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use zeroize::Zeroizing;

use self::calls::Progress;
use crate::guarded_value::GuardedValue;

/// Maximum length of an account's or a key's ID, in bytes.
const ID_BYTES_MAX: usize = 128;
const ADMIN_KEY_BYTES_MAX: usize = 4_096;

/// The API of one provider. Paths are relative to [`Api::base_path`].
trait Api: Sync {
    fn title(&self) -> &'static str;
    fn origin(&self) -> &'static str;
    fn base_path(&self) -> &'static str;

    /// Returns the path at which keys are created, and below which they are deleted by their IDs.
    fn keys_path(&self, account: &str) -> String;
    fn list_path(&self, account: &str, page: &Page) -> String;
    /// Returns the path that a key can read to show that it works.
    fn test_path(&self, account: &str) -> String;

    /// Reads a page of the list, and says whether more may follow. `present` is a value to look for.
    fn listed(&self, answer: &Json, present: Option<&str>) -> Option<(Vec<Listed>, bool)>;
    /// Returns the fields of a new key that make it expire `lifetime_s` after `now_ms`.
    fn expiry(&self, lifetime_s: u64, now_ms: u64) -> (&'static str, Json);
    /// Returns the ID and the value of a new key.
    fn created<'a>(&self, answer: &'a Json) -> (&'a Json, &'a Json);
}

/// A position in a provider's list.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Page {
    /// The number of pages and of keys before this page.
    number: usize,
    offset: usize,
    /// The cursor of the last key before this page.
    after: String,
}

/// A key in a provider's list.
struct Listed {
    /// What the key is deleted by.
    id: String,
    cursor: String,
    name: String,
    /// Whether the list shows that this key has the value that is looked for.
    has_value: bool,
    is_deleted: bool,
    is_disabled: bool,
    last_used_ms: Option<u64>,
    /// What a key that replaces this one must have, or why that cannot be copied.
    limits: Result<Limits, String>,
}

/// The limits and permissions of a key.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Limits {
    /// Fields of the request that creates a key.
    fields: Map<String, Json>,
    lifetime_s: Option<u64>,
    guardrails: Vec<String>,
}

impl Limits {
    /// Takes the named fields of a listed key, as far as they are set, and the time from its creation to its expiry.
    fn copied(key: &Json, names: &[&str], [created, expires]: [&str; 2]) -> Result<Self, String> {
        let set = names.iter().filter(|name| !key[**name].is_null());
        let fields = set.map(|name| ((*name).to_owned(), key[*name].clone())).collect();
        let lifetime_s = match (time_ms(&key[created]), time_ms(&key[expires])) {
            _ if key[expires].is_null() => None,
            (Some(created_ms), Some(expires_ms)) => {
                Some(expires_ms.saturating_sub(created_ms).div_ceil(1_000))
            }
            _ => return Err("its lifetime is not shown".to_owned()),
        };
        Ok(Self { fields, lifetime_s, guardrails: Vec::new() })
    }
}

/// Reads a time in Unix seconds or in RFC 3339.
fn time_ms(time: &Json) -> Option<u64> {
    time.as_u64().map(|seconds| seconds.saturating_mul(1_000)).or_else(|| parse_time(time.as_str()?))
}

fn text(value: &Json) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns an ID, if it is safe as a segment of a path.
fn checked_id(id: &str) -> Option<String> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    (is_plain && (1..=ID_BYTES_MAX).contains(&id.len())).then(|| id.to_owned())
}

/// Returns the host of a URL, with its port.
pub(super) fn authority(url: &str) -> &str {
    let rest = url.split_once("://").map_or("", |(_, rest)| rest);
    rest.split(['/', '\\', '?', '#']).next().unwrap_or_default()
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    OpenAi,
    OpenRouter,
    Cloudflare,
}

impl Kind {
    fn api(self) -> &'static dyn Api {
        match self {
            Self::OpenAi => &openai::OpenAi,
            Self::OpenRouter => &openrouter::OpenRouter,
            Self::Cloudflare => &cloudflare::Cloudflare,
        }
    }
}

/// An account at a provider, and the progress of the present step there.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Provider {
    kind: Kind,
    /// The address, without the API's base path.
    api_url: String,
    account: String,
    admin_key: Zeroizing<String>,
    /// The limits of the key that was made last. A key that replaces a leaked one gets them if that is gone already.
    limits: Option<Limits>,
    progress: Option<Progress>,
}

impl Provider {
    /// Returns the account that the settings name, without its admin key. Returns `None` if the rotator is no provider.
    pub fn new(rotator: KeyRotator, given: &KeyRotationSettings) -> Result<Option<Self>, Error> {
        let kind = match rotator {
            KeyRotator::Random | KeyRotator::Webhook => return Ok(None),
            KeyRotator::OpenAi => Kind::OpenAi,
            KeyRotator::OpenRouter => Kind::OpenRouter,
            KeyRotator::Cloudflare => Kind::Cloudflare,
        };
        let account = match &given.account {
            Some(account) => checked_id(account)
                .ok_or_else(|| Error::invalid("account must be an ID of letters, digits, - and _"))?,
            None if kind == Kind::OpenAi => {
                return Err(Error::invalid(
                    "account is missing: the ID of the key's project at OpenAI, proj_...",
                ));
            }
            None => String::new(),
        };

        let url =
            webhook::checked_url(given.api_url.clone().unwrap_or_else(|| kind.api().origin().to_owned()))?;
        if url.contains(['?', '#', '\\']) || url.contains(char::is_whitespace) {
            return Err(Error::invalid("api_url must be a plain address, without a query"));
        }
        let api_url = url.trim_end_matches('/').trim_suffix(kind.api().base_path()).to_owned();
        Ok(Some(Self {
            kind,
            api_url,
            account,
            admin_key: Zeroizing::default(),
            limits: None,
            progress: None,
        }))
    }

    /// Takes a new admin key, and refuses an address that may not get the key.
    pub fn configure(
        &mut self,
        given: &KeyRotationSettings,
        outbound: &Outbound,
        guard: Option<&GuardedValue>,
    ) -> Result<(), Error> {
        outbound.check_url(&self.api_url)?;
        self.check_guard(guard).map_err(Error::invalid)?;
        if let Some(admin_key) = &given.admin_key {
            self.admin_key.clone_from(admin_key);
        }

        let is_plain = self.admin_key.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_plain || !(1..=ADMIN_KEY_BYTES_MAX).contains(&self.admin_key.len()) {
            return Err(Error::invalid(
                "admin_key must be a key that may create and delete keys, on one line",
            ));
        }
        Ok(())
    }

    /// Refuses an address that a guarded key may not be sent to. Even a list that is searched for the key would reveal it.
    fn check_guard(&self, guard: Option<&GuardedValue>) -> Result<(), String> {
        match guard {
            Some(guard) if !guard.destination.has_host(authority(&self.api_url)) => Err(format!(
                "the key is guarded, and works only at {}: the provider must have one of these addresses",
                guard.destination.shown_hosts()
            )),
            _ => Ok(()),
        }
    }

    pub fn is_same_account(&self, other: &Self) -> bool {
        self.kind == other.kind && self.api_url == other.api_url && self.account == other.account
    }

    /// Whether the address is the provider's usual one, which no member has chosen.
    pub fn has_own_address(&self) -> bool {
        self.api_url == self.kind.api().origin()
    }

    pub fn api_url(&self) -> &str {
        &self.api_url
    }

    pub fn rotator(&self) -> KeyRotator {
        match self.kind {
            Kind::OpenAi => KeyRotator::OpenAi,
            Kind::OpenRouter => KeyRotator::OpenRouter,
            Kind::Cloudflare => KeyRotator::Cloudflare,
        }
    }
}
