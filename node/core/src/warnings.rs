//! Warnings about a request that succeeds, and may not do what its sender meant: it has fields that nothing reads, or names
//! policies that do not exist.

use serde_json::{Map, Value};
use conclave_kernel::error::Error;
use conclave_kernel::fields;
use conclave_kernel::context::Context;
use conclave_kernel::plan::Reply;
use conclave_access::policy::{name, store};

use crate::known_fields::KnownFields;

/// How Vault's warning about unknown fields begins.
const IGNORED: &str = "Endpoint ignored these unrecognized parameters";
/// Parameters that every endpoint knows, because they choose the operation.
const KNOWN_EVERYWHERE: [&str; 3] = ["help", "list", "scan"];
/// Unknown names of one request that are compared with the known ones.
const COMPARED_MAX: usize = 16;
/// In a name of this many bytes or fewer, two wrong letters make another word.
const SHORT_NAME_BYTES: usize = 5;
/// The fields that name policies.
const POLICY_FIELDS: [&str; 4] = ["policies", "token_policies", "allowed_policies", "disallowed_policies"];
/// Policies of one field that are looked up.
const POLICIES_MAX: usize = 256;

/// Vault's warning about the names that are not known, sorted, and after it one for each that is a misspelling.
pub(crate) fn unknown_warning<'a>(names: impl Iterator<Item = &'a str>, known: &[&str]) -> Vec<String> {
    let mut unknown: Vec<&str> =
        names.filter(|name| !known.contains(name) && !KNOWN_EVERYWHERE.contains(name)).collect();
    if unknown.is_empty() {
        return Vec::new();
    }
    unknown.sort_unstable();
    unknown.dedup();
    let meant = unknown.iter().take(COMPARED_MAX).filter_map(|name| {
        nearest(name, known).map(|meant| format!("{name:?} was ignored: did you mean {meant:?}?"))
    });
    std::iter::once(format!("{IGNORED}: [{}]", unknown.join(" "))).chain(meant).collect()
}

/// The known name that `name` is a misspelling of.
fn nearest<'k>(name: &str, known: &[&'k str]) -> Option<&'k str> {
    let name = name.trim();
    let edits_max = if name.len() <= SHORT_NAME_BYTES { 1 } else { 2 };
    let of_its_length = known.iter().filter(|known| known.len().abs_diff(name.len()) <= edits_max);
    let edits = |known: &str| strsim::osa_distance(&name.to_ascii_lowercase().replace('-', "_"), known);
    let found = of_its_length.map(|known| (edits(known), *known)).min();
    found.filter(|(edits, _)| *edits <= edits_max).map(|(_, known)| known)
}

/// Warns of the fields of `body` that are not known, unless the handler has. An answer without content stays so, as Vault's does,
/// unless a field is a misspelling of a known one: programs expect its status, and some send fields that no server knows.
pub fn of_fields(reply: &mut Reply, body: &Map<String, Value>, known: KnownFields) {
    if body.keys().all(|name| known.has(name)) || reply.warnings.iter().any(|text| text.starts_with(IGNORED))
    {
        return;
    }
    let warnings = unknown_warning(body.keys().map(String::as_str), &known.names().collect::<Vec<_>>());
    let has_misspelling = warnings.len() > 1;
    reply.warnings.extend(warnings);
    if has_misspelling {
        show(reply);
    }
}

/// Warns of the policies that `body` names and that do not exist. They may be written later, so that is no error.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`].
pub fn of_policies(
    ctx: &Context<'_>,
    reply: &mut Reply,
    body: &Map<String, Value>,
    known: KnownFields,
) -> Result<(), Error> {
    for field in POLICY_FIELDS.into_iter().filter(|field| body.contains_key(*field) && known.has(field)) {
        let named = fields::texts(body, field).ok().flatten().unwrap_or_default();
        for policy in
            named.iter().take(POLICIES_MAX).filter_map(|policy| name::normalised(policy.trim()).ok())
        {
            let warning = format!("Policy {policy:?} does not exist");
            let is_missing = store::text(ctx.view, ctx.barrier, ctx.now_ms, &policy)?.is_none();
            if is_missing && !reply.warnings.contains(&warning) {
                reply.warnings.push(warning);
            }
        }
    }
    Ok(())
}

/// Gives an answer without content a body, if it has warnings.
pub fn show(reply: &mut Reply) {
    if reply.status == 204 && !reply.warnings.is_empty() {
        reply.status = 200;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::engines::Harness;

    fn role() -> KnownFields {
        KnownFields::below_mount("approle", "role/web").unwrap()
    }

    fn answered(body: &Value) -> (u16, Vec<String>) {
        let mut reply = Reply::no_content();
        of_fields(&mut reply, body.as_object().unwrap(), role());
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
    fn a_misspelled_field_is_answered_with_the_name_that_was_meant() {
        for (typed, meant) in [
            ("token_tll", "token_ttl"),
            ("polices", "policies"),
            ("secret_id_bound_cidr", "secret_id_bound_cidrs"),
            ("Token-Max-TTL", "token_max_ttl"),
            ("tokenPolicies", "token_policies"),
            ("peirod ", "period"),
        ] {
            let (status, warnings) = answered(&json!({ typed: "canary", "token_type": "batch" }));
            assert_eq!(status, 200, "{typed}");
            assert_eq!(warnings[1], format!("{typed:?} was ignored: did you mean {meant:?}?"));
            assert!(!warnings.concat().contains("canary"));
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
        let body =
            json!({"token_policies": "default, Paymnet", "policies": ["paymnet"], "allowed_policies": "x"});
        let mut reply = Reply::no_content();
        of_policies(&Harness::new().context(), &mut reply, body.as_object().unwrap(), role()).unwrap();
        assert_eq!(reply.warnings, ["Policy \"paymnet\" does not exist"]);
    }
}
