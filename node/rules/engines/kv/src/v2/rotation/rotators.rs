//! `rotators/NAME`: webhooks and rotation functions that any secret of the mount can name, as a secret in AWS
//! names a Lambda function.
//!
//! ```text
//! EngineRecord [mount, "rotators", name]  the rotator's address, and the key that signs its requests
//! ```

use conclave_api::system::WebhookKey;
use conclave_credentials::named;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::object::{Object, ObjectType};
use conclave_kernel::restore::{Difference, Merge, Outcome};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, Stored, stored};
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::{Choice, Encode, OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};

use super::settings::{Address, AddressRequest, AddressResponse};

pub(crate) const AREA: &str = "rotators";

pub(crate) const RECORDS: RecordType =
    RecordType::engine(&[AREA], "rotators", Class::Configuration(&OBJECT, Merge::With(merge)));

const OTHER_TYPE: &str = "the type of a rotator cannot be changed: register one with another name";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Choice)]
#[serde(rename_all = "lowercase")]
pub enum Type {
    /// The rotator is sent the values, and the cluster stores the new value.
    Webhook,
    /// The rotator reads and stores the values itself, through AWS's API (`function.rs`).
    Function,
}

#[derive(Serialize, Deserialize)]
struct Rotator {
    kind: Type,
    address: Address,
}

#[derive(Request)]
pub struct RotatorRequest {
    /// The rotator's kind, required for a new one. A webhook is sent the values. A function stores them itself through AWS's API.
    #[api(rename = "type")]
    kind: Option<OneOf<Type>>,
    #[api(flatten)]
    address: AddressRequest,
}

#[derive(Response)]
pub struct RotatorResponse {
    #[api(rename = "type")]
    kind: OneOf<Type>,
    #[api(flatten)]
    address: AddressResponse,
}

impl Rotator {
    fn to_response(&self) -> RotatorResponse {
        RotatorResponse { kind: self.kind.into(), address: self.address.to_response() }
    }
}

pub(crate) const OBJECT: ObjectType = ObjectType {
    patterns: &["rotators/{name}"],
    read: |_, source| {
        let mut rotator: Rotator = source.parse()?;
        let object = Object::new(
            "rotator",
            format!("{AREA}/{}", source.name()),
            &rotator,
            rotator.to_response().to_json(),
        );
        rotator.address.secret_key = Default::default();
        Ok(vec![object.with_password(&rotator)])
    },
    put_back: |ctx, earlier| {
        let mut rotator: Rotator = earlier.parse()?;
        if let Some(present) = earlier.present::<Rotator>(ctx)? {
            if present.kind != rotator.kind {
                return Err(Error::invalid(OTHER_TYPE));
            }
            rotator.address.secret_key = present.address.secret_key;
        }
        earlier.put(ctx, &rotator)
    },
};

/// Keeps a signing key that was replaced after the backup, because the receiver has the new key.
pub(crate) fn merge(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
) -> Result<(), Error> {
    let restored = difference.load_restored::<Rotator>(ctx)?;
    let present = difference.load_present::<Rotator>(ctx)?;
    let (Some(restored), Some(present)) = (restored, present) else { return Ok(()) };

    let mut rotator = restored.value;
    let present_key = present.value.address.secret_key;
    if !difference.is_present_newer || rotator.address.secret_key == present_key {
        return Ok(());
    }

    rotator.address.secret_key = present_key;
    difference.count(Outcome::Kept, "keys of rotators", 1);
    difference.put(ctx, txn, &rotator)
}

/// A rotator, as the rotation of a secret names it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedRotator {
    pub name: String,
    pub kind: Type,
}

impl NamedRotator {
    pub fn find(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<Self>, Error> {
        Ok(load(ctx, mount, name)?.map(|found| Self { name: name.to_owned(), kind: found.value.kind }))
    }

    /// Returns the rotator's address, or `None` if it was deleted. A new rotator with the same name but
    /// another type counts as deleted, because it would be sent data that it is not meant to get.
    pub fn address(&self, ctx: &Context<'_>, mount: &Mount) -> Result<Option<Address>, Error> {
        let found = load(ctx, mount, &self.name)?.filter(|found| found.value.kind == self.kind);
        Ok(found.map(|found| found.value.address))
    }
}

fn key(ctx: &Context<'_>, mount: &Mount, name: &str) -> Vec<u8> {
    RECORDS.key(ctx.barrier, mount.uuid(), &[name])
}

fn load(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<Stored<Rotator>>, Error> {
    stored::load(ctx.view, ctx.barrier, &key(ctx, mount, name), 0)
}

/// Whether a path below a mount is that of a rotator.
pub(crate) fn is_rotator_path(path: &str) -> bool {
    path.strip_prefix(AREA).is_some_and(|rest| rest.starts_with('/'))
}

pub(crate) fn list(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<Keys>, Error> {
    named::list(ctx, mount, &RECORDS, request.query)
}

pub(crate) fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<RotatorResponse>, Error> {
    let found = load(ctx, mount, request.param("name"))?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&found.value.to_response()))
}

pub(crate) fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RotatorRequest>,
) -> Result<Plan<WebhookKey>, Error> {
    let name = request.param("name");
    named::check_name(name)?;
    let found = load(ctx, mount, name)?;

    let request = payload.parse()?;
    let kind = match (&request.kind, &found) {
        (Some(OneOf::Known(kind)), _) => *kind,
        (None, Some(found)) => found.value.kind,
        _ => return Err(Error::invalid("type must be webhook or function")),
    };
    if found.as_ref().is_some_and(|found| found.value.kind != kind) {
        return Err(Error::invalid(OTHER_TYPE));
    }

    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut address = found.map(|found| found.value.address).unwrap_or_default();
    let made_key = address.configure(ctx, request.address)?;

    let key = key(ctx, mount, name);
    let mut txn = mount.guarded_txn(ctx);
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, name, &Rotator { kind, address }, 0)?;
    let reply = made_key.map_or_else(Reply::no_content, |secret_key| Reply::of(&WebhookKey { secret_key }));
    Ok(Plan { txn, reply })
}

/// Deletes a rotator. The rotations that name it fail until it is registered again.
pub(crate) fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = request.param("name");
    if load(ctx, mount, name)?.is_none() {
        return Ok(Reply::no_content().into());
    }
    let mut txn = mount.guarded_txn(ctx);
    txn.delete(key(ctx, mount, name));
    Ok(Plan { txn, reply: Reply::no_content() })
}
