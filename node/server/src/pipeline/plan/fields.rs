//! Finds the harms in the fields of a change: a write that would not set a restriction that it seems to set, or
//! that would drop a stored one.
//!
//! A misspelled field is a harm for every client. Other unknown fields, policies that do not exist, and the reset
//! of omitted fields are harms only for a strict request, because Vault's clients rely on them: hvac sends fields
//! that no server knows, and Terraform creates in any order and empties a list by omitting it.

use conclave_access::policy::Right;
use conclave_access::token::Identified;
use conclave_faults::{Bug, planted};
use conclave_kernel::backend::schema::{Body, Fields};
use conclave_kernel::backend::{Endpoint, endpoint};
use conclave_kernel::known_fields::UnknownMember;
use conclave_kernel::{
    Context, Error, Harm, HarmKind, MountTable, Operation, PlanOutcome, Reply, known_fields,
};
use conclave_proto::shell::quoted;
use conclave_proto::wire::REFUSE_UNKNOWN_FIELDS;
use conclave_system::undo::{PlannedObject, Realm};
use conclave_system::warnings::{self, MissingPolicy};
use serde_json::{Map, Value};

use super::Decision;
use crate::pipeline::dry_run;
use crate::registry::{ENGINES, METHODS, RECORD_TYPES};

/// Pairs of fields of which the first also sets the second, so that a write which names the first does not omit the
/// second. Fields that differ only in one of the [`PREFIXES`] need no pair.
const ALSO_SETS: &[(&str, &str)] = &[
    ("bound_cidr_list", "secret_id_bound_cidrs"),
    ("credential_type", "credential_config"),
    ("key_type", "key_bits"),
    ("key_type", "signature_bits"),
    ("lease", "token_ttl"),
    ("lease", "ttl"),
    ("production", "environments"),
    ("project_id", "bound_projects"),
    ("root_credentials_rotate_statements", "root_rotation_statements"),
    ("root_rotation_statements", "root_credentials_rotate_statements"),
    ("rotation_period", "rotation_schedule"),
    ("rotation_period", "rotation_window"),
    ("rotation_schedule", "rotation_period"),
    ("secret_id_bound_cidrs", "bound_cidr_list"),
    ("service_accounts", "bound_service_accounts"),
    ("ttl", "expiration"),
];
/// A field with one of these prefixes sets the same as the field without it. Vault's older names lack `token_`.
const PREFIXES: [&str; 3] = ["token_", "add_", "remove_"];

impl Decision<'_> {
    /// Returns the harms in the fields of a change, and takes the strict harms that its handler has reported.
    pub(super) fn field_harms(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
        outcome: &mut PlanOutcome,
    ) -> Result<Vec<Harm>, Error> {
        let headers = &self.call.headers;
        // An import's fields come from another server, where they work. A refusal is also too late once another
        // system has been changed: the fields were checked before that.
        if !self.call.changes() || headers.is_import || self.call.results.lock().change.is_some() {
            return Ok(Vec::new());
        }

        let mut harms = Vec::new();
        let (txn, reply) = match outcome {
            PlanOutcome::Ready(plan) => {
                if headers.is_strict {
                    harms = take_strict_harms(&mut plan.reply);
                }
                (&plan.txn, Some(&plan.reply))
            }
            PlanOutcome::Blocked(intent, _) => (&*intent, None),
            PlanOutcome::Denied(..) => return Ok(harms),
        };
        let Some(Body::Checked(declared) | Body::Unchecked(declared)) = self.declared_body(table) else {
            return Ok(harms);
        };

        for UnknownMember { name, meant } in known_fields::unknown_members(body, declared.described()) {
            let text = match meant {
                Some(meant) => misspelling_text(&name, &meant),
                None if headers.is_strict => format!("Correct or remove the unknown field {name:?}"),
                None => continue,
            };
            harms.push(Harm::new(HarmKind::DroppedRestriction, text));
        }

        if self.names_root_for_logins(table, body, declared) {
            let (realm, path) = Realm::of(RECORD_TYPES, table, &self.call.path);
            let object = realm.planned_object(ctx, txn, path)?.unwrap_or_default();
            harms.extend(warnings::harm_of_root_policy(&object.before, declared, headers.is_strict));
        }

        // Most writes of programs end here, without having read anything.
        let limited = reply.and_then(|reply| reply.known_fields.as_deref());
        if !headers.is_strict && limited.is_none() && body.keys().all(|name| declared.has(name)) {
            return Ok(harms);
        }

        let (realm, path) = Realm::of(RECORD_TYPES, table, &self.call.path);
        let object = realm.planned_object(ctx, txn, path)?.unwrap_or_default();
        let known = limited.map_or_else(|| declared.names().collect(), <[&str]>::to_vec);
        let mut texts = self.unknown_field_texts(body, &known, &object);
        if headers.is_strict {
            // A request that only asks about policies may name any.
            if !txn.is_empty() || reply.is_none_or(|reply| reply.auth.is_some()) {
                texts.extend(missing_policy_texts(ctx, caller, body, declared, &object)?);
            }
            texts.extend(self.reset_text(table, body, declared, &object));
        }

        harms.extend(texts.into_iter().map(|text| Harm::new(HarmKind::DroppedRestriction, text)));
        Ok(harms)
    }

    /// Whether a write names the policy `root` for the logins of a user, a role or a whole login mount.
    fn names_root_for_logins(&self, table: &MountTable, body: &Map<String, Value>, declared: Fields) -> bool {
        self.route.is_below_mount()
            && warnings::names_root(body, declared)
            && table.resolve(&self.call.path).is_some_and(|(mount, _)| METHODS.of(mount).is_some())
    }

    /// Whether the request says `dry_run`, in its query, its body or its `options`. The keys of a secret do not count.
    pub(super) fn asks_for_dry_run(&self, table: &MountTable, body: &Map<String, Value>) -> bool {
        let has_named_fields = || {
            let declared =
                if self.route.is_below_mount() { self.declared_body(table) } else { Some(self.route.body) };
            !matches!(declared, None | Some(Body::Any))
        };
        dry_run::is_in_query(self.call) || (dry_run::is_in_body(body) && has_named_fields())
    }

    /// Warns of the unknown fields that were not refused. A client that asks for all warnings also learns of
    /// policies that do not exist.
    pub(super) fn warn_of_fields(
        &self,
        ctx: &Context<'_>,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
        reply: &mut Reply,
    ) -> Result<(), Error> {
        let headers = &self.call.headers;
        // The harms of a forced strict request say the same, and are among its warnings already.
        if body.is_empty() || (headers.is_strict && headers.is_forced) {
            return Ok(());
        }
        let Some(known) = self.declared_body(table).and_then(Body::checked) else { return Ok(()) };

        known_fields::warn_of_unknown(reply, body, known);
        if headers.all_warnings {
            warnings::of_policies(ctx, reply, body, known, may_list_policies(caller))?;
        }
        Ok(())
    }

    /// Describes each misspelled field. If the client has asked for that, also lists all unknown fields.
    fn unknown_field_texts(
        &self,
        body: &Map<String, Value>,
        known: &[&str],
        object: &PlannedObject,
    ) -> Vec<String> {
        if planted::is(Bug::UnknownFieldsTaken) {
            return Vec::new();
        }

        // A client may write back what it has read, including the fields that cannot be changed.
        let mut unknown = known_fields::unknown_in(body, known);
        unknown.retain(|name| {
            [&object.before, &object.after].iter().all(|shown| shown.get(*name) != body.get(*name))
        });

        // A body that also has the similar field does not mean that field a second time.
        let mut misspelled = known_fields::misspellings(&unknown, known);
        misspelled.retain(|(_, meant)| !body.contains_key(*meant));
        let mut texts = Vec::from_iter(misspelled.iter().map(|(name, meant)| misspelling_text(name, meant)));

        let headers = &self.call.headers;
        let refuses_all = headers.is_strict || headers.refuse == Some(REFUSE_UNKNOWN_FIELDS);
        if refuses_all && unknown.len() > texts.len() {
            texts.push(format!(
                "Correct or remove these unknown fields: [{}]. To see the known ones: conclave path-help {}",
                unknown.join(" "),
                quoted(&self.call.path)
            ));
        }
        texts
    }

    /// Describes the stored fields that a write resets by omitting them. It shows no value, because the caller may
    /// lack the right to read the object.
    fn reset_text(
        &self,
        table: &MountTable,
        body: &Map<String, Value>,
        declared: Fields,
        object: &PlannedObject,
    ) -> Option<String> {
        let reset = reset_fields(body, declared, object).join(", ");
        if self.call.operation != Operation::Write || reset.is_empty() {
            return None;
        }

        let path = quoted(&self.call.path);
        let remedy = if self.endpoint(table).is_some_and(|endpoint| endpoint.supports(Operation::Patch)) {
            format!("To change only the fields that you name: conclave patch {path} FIELD=VALUE")
        } else {
            format!(
                "Give these fields to 'conclave write' too. To see the stored values: conclave read {path}"
            )
        };
        Some(format!("This write resets the stored fields that it omits: {reset}. {remedy}"))
    }

    /// Returns the declaration of the request's body, or `None` if it has none in Vault's API.
    fn declared_body(&self, table: &MountTable) -> Option<Body> {
        if self.route.is_below_mount() {
            return self.endpoint(table).map(|endpoint| endpoint.body);
        }
        self.routes.declared_body(self.route)
    }

    /// Returns the endpoint of an engine or a login method that a request of Vault's API is for.
    fn endpoint(&self, table: &MountTable) -> Option<&'static Endpoint> {
        if !self.route.is_below_mount() || self.call.cloud.is_some() {
            return None;
        }
        let (mount, rest) = table.resolve(&self.call.path)?;
        let endpoints = match METHODS.of(mount) {
            Some(method) => method.endpoints(),
            None => ENGINES.of(mount).ok()?.endpoints(),
        };
        endpoint::find(endpoints, rest)
    }
}

fn misspelling_text(name: &str, meant: &str) -> String {
    format!("The field {name:?} is unknown, and sets nothing: did you mean {meant:?}?")
}

/// Takes a reply's strict harms, together with the warnings that other clients get in their place.
fn take_strict_harms(reply: &mut Reply) -> Vec<Harm> {
    let harms = std::mem::take(&mut reply.strict_harms);
    reply.warnings.retain(|warning| harms.iter().all(|harm| harm.text != *warning));
    harms
}

fn may_list_policies(caller: &Identified) -> bool {
    caller.identity.acl().holds(&Right::new(Operation::List, "sys/policies/acl/"))
}

/// Describes each policy that `body` names and that does not exist. A name that the stored object or the caller's
/// token already has is no typing mistake, and is left out.
fn missing_policy_texts(
    ctx: &Context<'_>,
    caller: &Identified,
    body: &Map<String, Value>,
    declared: Fields,
    object: &PlannedObject,
) -> Result<Vec<String>, Error> {
    if warnings::named_policies(body, declared).is_empty() {
        return Ok(Vec::new());
    }

    let stored = warnings::named_policies(&object.before, declared);
    let mut missing = warnings::missing_policies(ctx, body, declared, may_list_policies(caller))?;
    missing.retain(|policy| !stored.contains(&policy.name) && !caller.entry.policies.contains(&policy.name));

    let describe = |MissingPolicy { name, meant }| {
        let remedy = match meant {
            Some(meant) => format!("did you mean {meant:?}?"),
            None => "correct its name, or write the policy first".to_owned(),
        };
        format!("Policy {name:?} does not exist, so it neither allows nor denies anything: {remedy}")
    };
    Ok(missing.into_iter().map(describe).collect())
}

/// Returns the fields of a stored object that a write changes although its `body` does not name them. Only the
/// fields that a request can set count, so times and other values that follow from a write do not.
fn reset_fields<'o>(body: &Map<String, Value>, declared: Fields, object: &'o PlannedObject) -> Vec<&'o str> {
    let PlannedObject { before, after } = object;
    let is_named = |field: &str| {
        let is_same = |named: &String| without_prefix(named) == without_prefix(field);
        // A field that the write repeats with its stored value explains no other change.
        let is_cause = |cause: &str| {
            body.contains_key(cause) && (!before.contains_key(cause) || before.get(cause) != after.get(cause))
        };
        // The path gives the name, which a write may spell in another case.
        field == "name"
            || body.keys().any(is_same)
            || ALSO_SETS.iter().any(|(cause, other)| *other == field && is_cause(cause))
    };

    let mut reset = Vec::new();
    for (shown, stored) in before {
        // A read does not show a password, but some say in `FIELD_set` whether there is one.
        let field = shown.strip_suffix("_set").unwrap_or(shown);
        let planned = after.get(shown).unwrap_or(&Value::Null);
        let is_changed = match stored {
            Value::Null => false,
            // A read may group fields that a write names one by one.
            Value::Object(members) => members
                .iter()
                .any(|(name, value)| planned.get(name) != Some(value) && !body.contains_key(name)),
            _ => planned != stored,
        };
        if is_changed && declared.described().any(|known| known.name == field) && !is_named(field) {
            reset.push(field);
        }
    }
    reset
}

fn without_prefix(field: &str) -> &str {
    PREFIXES.iter().find_map(|prefix| field.strip_prefix(prefix)).unwrap_or(field)
}
