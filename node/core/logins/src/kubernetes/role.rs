//! Roles: which service accounts can log in, and the settings of their tokens.

use conclave_access::old_names::OldNames;
use conclave_access::params::TokenParams;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, fields};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::named::{self, Named};

/// Entries of a list at most.
const ENTRIES_MAX: usize = 256;
/// Longest text, in bytes.
const TEXT_BYTES_MAX: usize = 2_048;
/// Matches all names, and must be the only entry of its list.
const ANY: &str = "*";

const NAMES: &str = "bound_service_account_names";
const NAMESPACES: &str = "bound_service_account_namespaces";
const SELECTOR: &str = "bound_service_account_namespace_selector";

/// The property of an account that becomes the alias of its entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AliasSource {
    /// The account's UID: an account that is deleted and created again has another one.
    #[serde(rename = "serviceaccount_uid")]
    Uid,
    /// The account's namespace and name.
    #[serde(rename = "serviceaccount_name")]
    Name,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    pub names: Vec<String>,
    pub namespaces: Vec<String>,
    /// Empty: any.
    pub audience: String,
    pub alias_source: AliasSource,
    pub params: TokenParams,
    /// The deprecated field names that a client used; responses have them too.
    #[serde(default)]
    old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::KubernetesRole;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

/// Creates or updates a role.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let found = named::load::<Role>(ctx, mount.uuid(), name)?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut role = found.map_or_else(Role::new, |found| found.value);
    role.apply(body)?;
    let txn = named::put(ctx, mount, name, revision, &role)?;
    if role.params.max_ttl_s <= mount.effective_max_lease_s() {
        return Ok(Plan { txn, reply: Reply::no_content() });
    }
    let message = "max_ttl is greater than the system or backend mount's maximum TTL value; issued tokens' \
                   max TTL value will be truncated";
    Ok(Plan { txn, reply: Reply { warnings: vec![message.to_owned()], ..Reply::empty(200) } })
}

impl Role {
    fn new() -> Self {
        Self {
            version: Role::VERSION,
            names: Vec::new(),
            namespaces: Vec::new(),
            audience: String::new(),
            alias_source: AliasSource::Uid,
            params: TokenParams::default(),
            old_names: OldNames::default(),
        }
    }

    fn apply(&mut self, body: &Map<String, Value>) -> Result<(), Error> {
        self.old_names.apply(&mut self.params, body, &OldNames::ALL)?;
        if let Some(names) = fields::texts(body, NAMES)? {
            self.names = names;
        }
        if self.names.is_empty() {
            return Err(Error::invalid(format!("{NAMES:?} can not be empty")));
        }
        alone(&self.names)?;
        if let Some(namespaces) = fields::texts(body, NAMESPACES)? {
            self.namespaces = namespaces;
        }
        if !fields::bounded_text(body, SELECTOR, TEXT_BYTES_MAX)?.is_empty() {
            return Err(Error::invalid(format!("{SELECTOR} is not supported")));
        }
        if self.namespaces.is_empty() {
            return Err(Error::invalid(format!(
                "{NAMESPACES:?} can not be empty if {SELECTOR:?} is not set"
            )));
        }
        alone(&self.namespaces)?;
        if body.contains_key("audience") {
            self.audience = fields::bounded_text(body, "audience", TEXT_BYTES_MAX)?;
        }
        match fields::text(body, "alias_name_source")?.as_deref() {
            None => {}
            Some("serviceaccount_uid") => self.alias_source = AliasSource::Uid,
            Some("serviceaccount_name") => self.alias_source = AliasSource::Name,
            Some(_) => {
                return Err(Error::invalid(
                    "invalid alias_name_source, must be one of: serviceaccount_uid, serviceaccount_name",
                ));
            }
        }
        Ok(())
    }

    pub fn show(&self) -> Map<String, Value> {
        let own = json!({
            "alias_name_source": self.alias_source,
            NAMES: self.names,
            NAMESPACES: self.namespaces,
            SELECTOR: "",
        });
        let mut shown = Map::new();
        self.params.show(&mut shown);
        self.old_names.show(&mut shown);
        if let Value::Object(own) = own {
            shown.extend(own);
        }
        if !self.audience.is_empty() {
            shown.insert("audience".to_owned(), self.audience.clone().into());
        }
        shown
    }
}

/// Checks a list of names: if it has `*`, it must have no other entry.
fn alone(list: &[String]) -> Result<(), Error> {
    if list.len() > ENTRIES_MAX || list.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(Error::invalid(format!("a role is bound to at most {ENTRIES_MAX} names or namespaces")));
    }
    if list.len() > 1 && list.iter().any(|text| text == ANY) {
        return Err(Error::invalid("can not mix \"*\" with values"));
    }
    Ok(())
}
