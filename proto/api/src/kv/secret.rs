//! `data/` of KV v2. The engine writes these responses by hand, so that it need not parse a secret.

use std::borrow::Cow;
use std::collections::BTreeMap;

use conclave_schema::{Deferred, Invalid, Object, Request, Response, Value, lenient};

use crate::guarded::GuardedKey;

#[derive(Request)]
#[api(client, ignored = "path version")]
pub struct WriteSecretRequest<'a> {
    /// The secret's fields. A patch merges them in, and `null` removes one.
    #[api(required)]
    pub data: Option<&'a Value>,
    /// With `cas`: write only if that is the current version; 0 for a new secret. With `from_version`: keep the form of that
    /// version for the clouds' clients. With `references`: readers get the value of each `${MOUNT/PATH#FIELD}`.
    #[api(default = WriteOptions::default())]
    pub options: WriteOptions,
}

impl<'a> WriteSecretRequest<'a> {
    /// Returns `data` as an object, or refuses it. `null` is kept as it is.
    pub fn checked_data(&self) -> Result<Cow<'a, Value>, Invalid> {
        match self.data {
            None => Err(Invalid::new("no data provided")),
            Some(data @ (Value::Object(_) | Value::Null)) => Ok(Cow::Borrowed(data)),
            Some(other) => {
                let fields = lenient::object_of(other).ok_or_else(|| lenient::no_object("data"))?;
                Ok(Cow::Owned(Value::Object(fields.into_owned())))
            }
        }
    }
}

#[derive(Clone, Default, Request)]
#[api(client)]
pub struct WriteOptions {
    /// The version that the caller believes to be the current one.
    #[api(with = check_and_set)]
    pub cas: Option<i64>,
    /// The version that the client has read, and from which it has derived the new fields.
    pub from_version: Deferred<Option<u64>>,
    /// Whether the fields have references. `None` if the client does not say.
    pub references: Deferred<Option<bool>>,
}

impl WriteOptions {
    pub fn with_cas(version: Option<u64>) -> Self {
        Self { cas: version.map(|version| i64::try_from(version).unwrap_or(i64::MAX)), ..Self::default() }
    }
}

/// Reads the option `cas`, and refuses an invalid one with Vault's error message.
fn check_and_set(options: &Object, name: &str) -> Result<Option<i64>, Invalid> {
    lenient::integer(options, name).map_err(|_| Invalid::new("error parsing check-and-set parameter"))
}

nested_request!(WriteOptions);

#[derive(Response)]
pub struct VersionedSecret {
    /// The secret's fields; null if the version is deleted or destroyed.
    pub data: Option<Object>,
    pub metadata: SecretVersion,
}

#[derive(Response)]
pub struct SecretVersion {
    pub version: u64,
    #[api(flatten)]
    pub state: VersionState,
    pub custom_metadata: Option<BTreeMap<String, String>>,
    /// In a read: the versions of the secrets that its references have led to, by their API paths.
    #[api(omit_empty)]
    pub targets: BTreeMap<String, u64>,
    /// In a read: the keys whose values are placeholders of guarded keys.
    #[api(omit_empty)]
    pub guarded: Vec<GuardedKey>,
}

#[derive(Response)]
pub struct VersionState {
    pub created_time: String,
    /// When the version was or will be deleted. Empty if no deletion is set.
    pub deletion_time: String,
    pub destroyed: bool,
    /// Whether the version was written with references.
    #[api(omit_empty)]
    pub references: bool,
}

/// The members that are added to a [`VersionedSecret`] if it is read with `templates`.
#[derive(Response)]
pub struct SecretTemplates {
    /// For each value that refers to other keys of its secret: a list in which literal text alternates with the names of these keys.
    #[api(omit_empty)]
    pub templates: BTreeMap<String, Vec<String>>,
}

/// The members that are added to `subkeys` if it is read with `details`, by a caller who may read the values.
#[derive(Default, Response)]
pub struct KeyOrigins {
    /// The keys that have references.
    #[api(omit_empty)]
    pub references: Vec<String>,
    /// What each key in `references` refers to, as `PATH#KEY` or `#KEY`.
    #[api(omit_empty)]
    pub targets: BTreeMap<String, Vec<String>>,
    /// The secret that this one inherits from.
    #[api(omit_empty)]
    pub parent: Option<String>,
    #[api(omit_empty)]
    pub inherited: Vec<String>,
    /// The keys whose value is an empty text.
    #[api(omit_empty)]
    pub empty: Vec<String>,
}
