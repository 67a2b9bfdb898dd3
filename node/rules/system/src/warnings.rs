//! Finds the policies that a request names and that do not exist, or with which no login works.

use conclave_access::policy::{name, store};
use conclave_kernel::backend::schema::Fields;
use conclave_kernel::known_fields::nearest;
use conclave_kernel::{Context, Error, Harm, HarmKind, Reply};
use conclave_schema::lenient;
use serde_json::{Map, Value};

/// The fields that name policies.
const POLICY_FIELDS: [&str; 4] = ["policies", "token_policies", "allowed_policies", "disallowed_policies"];
/// Maximum number of policies of one field that are looked up.
const POLICIES_MAX: usize = 256;
/// Maximum number of missing policies of one request for which a similar name is searched.
const COMPARED_MAX: usize = 16;

/// A policy that a request names and that does not exist.
pub struct MissingPolicy {
    pub name: String,
    /// The policy that was probably meant, if the caller may know its name.
    pub meant: Option<String>,
}

/// Returns the policies that `body` names and that do not exist.
///
/// `may_list` says that the caller may know the names of all policies, and so is told which policy was probably
/// meant.
pub fn missing_policies(
    ctx: &Context<'_>,
    body: &Map<String, Value>,
    known: Fields,
    may_list: bool,
) -> Result<Vec<MissingPolicy>, Error> {
    let mut missing = Vec::new();
    for policy in named_policies(body, known) {
        if !missing.contains(&policy) && store::text(ctx.view, ctx.barrier, ctx.now_ms, &policy)?.is_none() {
            missing.push(policy);
        }
    }

    let names = if may_list && !missing.is_empty() {
        store::names(ctx.view, ctx.barrier, ctx.now_ms)?
    } else {
        Vec::new()
    };
    // The root policy is never suggested for a typing mistake, because no role can give it.
    let names: Vec<&str> = names.iter().map(String::as_str).filter(|known| *known != name::ROOT).collect();

    let with_hint = |(number, name): (usize, String)| {
        let meant = if number < COMPARED_MAX { nearest(&name, &names) } else { None };
        MissingPolicy { name, meant: meant.map(str::to_owned) }
    };
    Ok(missing.into_iter().enumerate().map(with_hint).collect())
}

/// Returns the policies that a request's body or a stored object names, as they are stored.
pub fn named_policies(fields: &Map<String, Value>, known: Fields) -> Vec<String> {
    let mut policies = Vec::new();
    for field in POLICY_FIELDS.into_iter().filter(|field| fields.contains_key(*field) && known.has(field)) {
        let named = lenient::filled_texts(fields, field).ok().flatten().unwrap_or_default();
        policies.extend(named.iter().take(POLICIES_MAX).filter_map(|one| name::normalised(one.trim()).ok()));
    }
    policies
}

/// Whether the policies that `fields` name include `root`.
pub fn names_root(fields: &Map<String, Value>, known: Fields) -> bool {
    named_policies(fields, known).iter().any(|policy| policy == name::ROOT)
}

/// Returns the harm of giving the policy `root` to a user or role whose stored fields are `before`. Vault takes such a
/// write too, so a new user or role, which has no login to lose, is judged only if `is_strict`.
pub fn harm_of_root_policy(before: &Map<String, Value>, known: Fields, is_strict: bool) -> Option<Harm> {
    if names_root(before, known) || (before.is_empty() && !is_strict) {
        return None;
    }
    let text = "With the policy \"root\", every login fails, because logins cannot create root tokens. For all rights, \
                give the policy \"administrator\", which the first invitation of an administrator creates";
    Some(Harm::new(HarmKind::BrokenCredentials, text))
}

/// Warns of the [`missing_policies`], for a client that may write them later.
pub fn of_policies(
    ctx: &Context<'_>,
    reply: &mut Reply,
    body: &Map<String, Value>,
    known: Fields,
    may_list: bool,
) -> Result<(), Error> {
    for MissingPolicy { name, meant } in missing_policies(ctx, body, known, may_list)? {
        let hint = meant.map(|meant| format!(": did you mean {meant:?}?")).unwrap_or_default();
        // Some handlers give Vault's warning themselves.
        let warning = format!("Policy {name:?} does not exist");
        if !reply.warnings.contains(&warning) {
            reply.warnings.push(warning + &hint);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use conclave_kernel::backend::endpoint;
    use conclave_kernel::known_fields::{self, unknown_warning};
    use serde_json::json;

    use super::*;
    use crate::testing::engines::Harness;

    fn role() -> Fields {
        let approle = conclave_logins::METHODS.iter().next().unwrap();
        endpoint::find(approle.endpoints(), "role/web").unwrap().body.fields()
    }

    fn answered(body: &Value) -> (u16, Vec<String>) {
        let mut reply = Reply::no_content();
        known_fields::warn_of_unknown(&mut reply, body.as_object().unwrap(), role());
        (reply.status, reply.warnings)
    }

    #[test]
    fn unknown_parameters_are_named_once_and_in_order() {
        let names = ["zeta", "data", "bogus", "list", "zeta"];
        assert_eq!(
            unknown_warning(names.into_iter(), &["data"]),
            ["Endpoint ignored these unrecognized parameters: [bogus zeta]"]
        );
        assert!(unknown_warning(["data", "scan"].into_iter(), &["data"]).is_empty());
    }

    #[test]
    fn a_misspelled_field_is_found_with_the_name_that_was_meant() {
        let known = Vec::from_iter(role().names());
        for (typed, meant) in [
            ("token_tll", "token_ttl"),
            ("polices", "policies"),
            ("secret_id_bound_cidr", "secret_id_bound_cidrs"),
            ("Token-Max-TTL", "token_max_ttl"),
            ("tokenPolicies", "token_policies"),
            ("peirod ", "period"),
        ] {
            assert_eq!(known_fields::misspellings(&[typed, "colour"], &known), [(typed, meant)]);
        }
    }

    #[test]
    fn other_fields_leave_the_status_as_it_is() {
        assert_eq!(
            answered(&json!({"token_ttl": 1, "role_name": "web", "alias_metadata": {}})),
            (204, vec![])
        );
        let (status, warnings) = answered(&json!({"colour": "blue"}));
        assert_eq!((status, warnings.len()), (204, 1));
    }

    #[test]
    fn policies_that_do_not_exist_are_named_once() {
        let warnings = |body: Value, may_list| {
            let (mut harness, mut reply) = (Harness::new(crate::tests::ENGINES), Reply::no_content());
            of_policies(&harness.context(), &mut reply, body.as_object().unwrap(), role(), may_list).unwrap();
            reply.warnings
        };
        let body =
            json!({"token_policies": "default, Paymnet", "policies": ["paymnet"], "allowed_policies": "x"});
        assert_eq!(warnings(body, true), ["Policy \"paymnet\" does not exist"]);
        let [to_admin, to_others] =
            [true, false].map(|may_list| warnings(json!({"policies": "defualt"}), may_list));
        assert_eq!(to_admin, ["Policy \"defualt\" does not exist: did you mean \"default\"?"]);
        assert_eq!(to_others, ["Policy \"defualt\" does not exist"]);
    }
}
