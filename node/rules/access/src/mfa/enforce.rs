//! Completes a login that a method has accepted: issues its token, or asks for a second factor.

use conclave_api::token::{Auth, MfaChoice, MfaConstraint, MfaRequirement};
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Request};
use conclave_proto::log::Txn;
use conclave_schema::Encode as _;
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
/// The errors of issuing a token.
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
    let basis = Basis::from_txn(&plan.txn, terms.own_from);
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
        return login::issue(ctx, plan, *terms);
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
            login::issue(ctx, plan, *terms)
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
    let choice = |id: &String| MfaChoice {
        kind: method::TYPE.to_owned(),
        id: id.clone(),
        name: table.methods.get(id).map(|method| method.name.clone()).unwrap_or_default(),
        uses_passcode: true,
    };
    let constraint = |enforcement: &&Enforcement| {
        let any = enforcement.method_ids.iter().map(choice).collect();
        (enforcement.name.clone(), MfaConstraint { any })
    };
    let requirement = MfaRequirement {
        mfa_request_id: id.to_owned(),
        mfa_constraints: demanded.iter().map(constraint).collect(),
    };
    let auth =
        Auth { token_type: "default".to_owned(), mfa_requirement: Some(requirement), ..Auth::default() };
    Zeroizing::new(auth.view().to_bytes())
}
