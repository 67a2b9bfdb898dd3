//! Follows a credential through the logs, to find its other names and everything that was created with it. Also
//! finds an object's ID from its name, and its name from its ID.
//!
//! The logs have only keyed hashes. But the record that issues a credential has the hashes of all its names,
//! together with the hashes of the credential that made it. One pass over the logs finds what follows from
//! the known hashes. The node that was asked repeats the pass until no member finds more.

use std::collections::BTreeSet;

use conclave_api::system::{AuditProvenance, AuditSighting};
use conclave_system::audit::Salt;
use serde::{Deserialize, Serialize};

use super::hashes::{LogSalts, SaltSource, ensure_hashed, hashes_in};
use super::query::{Issuing, time_text};
use super::record::{Record, quick_path};
use super::spelling::{mark, marks, named_object};

/// Maximum number of hashes that one search keeps, chosen so that they fit into a message between nodes.
const KEPT_MAX: usize = 100_000;
const ADDRESSES_MAX: usize = 20;
/// The fields by which a response names the credential that it issues.
const ISSUED_FIELDS: [&str; 6] = [
    "secret_id",
    "secret_id_accessor",
    "access_key_id",
    "secret_access_key",
    "token_accessor",
    "serial_number",
];
/// Further fields that name an issued credential. They are ignored in the response to an unwrap, because any
/// wrapped secret may have such fields.
const COMMON_FIELDS: [&str; 7] =
    ["certificate", "access_key", "secret_key", "password", "service_account_token", "token", "key"];
/// The advice for a credential that has no record of its own.
const DEPENDENT: &str = "it has no record, and may work until it expires: disable its entity";
const UNWRAP: &str = "sys/wrapping/unwrap";

/// The input of one pass over the logs.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Leads {
    /// The texts that may name the credential, in clear.
    pub own: BTreeSet<String>,
    /// The IDs of the credentials that are known to descend from the credential.
    pub made: BTreeSet<String>,
    /// The paths of the objects to follow.
    pub objects: BTreeSet<String>,
    pub issuing: Vec<Issuing>,
    /// What earlier passes have found.
    pub provenance: Provenance,
}

/// What the logs show about a credential or about objects.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Provenance {
    /// The hashes of the credential's names.
    pub own: BTreeSet<String>,
    /// The hashes of the names of all credentials that descend from the credential.
    pub made: BTreeSet<String>,
    /// The objects' names and IDs, in the hashed form that `spelling::mark` returns.
    pub objects: BTreeSet<String>,
    /// The devices whose hashes these are.
    pub devices: BTreeSet<String>,
    issued: Option<Sighting>,
    last_used: Option<Sighting>,
    addresses: BTreeSet<String>,
    /// What to do about the credential, if the cluster cannot revoke it or has no record of it.
    pub advice: Option<String>,
    /// The latest expiry of a batch token that descends from the credential, in Unix nanoseconds.
    pub batch_until_ns: i64,
    /// Whether the last pass found hashes that it did not start with, so that another pass is needed.
    pub has_grown: bool,
    /// Whether hashes were dropped because there were too many.
    pub truncated: bool,
}

/// A request that issued or used the credential. Sightings sort by time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Sighting {
    time_ns: i64,
    path: String,
    who: String,
    entity_id: Option<String>,
}

impl Sighting {
    fn new(record: &Record<'_>) -> Self {
        let path = record.request.path.to_string();
        let auth = &record.auth;
        Self { time_ns: record.time_ns, path, who: auth.who(), entity_id: auth.entity_id.clone() }
    }

    fn describe(&self) -> AuditSighting {
        AuditSighting {
            time: time_text(self.time_ns),
            path: self.path.clone(),
            who: self.who.clone(),
            entity_id: self.entity_id.clone(),
        }
    }
}

impl Provenance {
    /// Whether the logs show that the credential was issued, or was valid.
    pub fn is_known(&self) -> bool {
        self.issued.is_some() || self.last_used.is_some()
    }

    /// Adds what was found in other logs.
    pub fn merge(&mut self, other: Self) {
        self.own.extend(other.own);
        for hash in other.made {
            if self.has_room() {
                self.made.insert(hash);
            }
        }
        self.objects.extend(other.objects);
        self.devices.extend(other.devices);
        self.addresses.extend(other.addresses);
        self.issued = self.issued.take().into_iter().chain(other.issued).min();
        self.last_used = self.last_used.take().max(other.last_used);
        self.advice = self.advice.take().or(other.advice);
        self.batch_until_ns = self.batch_until_ns.max(other.batch_until_ns);
        self.has_grown |= other.has_grown;
        self.truncated |= other.truncated;
    }

    /// Returns the request that issued the credential, the last request that used it, and the first addresses
    /// that it was used from.
    pub fn describe(&self) -> AuditProvenance {
        AuditProvenance {
            issued: self.issued.as_ref().map(Sighting::describe),
            last_used: self.last_used.as_ref().map(Sighting::describe),
            addresses: self.addresses.clone(),
        }
    }

    /// Returns whether more hashes can be kept, and sets `truncated` if not.
    fn has_room(&mut self) -> bool {
        let has_room = self.own.len() + self.made.len() + self.objects.len() < KEPT_MAX;
        self.truncated |= !has_room;
        has_room
    }

    fn contains(&self, hash: &str) -> bool {
        self.own.contains(hash) || self.made.contains(hash)
    }

    fn is_own(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.own.contains(name))
    }

    /// Adds `names` to the set that `set` selects, and sets `has_grown` if any of them is new.
    fn add(&mut self, set: fn(&mut Self) -> &mut BTreeSet<String>, names: &[String]) {
        if self.has_room() {
            for name in names {
                let is_new = set(self).insert(name.clone());
                self.has_grown |= is_new;
            }
        }
    }
}

/// A pass that is under way.
pub(super) struct Pass {
    leads: Leads,
    salts: LogSalts,
}

impl Pass {
    pub(super) fn new(leads: Leads, salts: SaltSource) -> Self {
        Self { leads, salts: LogSalts::new(salts) }
    }

    /// Learns from one line. `log` is the caller's number for the line's log.
    pub(super) fn add(&mut self, log: usize, line: &[u8]) {
        let is_new_log = self.salts.learn(log, line);
        let Some(salt) = self.salts.get(log) else { return };
        let Leads { own, made, objects, provenance, .. } = &mut self.leads;

        // Each device has its own salt, so the leads are hashed again for each log.
        if is_new_log {
            provenance.own.extend(own.iter().map(|text| ensure_hashed(&salt, text)));
            provenance.made.extend(made.iter().map(|id| salt.hash(id)));
            for (family, name) in objects.iter().filter_map(|path| named_object(path)) {
                provenance
                    .objects
                    .extend([mark(&salt, family, name), mark(&salt, family, &name.to_lowercase())]);
            }
        }

        // Parse only the lines that can add something. All logins are parsed, because they name certificates
        // and users in clear.
        let may_name_credential = |path: &str| {
            !own.is_empty()
                && (path.contains("/login") || hashes_in(line).any(|hash| provenance.contains(hash)))
        };
        let may_name_object = |path: &str| !objects.is_empty() && named_object(path).is_some();
        if quick_path(line).is_none_or(|path| may_name_credential(path) || may_name_object(path))
            && let Some(record) = Record::parse(line).filter(Record::is_response)
        {
            let (marks, name_one_object) = marks(&salt, &record);
            if name_one_object && marks.iter().any(|mark| provenance.objects.contains(mark)) {
                provenance.add(|provenance| &mut provenance.objects, &marks);
            }
            self.follow(&salt, &record);
        }
    }

    /// Learns from one response whether its request used or issued the credential, or made a descendant of
    /// it.
    fn follow(&mut self, salt: &Salt, record: &Record<'_>) {
        // Find the names of the credential that the request used.
        let Leads { issuing, provenance, .. } = &mut self.leads;
        let token = record.hashes(salt, &["auth"], ["client_token", "accessor"]);
        let is_login = record.is_login();
        let used = if is_login {
            login_hashes(salt, record)
        } else if record.request.path == UNWRAP {
            [token.clone(), record.hashes(salt, &["request", "data"], ["token"])].concat()
        } else {
            token.clone()
        };
        if provenance.is_own(&token) {
            provenance.add(|provenance| &mut provenance.own, &token);
        }

        // A client can send any text as a credential. So a use counts only if the request succeeded, or if the
        // credential is the token that the server has recognized.
        if provenance.is_own(&used) && (record.has_succeeded() || provenance.is_own(&token)) {
            provenance.last_used = provenance.last_used.take().max(Some(Sighting::new(record)));
            if provenance.addresses.len() < ADDRESSES_MAX {
                provenance.addresses.insert(record.request.remote_address.to_string());
            }
        }

        if !record.has_succeeded() {
            return;
        }

        // Find the names of the credential that the response issued, and of its wrapping token.
        let wrapper = record.hashes(salt, &["response", "wrap_info"], ["token", "accessor"]);
        // The responses to lookups and renewals name credentials too, but do not issue them.
        let issues = record.request.path == UNWRAP || issuing.iter().any(|issuing| record.issues(issuing));
        let issued = if is_login {
            token
        } else if issues {
            issued_hashes(salt, record)
        } else {
            Vec::new()
        };
        if provenance.is_own(&issued) {
            let is_dependent = issuing.iter().any(|issuing| issuing.is_dependent && record.issues(issuing));
            provenance.advice =
                record.advice(issuing).or(is_dependent.then_some(DEPENDENT)).map(str::to_owned);
        }

        // If the new names include a name of the credential, all of them belong to the credential itself.
        // Otherwise they belong to a descendant, provided that the request used the credential or one of its
        // descendants.
        let descends = used.iter().any(|name| provenance.contains(name)) || provenance.is_own(&wrapper);
        for names in [&wrapper, &issued] {
            if provenance.is_own(names) {
                provenance.add(|provenance| &mut provenance.own, names);
                provenance.issued = provenance.issued.take().into_iter().chain([Sighting::new(record)]).min();
            } else if descends {
                provenance.add(|provenance| &mut provenance.made, names);
            }
        }

        if descends
            && let Some(granted) = record.granted_token().filter(|granted| granted.token_type == "batch")
        {
            let until_ns = record.time_ns.saturating_add(granted.token_ttl.saturating_mul(1_000_000_000));
            provenance.batch_until_ns = provenance.batch_until_ns.max(until_ns);
        }
    }

    pub(super) fn end(mut self) -> Provenance {
        self.leads.provenance.devices.extend(self.salts.into_devices());
        self.leads.provenance
    }
}

/// Returns the hashed names of the credential that a response issues.
fn issued_hashes(salt: &Salt, record: &Record<'_>) -> Vec<String> {
    let mut names = record.hashes(salt, &["response", "data"], ISSUED_FIELDS);
    if record.request.path != UNWRAP {
        names.extend(record.hashes(salt, &["response", "data"], COMMON_FIELDS));
    }
    names.extend(record.hashes(salt, &["response", "auth"], ["client_token", "accessor"]));
    names.extend(record.hashes(salt, &["response", "wrap_info"], ["wrapped_accessor"]));
    names.extend(record.hashes(salt, &["response", "secret"], ["lease_id"]));
    if record.request.operation == "create" {
        names.extend(user_hash(salt, record));
    }
    names
}

/// Returns the hashed names of the credential that a login presents.
fn login_hashes(salt: &Salt, record: &Record<'_>) -> Vec<String> {
    let mut names = record.hashes(salt, &["request", "data"], ["secret_id"]);
    // Only certificate logins are trusted here, because other methods take metadata from their callers.
    if record.request.mount_type == "cert"
        && let Some(serial) = record.auth.metadata["serial_number"].as_str().and_then(serial_to_hex)
    {
        names.push(salt.hash(&serial));
    }
    names.extend(user_hash(salt, record));
    names
}

/// Returns a hash that stands for the userpass user that a request creates or logs in.
fn user_hash(salt: &Salt, record: &Record<'_>) -> Option<String> {
    let request = &record.request;
    if request.mount_type != "userpass" {
        return None;
    }
    let (_, name) = request.path.rsplit_once('/')?;
    Some(salt.hash(&format!("{}users/{}", request.mount_point, name.to_lowercase())))
}

/// Converts a serial number from decimal, as logins record it, to hexadecimal with colons, as PKI writes it.
fn serial_to_hex(decimal: &str) -> Option<String> {
    // A serial number can be longer than any integer type. So build its bytes, the least significant first, by
    // multiplying them by 10 and adding each digit.
    let mut bytes = Vec::<u8>::new();
    for digit in decimal.chars() {
        let mut carry = digit.to_digit(10)?;
        for byte in &mut bytes {
            carry += u32::from(*byte) * 10;
            *byte = carry as u8;
            carry >>= 8;
        }
        if carry > 0 {
            bytes.push(carry as u8);
        }
    }
    Some(bytes.iter().rev().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":"))
}
