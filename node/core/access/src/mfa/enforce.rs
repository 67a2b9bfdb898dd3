//! Completes a login that a method has accepted: issues its token, or asks for a second factor.

use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Request};
use conclave_proto::log::Txn;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::basis::Basis;
use super::table::{Enforcement, Table};
use super::{check, method, pending_login};
use crate::identity::new_id;
use crate::login::{self, AcceptedLogin};

const NOT_NEEDED: &str = "Found MFA header but failed to find MFA Enforcement Config";
const TO_VALIDATE: &str = "A login request was issued that is subject to MFA validation. Please make sure \
                           to validate the login by sending another request to mfa/validate endpoint.";

/// Issues the token of an accepted login if no second factor is required, or if the login has the
/// right codes. A login without codes becomes pending, and the response says which methods can
/// complete it.
///
/// # Errors
/// As issuing a token.
pub fn complete_login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    login: AcceptedLogin,
) -> Result<PlanOutcome, Error> {
    let AcceptedLogin { txn, reply, token: mut terms } = login;
    let mut plan = Plan { txn, reply };
    let spent = std::mem::take(&mut terms.spent);
    let table = Table::load(ctx)?;
    let basis = Basis::of(&plan.txn, terms.own_from);
    table.require(&mut plan.txn);
    if !table.enforcements.is_empty() {
        // The transaction conflicts if the entity's groups have changed meanwhile: another
        // enforcement may apply to it now.
        plan.txn.preconditions.extend(terms.who.preconditions.iter().cloned());
    }
    let demanded = table.matching(mount, &terms.who);
    if demanded.is_empty() {
        if !request.codes.is_empty() {
            plan.reply.warnings.push(NOT_NEEDED.to_owned());
        }
        plan.txn.append(spent);
        return login::issue(ctx, plan, *terms).map(PlanOutcome::Ready);
    }
    if request.codes.is_empty() {
        let id = new_id(ctx);
        let auth = pending_auth(&id, &table, &demanded);
        pending_login::put(ctx, &mut plan.txn, &id, *terms, basis)?;
        plan.txn.append(spent);
        plan.reply.auth = Some(auth);
        plan.reply.warnings.push(TO_VALIDATE.to_owned());
        return Ok(PlanOutcome::Ready(plan));
    }
    let mut checked = Txn::default();
    match check::codes(ctx, &mut checked, &table, &demanded, &terms.who.entity.id, request.codes)? {
        Ok(()) => {
            plan.txn.append(checked);
            plan.txn.append(spent);
            login::issue(ctx, plan, *terms).map(PlanOutcome::Ready)
        }
        // A refused login stores only the count of wrong codes, and the marks of single-use proofs.
        Err(_) => {
            checked.append(spent);
            Ok(PlanOutcome::Denied(checked, Error::Denied))
        }
    }
}

/// The `auth` of a pending login: without a token, and with an `mfa_requirement`.
fn pending_auth(id: &str, table: &Table, demanded: &[&Enforcement]) -> Zeroizing<Vec<u8>> {
    let method = |id: &String| {
        let name = table.methods.get(id).map_or("", |method| method.name.as_str());
        json!({ "type": method::TYPE, "id": id, "uses_passcode": true, "name": name })
    };
    let any = |enforcement: &&Enforcement| {
        let methods: Vec<Value> = enforcement.method_ids.iter().map(method).collect();
        (enforcement.name.clone(), json!({ "any": methods }))
    };
    let constraints: serde_json::Map<String, Value> = demanded.iter().map(any).collect();
    let auth = json!({
        "client_token": "",
        "accessor": "",
        "policies": null,
        "metadata": null,
        "lease_duration": 0,
        "renewable": false,
        "entity_id": "",
        "token_type": "default",
        "orphan": false,
        "mfa_requirement": { "mfa_request_id": id, "mfa_constraints": constraints },
        "num_uses": 0,
    });
    Zeroizing::new(serde_json::to_vec(&auth).expect("text and numbers always become JSON"))
}
