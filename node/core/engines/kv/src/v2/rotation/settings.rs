//! How a secret is rotated, as it was configured.

use conclave_credentials::schedule::Schedule;
use conclave_kernel::{Context, Error, fields, webhook};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

pub const KNOWN_PARAMETERS: [&str; 12] = [
    "ca_cert",
    "confirmed_by_consumers",
    "field",
    "grace_period",
    "password_policy",
    "path",
    "rotation_period",
    "rotation_schedule",
    "rotation_window",
    "rotator",
    "secret_key",
    "url",
];
const WEBHOOK: &str = "webhook";
/// The field that gets a new value, unless the webhook makes it.
const FIELD: &str = "password";
/// Shortest time between two rotations, in seconds.
const PERIOD_S_MIN: u64 = 5;
pub const FIELD_BYTES_MAX: usize = 256;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Settings {
    pub url: String,
    /// The authorities that may have signed the webhook's certificate, as PEM; empty: those of the node's system.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub authorities: String,
    /// Signs the requests.
    pub secret_key: Zeroizing<String>,
    /// A period of 0: it is rotated by request only.
    pub schedule: Schedule,
    /// How long the earlier value holds; 0: until the next rotation.
    #[serde(default)]
    pub grace_period_s: u64,
    /// The earlier value ends as soon as all consumers that report have the new one.
    #[serde(default)]
    pub confirmed_by_consumers: bool,
    pub field: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub password_policy: String,
}

impl Settings {
    /// Takes the settings from a request; what it leaves out stays. Returns the key if it was made here.
    pub fn configure(
        &mut self,
        ctx: &mut Context<'_>,
        body: &Map<String, Value>,
        is_new: bool,
    ) -> Result<Option<Zeroizing<String>>, Error> {
        if fields::text(body, "rotator")?.is_some_and(|rotator| rotator != WEBHOOK) {
            return Err(Error::invalid("rotator must be webhook or database"));
        }
        if let Some(url) = fields::text(body, "url")? {
            self.url = webhook::checked_url(url)?;
        }
        if self.url.is_empty() {
            return Err(Error::invalid("url is missing: the address of the webhook"));
        }
        if let Some(authorities) = webhook::authorities(body)? {
            self.authorities = authorities;
        }
        if fields::duration_s(body, "rotation_period")? == Some(0) {
            self.schedule = Schedule::default();
        }
        self.schedule.configure(body, false)?;
        if let Some(grace_s) = fields::seconds(body, "grace_period")? {
            self.grace_period_s = grace_s;
        }
        if let Some(confirmed) = fields::boolean(body, "confirmed_by_consumers")? {
            self.confirmed_by_consumers = confirmed;
        }
        if let Schedule::Period { seconds } = self.schedule
            && seconds > 0
        {
            if seconds < PERIOD_S_MIN {
                return Err(Error::invalid(format!(
                    "rotation_period must be {PERIOD_S_MIN} seconds or more"
                )));
            }
            if self.grace_period_s >= seconds {
                return Err(Error::invalid("grace_period must be shorter than rotation_period"));
            }
        }
        if is_new || body.contains_key("field") {
            let field = fields::bounded_text(body, "field", FIELD_BYTES_MAX)?;
            self.field = if field.is_empty() { FIELD.to_owned() } else { field };
        }
        if let Some(policy) = fields::text(body, "password_policy")? {
            self.password_policy = policy;
        }
        let given = fields::text(body, "secret_key")?.map(Zeroizing::new);
        match given.filter(|key| !key.is_empty()) {
            Some(key) => {
                webhook::key_bytes(&key)?;
                self.secret_key = key;
                Ok(None)
            }
            None if is_new || body.contains_key("secret_key") => {
                self.secret_key = webhook::make_key(ctx.rng);
                Ok(Some(self.secret_key.clone()))
            }
            None => Ok(None),
        }
    }

    /// All but the key.
    pub fn describe(&self, data: &mut Map<String, Value>) {
        for (field, value) in [
            ("rotator", WEBHOOK),
            ("url", &self.url),
            ("ca_cert", &self.authorities),
            ("field", &self.field),
            ("password_policy", &self.password_policy),
        ] {
            data.insert(field.to_owned(), json!(value));
        }
        data.insert("grace_period".to_owned(), json!(self.grace_period_s));
        data.insert("confirmed_by_consumers".to_owned(), json!(self.confirmed_by_consumers));
        self.schedule.describe(data);
    }

    /// When the next rotation is planned, if the last one is over now; `u64::MAX`: never.
    pub fn next_ms(&self, ctx: &Context<'_>) -> u64 {
        match self.schedule {
            Schedule::Period { seconds: 0 } => u64::MAX,
            // A schedule may have no time any more.
            _ => self.schedule.next_ms(ctx, ctx.now_ms).unwrap_or(u64::MAX),
        }
    }
}
