//! `sys/audit`: listing, enabling and disabling audit devices, the hashes of texts in their logs, and the
//! heads of all logs.
//!
//! Devices come from each node's configuration, and from the replicated state if they were enabled through
//! the API.

use std::sync::Arc;

use conclave_core::audit::{self, Enabled};
use conclave_kernel::{Context, Reply};
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use serde_json::{Map, Value, json};

use crate::audit::settings::options::remove_idle;
use crate::audit::{AuditLog, probe};
use crate::cluster::Cluster;
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::service::write::too_many_conflicts;
use crate::service::{Service, plan};

/// Maximum number of plans for one change, when concurrent changes conflict with it.
const PLANS_MAX: usize = 8;

/// The devices of this node, in Vault's shape.
pub fn list(service: &Service, cluster: &Cluster) -> Result<Answer, Failure> {
    let audit_log = service.node().audit();
    let mut shown = Map::new();
    let mut show = |name: &str, type_name: &str, description: &str, options: Value| {
        let path = format!("{name}/");
        let device = json!({
            "type": type_name, "path": path, "description": description, "local": false, "options": options,
        });
        shown.insert(path, device);
    };
    for enabled in plan::audit_devices(cluster, None)?.unwrap_or_default().devices {
        show(&enabled.name, &enabled.r#type, &enabled.description, json!(AuditLog::shown_options(&enabled)));
    }
    for (name, type_name, required) in audit_log.devices().iter().flat_map(|devices| devices.iter()) {
        if audit_log.is_configured(name) {
            show(name, type_name, "", json!({ "required": required.to_string() }));
        }
    }
    Ok(Answer::data(&Value::Object(shown), Shape::Doubled))
}

/// Enables a device on all nodes. This node opens it first, so that a device that cannot be opened is
/// refused.
pub async fn enable(service: &Arc<Service>, cluster: &Cluster, call: &Call) -> Result<Answer, Failure> {
    let name = name_in(call);
    let audit_log = service.node().audit();
    let mut enabled = Enabled::from_request(name, call.json()?, &mut rand::rng())?;
    let warnings = remove_idle(&mut enabled, false);
    if audit_log.is_configured(name) {
        return Err(audit::in_use(name).into());
    }
    let table = plan::audit_devices(cluster, None)?.unwrap_or_default();
    if table.devices.iter().any(|other| other.name == name) {
        return Err(audit::in_use(name).into());
    }
    // A node that does not know an option cannot open the device, and would refuse all requests.
    if let Some(since) = audit_log.since_format(&enabled) {
        cluster.require_format(since).await?;
    }
    audit_log.prepare(enabled.clone(), table, probe(&call.request_id)).await.map_err(Failure::invalid)?;
    let changed = change(cluster, |ctx| audit::plan_enable(ctx, &enabled).map(Some)).await;
    // If the device was not enabled after all, this closes it.
    adopt(service, cluster).await?;
    changed.map(|_| match warnings.is_empty() {
        true => Answer::no_content(),
        false => Answer::of(Reply { warnings, ..Reply::empty(200) }, Shape::Envelope, None),
    })
}

/// Disables a device on all nodes; its files stay. As in Vault, disabling an unknown device succeeds.
pub async fn disable(service: &Arc<Service>, cluster: &Cluster, call: &Call) -> Result<Answer, Failure> {
    let name = name_in(call);
    if service.node().audit().is_configured(name) {
        return Err(Failure::invalid("cannot disable configuration-managed audit device"));
    }
    let has_changed = change(cluster, |ctx| audit::plan_disable(ctx, name)).await?;
    adopt(service, cluster).await?;
    Ok(if has_changed { Answer::no_content() } else { Answer::unchanged(call) })
}

/// Returns whether there was anything to commit.
async fn change(
    cluster: &Cluster,
    plan: impl Fn(&mut Context<'_>) -> Result<Option<Txn>, conclave_kernel::Error>,
) -> Result<bool, Failure> {
    for _ in 0..PLANS_MAX {
        let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
        let Some(txn) = cluster.plan(&unsealed, &plan)? else { return Ok(false) };
        if let Outcome::Applied { .. } = cluster.propose_with_retries(txn).await? {
            return Ok(true);
        }
    }
    Err(too_many_conflicts())
}

async fn adopt(service: &Service, cluster: &Cluster) -> Result<(), Failure> {
    if let Some(table) = plan::audit_devices(cluster, None)? {
        service.node().audit().adopt(table).await;
    }
    Ok(())
}

fn name_in(call: &Call) -> &str {
    call.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// The hash that stands for a text in the audit log of one device, to look for it there.
pub fn hash(service: &Service, cluster: &Cluster, call: &Call) -> Result<Answer, Failure> {
    let name = name_in(call);
    let input = match call.json()?.get("input") {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) => number.to_string(),
        _ => String::new(),
    };
    if input.is_empty() {
        return Err(Failure::invalid("the \"input\" parameter is empty"));
    }
    let devices = service.node().audit().devices();
    if !devices.is_some_and(|devices| devices.iter().any(|(device, ..)| device == name)) {
        return Err(Failure::invalid(format!("unknown audit backend \"{name}/\"")));
    }
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let hash = audit::Salt::of_device(&unsealed.barrier, name).hash(&input);
    Ok(Answer::data(&json!({ "hash": hash }), Shape::Doubled))
}

/// The heads of all nodes' audit logs in the replicated state: the input of `conclave audit verify
/// --anchors`.
pub fn anchors(cluster: &Cluster) -> Result<Answer, Failure> {
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let (anchors, _) = cluster.plan(&unsealed, |ctx| audit::anchors(ctx))?;
    Ok(Answer::data(&json!({ "anchors": anchors }), Shape::Doubled))
}
