//! How a secret is rotated, as it was configured.

use conclave_credentials::schedule::Schedule;
use conclave_kernel::{Context, Error, fields, format, webhook};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::rotators::{Named, Type};

const ADDRESS: [&str; 3] = ["url", "ca_cert", "secret_key"];
const WEBHOOK: &str = "webhook";
const RANDOM: &str = "random";
/// The field that gets a new value, unless the webhook makes it.
const FIELD: &str = "password";
/// Shortest time between two rotations, in seconds.
const PERIOD_S_MIN: u64 = 5;
pub const FIELD_BYTES_MAX: usize = 256;

/// Where the requests of a rotation go.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Address {
    pub url: String,
    /// The authorities that may have signed the webhook's certificate, as PEM; empty: those of the node's system.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub authorities: String,
    /// Signs the requests.
    pub secret_key: Zeroizing<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Settings {
    #[serde(flatten)]
    pub address: Address,
    /// Stands for the address. Since format 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named: Option<Named>,
    /// It has no address: the cluster makes the values. Since format 9.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_random: bool,
    /// The schedule begins no rotation, until one is given again. Since format 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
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

impl Address {
    /// As [`Settings::configure`].
    pub fn configure(
        &mut self,
        ctx: &mut Context<'_>,
        body: &Map<String, Value>,
    ) -> Result<Option<Zeroizing<String>>, Error> {
        if let Some(url) = fields::text(body, "url")? {
            self.url = webhook::checked_url(url)?;
        }
        if self.url.is_empty() {
            return Err(Error::invalid("url is missing: the address of the webhook"));
        }
        if let Some(authorities) = webhook::authorities(body)? {
            self.authorities = authorities;
        }
        let given = fields::text(body, "secret_key")?.map(Zeroizing::new);
        match given.filter(|key| !key.is_empty()) {
            Some(key) => {
                webhook::key_bytes(&key)?;
                self.secret_key = key;
                Ok(None)
            }
            None if self.secret_key.is_empty() || body.contains_key("secret_key") => {
                self.secret_key = webhook::make_key(ctx.rng);
                Ok(Some(self.secret_key.clone()))
            }
            None => Ok(None),
        }
    }

    /// All but the key.
    pub fn describe(&self, data: &mut Map<String, Value>) {
        data.insert("url".to_owned(), json!(self.url));
        data.insert("ca_cert".to_owned(), json!(self.authorities));
    }
}

impl Settings {
    /// Takes the settings from a request; what it leaves out stays. Returns the key if it was made here.
    pub fn configure(
        &mut self,
        ctx: &mut Context<'_>,
        body: &Map<String, Value>,
        is_new: bool,
    ) -> Result<Option<Zeroizing<String>>, Error> {
        self.choose_rotator(ctx, body, is_new)?;
        let made_key = match &self.named {
            None if self.is_random => None,
            None => self.address.configure(ctx, body)?,
            Some(Named { name, .. }) if ADDRESS.iter().any(|field| body.contains_key(*field)) => {
                return Err(Error::invalid(format!(
                    "this secret uses rotators/{name}: change that, or delete rotation/PATH first"
                )));
            }
            Some(_) => None,
        };
        self.is_paused &= !body.contains_key("rotation_period") && !body.contains_key("rotation_schedule");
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
        self.check_period()?;
        if is_new || body.contains_key("field") {
            let field = fields::bounded_text(body, "field", FIELD_BYTES_MAX)?;
            self.field = if field.is_empty() { FIELD.to_owned() } else { field };
        }
        if let Some(policy) = fields::text(body, "password_policy")? {
            self.password_policy = policy;
        }
        Ok(made_key)
    }

    fn choose_rotator(
        &mut self,
        ctx: &Context<'_>,
        body: &Map<String, Value>,
        is_new: bool,
    ) -> Result<(), Error> {
        let is_random = match fields::text(body, "rotator")?.as_deref() {
            None => self.is_random,
            Some(WEBHOOK) => false,
            Some(RANDOM) => true,
            Some(_) => return Err(Error::invalid("rotator must be webhook, random or database")),
        };
        let has_address = ADDRESS.iter().any(|field| body.contains_key(*field));
        let problem = match is_random {
            _ if !is_new && is_random != self.is_random => {
                "this secret has another rotator: delete rotation/PATH first"
            }
            true if ctx.view.format() < format::RANDOM_ROTATION => {
                "rotator=random needs all nodes to be upgraded"
            }
            true if has_address => "rotator=random calls no webhook: leave out url, ca_cert and secret_key",
            false if is_new && !has_address => {
                "url is missing: the address of the webhook. For a value such as a session key, give rotator=random"
            }
            _ => {
                self.is_random = is_random;
                return Ok(());
            }
        };
        Err(Error::invalid(problem))
    }

    /// When a value ends that is replaced now; `u64::MAX`: at the next rotation.
    pub fn grace_ends_ms(&self, now_ms: u64) -> u64 {
        match self.grace_period_s {
            0 => u64::MAX,
            grace_s => now_ms.saturating_add(grace_s.saturating_mul(1_000)),
        }
    }

    pub fn check_period(&self) -> Result<(), Error> {
        if let Some(seconds) = self.schedule.period_s() {
            if seconds < PERIOD_S_MIN {
                return Err(Error::invalid(format!(
                    "rotation_period must be {PERIOD_S_MIN} seconds or more"
                )));
            }
            if self.grace_period_s >= seconds {
                return Err(Error::invalid("grace_period must be shorter than rotation_period"));
            }
        }
        Ok(())
    }

    pub fn set_named(&mut self, named: Named) {
        (self.address, self.named, self.is_random) = (Address::default(), Some(named), false);
        if self.field.is_empty() {
            FIELD.clone_into(&mut self.field);
        }
    }

    pub fn is_function(&self) -> bool {
        self.named.as_ref().is_some_and(|named| named.kind == Type::Function)
    }

    /// All but the key.
    pub fn describe(&self, data: &mut Map<String, Value>) {
        let rotator = if self.is_function() {
            "function"
        } else if self.is_random {
            RANDOM
        } else {
            WEBHOOK
        };
        for (field, value) in
            [("rotator", rotator), ("field", &self.field), ("password_policy", &self.password_policy)]
        {
            data.insert(field.to_owned(), json!(value));
        }
        match &self.named {
            Some(named) => drop(data.insert("rotator_name".to_owned(), json!(named.name))),
            None if self.is_random => {}
            None => self.address.describe(data),
        }
        if self.is_paused {
            data.insert("paused".to_owned(), json!(true));
        }
        data.insert("grace_period".to_owned(), json!(self.grace_period_s));
        data.insert("confirmed_by_consumers".to_owned(), json!(self.confirmed_by_consumers));
        self.schedule.describe(data);
    }

    /// When the next rotation is planned, if the last one is over now; `u64::MAX`: never.
    pub fn next_ms(&self, ctx: &Context<'_>) -> u64 {
        match self.schedule {
            Schedule::Period { seconds: 0 } => u64::MAX,
            _ if self.is_paused => u64::MAX,
            // A schedule may have no time any more.
            _ => self.schedule.next_ms(ctx, ctx.now_ms).unwrap_or(u64::MAX),
        }
    }
}
