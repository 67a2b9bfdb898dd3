//! The configured settings of a secret's rotation.

use conclave_api::rotation::{RotationSchedule, ScheduleRequest};
use conclave_credentials::schedule::Schedule;
use conclave_kernel::ignored_ca::IgnoredCa;
use conclave_kernel::{Context, Error, webhook};
use conclave_proto::variable;
use conclave_schema::{Choice, OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::rotators::{NamedRotator, Type};

/// The default field that gets a new value, unless the webhook makes the value.
const FIELD_DEFAULT: &str = "password";
/// Minimum time between two rotations, in seconds.
const PERIOD_S_MIN: u64 = 5;
pub const FIELD_BYTES_MAX: usize = 256;

/// The rotators that `rotation/PATH` can configure. Only AWS's API can choose a function.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum RotatorKind {
    Webhook,
    Random,
    Database,
}

/// The field `rotator`, which decides which other fields of the request are read.
#[derive(Request)]
#[api(ignored = "path")]
pub struct RotatorChoice {
    /// What replaces the secret. Default: `webhook`.
    pub rotator: Option<OneOf<RotatorKind>>,
}

/// The fields of `rotation/PATH` for all rotators except `database`.
#[derive(Request)]
pub struct RotationRequest {
    #[api(flatten)]
    choice: RotatorChoice,
    #[api(flatten)]
    address: AddressRequest,
    /// The field of the secret that gets a new value. For `random`, several may be given, with commas. Default: `password`.
    #[api(bytes_max = FIELD_BYTES_MAX)]
    field: Option<String>,
    /// The password policy for the new value.
    password_policy: Option<String>,
    #[api(flatten)]
    schedule: ScheduleRequest,
}

#[derive(Request)]
pub struct AddressRequest {
    /// The URL that the steps of a rotation are sent to. Required when a webhook is first configured.
    url: Option<String>,
    /// The CA certificates for the URL's TLS, in PEM. Default: the system's.
    ca_cert: Option<String>,
    /// The key that signs the requests: `whsec_` followed by base64. Default: a new key, which is returned.
    /// Your own has 24 to 64 bytes, and an empty one makes a new key.
    secret_key: Option<Zeroizing<String>>,
}

impl AddressRequest {
    fn is_given(&self) -> bool {
        self.url.is_some() || self.ca_cert.is_some() || self.secret_key.is_some()
    }
}

#[derive(Response)]
pub struct AddressResponse {
    url: String,
    ca_cert: String,
}

#[derive(Response)]
pub struct SettingsResponse {
    field: String,
    password_policy: String,
    /// The name of the registered rotator that is used instead of a URL.
    #[api(omit_empty)]
    rotator_name: Option<String>,
    #[api(flatten)]
    address: Option<AddressResponse>,
    #[api(omit_empty)]
    paused: bool,
    /// How long the earlier value stays valid, in seconds. 0 means until the next rotation.
    grace_period: u64,
    confirmed_by_consumers: bool,
    #[api(flatten)]
    schedule: RotationSchedule,
}

/// Where the requests of a rotation go.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Address {
    pub url: String,
    /// The CA certificates that may have signed the webhook's certificate, in PEM. If empty, those of the
    /// node's system are used.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub authorities: String,
    /// The key that signs the requests.
    pub secret_key: Zeroizing<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Settings {
    #[serde(flatten)]
    pub address: Address,
    /// The registered rotator that is used instead of `address`. Since format 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named: Option<NamedRotator>,
    /// Whether the cluster makes random values itself, and so needs no address. Since format 9.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_random: bool,
    /// Whether scheduled rotations are suspended until a schedule is given again. Since format 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// With a period of 0, the secret is rotated only on request.
    pub schedule: Schedule,
    /// How long the earlier value stays valid, in seconds. 0 means until the next rotation.
    #[serde(default)]
    pub grace_period_s: u64,
    /// Whether the earlier value ends as soon as all reporting consumers have the new one.
    #[serde(default)]
    pub confirmed_by_consumers: bool,
    pub field: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub password_policy: String,
}

impl Address {
    fn ignored_ca(&self) -> Option<IgnoredCa> {
        IgnoredCa::of_url("ca_cert", &self.authorities, &self.url)
    }

    /// Updates the address from a request, like [`Settings::configure`]. Returns the signing key if it was
    /// generated here.
    pub fn configure(
        &mut self,
        ctx: &mut Context<'_>,
        request: AddressRequest,
    ) -> Result<Option<Zeroizing<String>>, Error> {
        let ignored_before = self.ignored_ca();
        if let Some(url) = request.url {
            self.url = webhook::checked_url(url)?;
        }
        if self.url.is_empty() {
            return Err(Error::invalid("url is missing: the address of the webhook"));
        }
        if let Some(authorities) = request.ca_cert {
            self.authorities = webhook::checked_authorities(authorities)?;
        }
        IgnoredCa::check(self.ignored_ca(), ignored_before)?;

        // An empty key asks for a new one.
        let needs_key = self.secret_key.is_empty() || request.secret_key.is_some();
        match request.secret_key.filter(|key| !key.is_empty()) {
            Some(key) => {
                webhook::key_bytes(&key)?;
                self.secret_key = key;
                Ok(None)
            }
            None if needs_key => {
                self.secret_key = webhook::make_key(ctx.rng);
                Ok(Some(self.secret_key.clone()))
            }
            None => Ok(None),
        }
    }

    /// Describes the address, without its signing key.
    pub fn to_response(&self) -> AddressResponse {
        AddressResponse { url: self.url.clone(), ca_cert: self.authorities.clone() }
    }
}

impl Settings {
    /// Updates the settings from a request, and keeps those that it leaves out. Returns the signing key if it
    /// was generated here.
    pub fn configure(
        &mut self,
        ctx: &mut Context<'_>,
        payload: Payload<'_, RotationRequest>,
        is_new: bool,
    ) -> Result<Option<Zeroizing<String>>, Error> {
        let request = payload.parse()?;
        self.choose_rotator(&request, is_new)?;
        let made_key = match &self.named {
            None if self.is_random => None,
            None => self.address.configure(ctx, request.address)?,
            Some(NamedRotator { name, .. }) if request.address.is_given() => {
                return Err(Error::invalid(format!(
                    "this secret uses rotators/{name}: change that rotator, or delete rotation/PATH first"
                )));
            }
            Some(_) => None,
        };

        // Even a period of `null` resumes a paused rotation. The parsed request does not show that, so the
        // body is checked.
        let body = payload.json();
        self.is_paused &= !body.contains_key("rotation_period") && !body.contains_key("rotation_schedule");
        if request.schedule.rotation_period == Some(0) {
            self.schedule = Schedule::default();
        }
        self.schedule.update(&request.schedule, false)?;

        if let Some(grace_s) = request.schedule.grace_period {
            self.grace_period_s = grace_s;
        }
        if let Some(confirmed) = request.schedule.confirmed_by_consumers {
            self.confirmed_by_consumers = confirmed;
        }
        self.check_period()?;

        if is_new || request.field.is_some() {
            self.field =
                request.field.filter(|field| !field.is_empty()).unwrap_or_else(|| FIELD_DEFAULT.to_owned());
            variable::check(&self.field, "", variable::BYTES_MAX).map_err(|reason| {
                Error::invalid(format!("field could not be an environment variable: {reason}"))
            })?;
        }
        if let Some(policy) = request.password_policy {
            self.password_policy = policy;
        }
        Ok(made_key)
    }

    /// Sets whether the secret gets random values or calls a webhook, and refuses fields that do not fit
    /// that choice.
    fn choose_rotator(&mut self, request: &RotationRequest, is_new: bool) -> Result<(), Error> {
        let is_random = match &request.choice.rotator {
            None => self.is_random,
            Some(OneOf::Known(RotatorKind::Webhook)) => false,
            Some(OneOf::Known(RotatorKind::Random)) => true,
            Some(_) => return Err(Error::invalid("rotator must be webhook, random or database")),
        };

        if !is_new && is_random != self.is_random {
            return Err(Error::invalid("this secret has another rotator: delete rotation/PATH first"));
        }

        let has_address = request.address.is_given();
        if is_random && has_address {
            return Err(Error::invalid(
                "rotator=random calls no webhook: leave out url, ca_cert and secret_key",
            ));
        }
        if !is_random && is_new && !has_address {
            return Err(Error::invalid(
                "url is missing: the address of the webhook. For a value such as a session key, give rotator=random",
            ));
        }

        self.is_random = is_random;
        Ok(())
    }

    /// Returns when a value that is replaced now stops being valid. `u64::MAX` means at the next rotation.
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

    /// Replaces the secret's own rotator with a registered one.
    pub fn set_named(&mut self, named: NamedRotator) {
        self.address = Address::default();
        self.named = Some(named);
        self.is_random = false;
        if self.field.is_empty() {
            FIELD_DEFAULT.clone_into(&mut self.field);
        }
    }

    pub fn is_function(&self) -> bool {
        self.named.as_ref().is_some_and(|named| named.kind == Type::Function)
    }

    /// Returns the name of the rotator's kind, for responses.
    pub fn rotator(&self) -> &'static str {
        if self.is_function() {
            Type::Function.name()
        } else if self.is_random {
            RotatorKind::Random.name()
        } else {
            RotatorKind::Webhook.name()
        }
    }

    /// Describes the settings, without the signing key.
    pub fn to_response(&self) -> SettingsResponse {
        SettingsResponse {
            field: self.field.clone(),
            password_policy: self.password_policy.clone(),
            rotator_name: self.named.as_ref().map(|named| named.name.clone()),
            address: (self.named.is_none() && !self.is_random).then(|| self.address.to_response()),
            paused: self.is_paused,
            grace_period: self.grace_period_s,
            confirmed_by_consumers: self.confirmed_by_consumers,
            schedule: self.schedule.to_response(),
        }
    }

    /// Returns when the next rotation is planned if the last one ends now, or `u64::MAX` for never.
    pub fn next_ms(&self, ctx: &Context<'_>) -> u64 {
        match self.schedule {
            Schedule::Period { seconds: 0 } => u64::MAX,
            _ if self.is_paused => u64::MAX,
            // A schedule may have no further time.
            _ => self.schedule.next_ms(ctx, ctx.now_ms).unwrap_or(u64::MAX),
        }
    }
}
