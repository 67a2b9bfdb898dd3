//! The audit devices that were enabled through the API: one record of the replicated state, so that every
//! node opens the same ones. The server interprets their options.
//!
//! The node that is asked tests a new device first. The others record from the moment that they have applied the
//! change. A device that is enabled again with the same name and file continues its hash chain.

use std::collections::BTreeMap;

use conclave_api::system::AuditDeviceRequest;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, ErrorCode, View, stored};
use conclave_proto::log::Txn;
use conclave_schema::{Payload, lenient};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::headers::{AuditedHeaders, audited_headers};

/// Maximum number of enabled devices. Each has a thread at every node.
const DEVICES_MAX: usize = 16;
/// Maximum number of options of one device. `TEXT_BYTES_MAX` limits their names and values, and the
/// description.
const OPTIONS_MAX: usize = 32;
const TEXT_BYTES_MAX: usize = 16 * 1024;
/// The path that the record is sealed with.
const PATH: &str = "audit-devices";
const IN_USE: &str = "path already in use at";

/// An enabled device, with the settings of the request that enabled it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enabled {
    /// Distinguishes the device from earlier ones of the same name.
    pub accessor: String,
    pub name: String,
    pub r#type: String,
    pub description: String,
    pub options: BTreeMap<String, String>,
    /// Whether a file gets limits that fit its disk, because the options have none. They are not added to the
    /// options, which clients such as Terraform compare with their own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited_by_disk: bool,
}

/// All enabled devices.
#[derive(Default)]
pub struct DeviceTable {
    /// The revision of the devices' record, or 0 if there has never been a device.
    pub revision: u64,
    pub devices: Vec<Enabled>,
    /// Request headers for the records of all devices.
    pub headers: AuditedHeaders,
}

impl Enabled {
    /// Reads a request to enable the device `name`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: a field has the wrong type, or is not supported.
    pub fn from_request<'body>(
        name: &str,
        payload: Payload<'body, AuditDeviceRequest<'body>>,
        rng: &mut dyn rand::CryptoRng,
    ) -> Result<Self, Error> {
        const KNOWN: [&str; 4] = ["type", "description", "options", "local"];
        if let Some(unknown) = payload.json().keys().find(|field| !KNOWN.contains(&field.as_str())) {
            return Err(Error::invalid(format!("the field {unknown:?} is not supported for audit devices")));
        }
        let AuditDeviceRequest { r#type, options: given, description, .. } = payload.parse()?;
        if r#type.is_empty() {
            return Err(Error::invalid("the type of the audit device is missing"));
        }
        let r#type = r#type.to_string();

        let mut options = BTreeMap::new();
        for (option, value) in given.into_iter().flatten() {
            let text = match value {
                // Options such as headers are kept as JSON text, which is how other clients send them.
                value @ (Value::Bool(_) | Value::Object(_)) => value.to_string(),
                value => lenient::text_of(value)
                    .ok_or_else(|| Error::invalid(format!("the option {option:?} must be text")))?,
            };
            options.insert(option.clone(), text);
        }
        let texts = options.iter().flat_map(|(option, value)| [option, value]).chain([&description, &r#type]);
        if options.len() > OPTIONS_MAX || texts.into_iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(Error::invalid(
                "the audit device has too many options, or options that are too long",
            ));
        }

        let accessor = format!("audit_{type}_{:08x}", rng.next_u32());
        let is_limited_by_disk = !options.keys().any(|option| option.starts_with("rotate_"));
        Ok(Self { accessor, name: name.to_owned(), r#type, description, options, is_limited_by_disk })
    }
}

/// Returns the key of the devices' record.
pub fn devices_key() -> Vec<u8> {
    plain_key(Kind::AuditDevices)
}

/// All devices that are enabled.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`]: the record cannot be read.
pub fn devices(view: &dyn View, barrier: &Barrier) -> Result<DeviceTable, Error> {
    let Some(found) = stored::load(view, barrier, &devices_key(), 0)? else {
        return Ok(DeviceTable::default());
    };
    let headers = audited_headers(view, barrier)?;
    Ok(DeviceTable { revision: found.revision, devices: found.value, headers })
}

/// Enables `device`.
///
/// # Errors
/// [`Error::Invalid`]: a device of this name exists, or there are too many. Otherwise as [`devices`].
pub fn plan_enable(ctx: &mut Context<'_>, device: &Enabled) -> Result<Txn, Error> {
    let mut table = devices(ctx.view, ctx.barrier)?;
    if table.devices.iter().any(|other| other.name == device.name) {
        return Err(in_use(&device.name));
    }
    if table.devices.len() >= DEVICES_MAX {
        return Err(Error::invalid(format!("at most {DEVICES_MAX} audit devices can be enabled")));
    }
    table.devices.push(device.clone());
    write(ctx, &table)
}

/// Disables the device of this name. Returns `None` if there is none.
pub fn plan_disable(ctx: &mut Context<'_>, name: &str) -> Result<Option<Txn>, Error> {
    let mut table = devices(ctx.view, ctx.barrier)?;
    let before = table.devices.len();
    table.devices.retain(|device| device.name != name);
    if table.devices.len() == before {
        return Ok(None);
    }
    write(ctx, &table).map(Some)
}

/// Returns the error for a device whose name is in use.
pub fn in_use(name: &str) -> Error {
    Error::coded(ErrorCode::InUse, format!("{IN_USE} {name}/"))
}

/// Writes the devices. The new revision also makes the nodes read the recorded headers again.
pub(super) fn write(ctx: &mut Context<'_>, table: &DeviceTable) -> Result<Txn, Error> {
    let key = devices_key();
    let mut txn = Txn::default();
    txn.require(key.clone(), table.revision);
    stored::put(ctx, &mut txn, &key, PATH, &table.devices, 0)?;
    Ok(txn)
}

#[cfg(test)]
mod tests {
    use conclave_kernel::crypto::testing::seeded;
    use serde_json::json;

    use super::*;
    use crate::testing::engines::Harness;

    fn asked(name: &str, body: Value) -> Result<Enabled, Error> {
        Enabled::from_request(name, Payload::new(body.as_object().unwrap()), &mut seeded(1))
    }

    fn file(name: &str) -> Enabled {
        asked(name, json!({ "type": "file", "options": { "file_path": "a.log", "sync": false } })).unwrap()
    }

    fn names(harness: &mut Harness) -> Vec<String> {
        let ctx = harness.context();
        devices(ctx.view, ctx.barrier).unwrap().devices.into_iter().map(|device| device.name).collect()
    }

    #[test]
    fn a_device_is_there_from_being_enabled_until_it_is_disabled() {
        let mut harness = Harness::new(crate::tests::ENGINES);
        for name in ["a", "b"] {
            let txn = plan_enable(&mut harness.context(), &file(name)).unwrap();
            harness.view.apply(&txn).unwrap();
        }
        assert_eq!(names(&mut harness), ["a", "b"]);
        assert_eq!(plan_enable(&mut harness.context(), &file("a")).unwrap_err(), in_use("a"));
        let txn = plan_disable(&mut harness.context(), "a").unwrap().unwrap();
        harness.view.apply(&txn).unwrap();
        assert_eq!(names(&mut harness), ["b"]);
        assert!(plan_disable(&mut harness.context(), "a").unwrap().is_none());
    }

    #[test]
    fn of_two_changes_at_once_neither_undoes_the_other() {
        let mut harness = Harness::new(crate::tests::ENGINES);
        let one = plan_enable(&mut harness.context(), &file("a")).unwrap();
        let other = plan_enable(&mut harness.context(), &file("b")).unwrap();
        assert!(harness.view.apply(&one).is_ok());
        assert!(harness.view.apply(&other).is_err());
    }

    #[test]
    fn what_is_not_supported_is_refused_and_never_ignored() {
        assert_eq!(file("a").options["sync"], "false");
        for body in [
            json!({}),
            json!({ "type": "" }),
            json!({ "type": "file", "local": "perhaps" }),
            json!({ "type": "file", "seal_wrap": true }),
            json!({ "type": "file", "options": { "file_path": ["a"] } }),
            json!({ "type": "file", "options": "file_path=a" }),
            json!({ "type": "file", "description": "x".repeat(TEXT_BYTES_MAX + 1) }),
        ] {
            assert!(asked("a", body.clone()).is_err(), "{body}");
        }
    }

    #[test]
    fn there_is_room_for_so_many_and_no_more() {
        let mut harness = Harness::new(crate::tests::ENGINES);
        for number in 0..DEVICES_MAX {
            let txn = plan_enable(&mut harness.context(), &file(&format!("d{number}"))).unwrap();
            harness.view.apply(&txn).unwrap();
        }
        assert!(plan_enable(&mut harness.context(), &file("more")).is_err());
    }
}
