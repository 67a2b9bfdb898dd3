//! Users that are made in another system for one caller and a short time: what the engines share that make them.
//!
//! The engine records the user as a lease (`conclave_kernel::lease::secret`) and has them made by [`NewUser::made_by`]. [`hand_out`] answers with
//! the result. What they log in with is stored nowhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_kernel::external_change::{ChangeResult, ExternalChange, ExternalSystem};
use conclave_kernel::lease::secret;
use conclave_kernel::{Context, Error, Plan, PlanOutcome, Reply, Request, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

/// A user who is being made: what the decision about the result needs to know.
#[derive(Serialize, Deserialize)]
pub struct NewUser {
    /// The id of the lease.
    pub lease: String,
    pub username: String,
    /// What the caller is given beside the name: a password, or a key.
    pub given: BTreeMap<String, Zeroizing<String>>,
}

impl NewUser {
    pub fn with_password(lease: String, username: String, password: Zeroizing<String>) -> Self {
        Self { lease, username, given: BTreeMap::from([("password".to_owned(), password)]) }
    }

    pub fn made_by(self, system: Arc<ExternalSystem>, statements: Vec<Zeroizing<String>>) -> ExternalChange {
        let memo = serde_json::to_vec(&self).expect("texts always become JSON");
        ExternalChange {
            statements,
            memo: Zeroizing::new(memo),
            secrets: self.given.into_values().collect(),
            ..ExternalChange::login(system)
        }
    }
}

/// Answers with the user, if they were made; else has whatever was made revoked. `system`: what error messages call it.
pub fn hand_out(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    changed: &ChangeResult,
    system: &str,
) -> Result<PlanOutcome, Error> {
    let new: NewUser = serde_json::from_slice(&changed.memo).map_err(|_| stored::unknown())?;
    let mut txn = Txn::default();
    if let Err(message) = &changed.result {
        // A revocation now could overtake a creation that goes on: the intent falls due when that is over.
        if !changed.is_unanswered {
            secret::abandon(ctx, &mut txn, &new.lease)?;
        }
        let message = format!("the {system} did not create the user: {message}");
        return Ok(PlanOutcome::Denied(txn, Error::Upstream(message)));
    }
    let lease = match secret::activate(ctx, &mut txn, &request.requester, &new.lease) {
        Ok(lease) => lease,
        Err(Error::Denied) => {
            let mut txn = Txn::default();
            secret::abandon(ctx, &mut txn, &new.lease)?;
            return Ok(PlanOutcome::Denied(txn, Error::Denied));
        }
        Err(error) => return Err(error),
    };
    let mut data = Map::from_iter([("username".to_owned(), json!(new.username))]);
    data.extend(new.given.into_iter().map(|(field, text)| (field, json!(text.as_str()))));
    let data = Value::Object(data);
    Ok(Plan { txn, reply: Reply { lease, ..Reply::json(&data) } }.into())
}
