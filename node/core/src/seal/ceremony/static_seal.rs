//! Adds a static key to the seal, or removes it, while the cluster serves requests: `sys/static-seal`.
//!
//! The key is that of the node at which it begins, by that node's settings; it never travels. What
//! is kept is the seal as it will be: the root key wrapped by that key, which is no secret. Only
//! the last of enough key shares puts it in force. So operators who add a key of their own had the
//! shares already, and operators who take the static key away have shown that the shares still open
//! the cluster.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error, Operation, Plan, Reply, Stored, fields};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::super::config::SealConfig;
use super::super::init::{remove_static_key, replace_static_key};
use super::quorum::SubmittedShares;
use super::{
    CEREMONY_MS, Ceremony, Running, Seal, Step, begun_by, cancel, key_in, load, new_nonce, nonce_in,
    plan_end, plan_keep, rekey,
};

const REPEATED: &str = "given key has already been provided for this change of the seal";

/// A change in progress.
#[derive(Clone, Serialize, Deserialize)]
struct Change {
    nonce: String,
    action: Action,
    /// The hash of the token that began it.
    begun_by: Option<String>,
    shown: SubmittedShares,
    /// The future seal configuration, in its stored form. Holds no secret.
    config: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Add,
    Remove,
}

impl Running for Change {
    const KIND: Kind = Kind::StaticSealChange;

    fn shown(&self) -> &SubmittedShares {
        &self.shown
    }

    fn begun_by(&self) -> Option<&str> {
        self.begun_by.as_deref()
    }
}

pub(super) fn handle(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let current = load::<Change>(ctx, seal)?;
    match (ceremony.step, ceremony.operation) {
        (Step::StaticSealInit, Operation::Read) => {
            Ok(status(current.as_ref().map(|found| &found.value), &seal.config).into())
        }
        (Step::StaticSealInit, Operation::Write) => begin(ctx, ceremony, seal, current.is_some(), body),
        (Step::StaticSealInit, Operation::Delete) => cancel(ctx, ceremony, seal, current.as_ref()),
        (Step::StaticSealUpdate, Operation::Write) => update(ctx, seal, current, body),
        _ => Err(Error::Unsupported),
    }
}

fn begin(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    is_running: bool,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let (action, config) = match fields::text(body, "action")?.as_deref() {
        Some("add") => {
            let key = ceremony.static_key.ok_or_else(|| {
                Error::invalid(
                    "this node has no static key: configure the same --seal-key-file for every node, \
                     restart them one by one, and try again",
                )
            })?;
            if seal.config.unseal_with(key).is_ok() {
                return Err(Error::invalid("this cluster already unseals with this node's static key"));
            }
            (Action::Add, replace_static_key(&seal.config, ceremony.root_key, key, ctx.rng)?)
        }
        Some("remove") => (Action::Remove, remove_static_key(&seal.config)?),
        _ => return Err(Error::invalid("'action' must be \"add\" or \"remove\"")),
    };
    if is_running {
        return Err(Error::invalid("a change of the static key is already in progress: finish or cancel it"));
    }
    let change = Change {
        nonce: new_nonce(ctx.rng),
        action,
        begun_by: begun_by(&ceremony.caller),
        shown: SubmittedShares::none_of(&seal.config)?,
        config: String::from_utf8(config.to_bytes()).expect("JSON is text"),
    };
    let txn = plan_keep(ctx, seal, &change, ctx.now_ms + CEREMONY_MS)?;
    Ok(Plan { txn, reply: status(Some(&change), &seal.config) })
}

fn update(
    ctx: &mut Context<'_>,
    seal: &Seal,
    current: Option<Stored<Change>>,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let share =
        key_in(body)?.ok_or_else(|| Error::invalid("'key' must be specified in request body as JSON"))?;
    let current = current.ok_or_else(|| Error::invalid("no change of the static key is in progress"))?;
    let mut change = current.value;
    if nonce_in(body)?.unwrap_or_default() != change.nonce {
        return Err(Error::Invalid(format!(
            "incorrect nonce supplied; nonce for this change of the seal is \"{}\"",
            change.nonce
        )));
    }
    if !change.shown.take(&seal.config, &share, REPEATED)? {
        let txn = plan_keep(ctx, seal, &change, current.expires_at_ms)?;
        return Ok(Plan { txn, reply: status(Some(&change), &seal.config) });
    }
    let mut txn = plan_end::<Change>(ctx, seal)?;
    // New shares that wait for verification have a seal configuration of their own, without this change.
    rekey::require_none(ctx, seal, &mut txn)?;
    let config = SealConfig::from_bytes(change.config.as_bytes())?;
    txn.put(plain_key(Kind::SealConfig), config.to_bytes());
    let mut told = opened_by(&config);
    told["nonce"] = change.nonce.into();
    told["complete"] = true.into();
    Ok(Plan { txn, reply: Reply::json(&told) })
}

fn status(change: Option<&Change>, config: &SealConfig) -> Reply {
    let mut told = opened_by(config);
    told["nonce"] = change.map_or("", |change| &change.nonce).into();
    told["started"] = change.is_some().into();
    told["action"] = change.map_or(json!(""), |change| json!(change.action));
    told["progress"] = change.map_or(0, |change| change.shown.count()).into();
    told["required"] = config.threshold().into();
    Reply::json(&told)
}

/// The answer with the unseal methods of a cluster.
fn opened_by(config: &SealConfig) -> Value {
    json!({
        "static_key": config.static_key_id().is_some(),
        "key_shares": config.shares(),
        "key_threshold": config.threshold(),
    })
}
