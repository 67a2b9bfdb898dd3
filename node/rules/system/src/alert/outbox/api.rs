//! `sys/alerts/receivers`: where messages go.

use std::collections::BTreeMap;

use conclave_api::system::{ReceiverStatus, WebhookKey};
use conclave_kernel::context::new_uuid;
use conclave_kernel::credential::Maker;
use conclave_kernel::external_call::ExternalRequest;
use conclave_kernel::outbound::Outbound;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_proto::log::Txn;
use conclave_schema::Request;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::payload::Payload;
use serde::{Deserialize as _, Serialize};
use serde_json::json;

use super::project_hook::{HookName, require_receiver};
use super::{
    ALERTS_WEBHOOK, DeliveryRequest, Format, Message, Projects, Queue, REQUESTS_WEBHOOK, Receiver,
    Subscription, Topic, deployment, quoted,
};
use crate::alert::{Settings, WebhookRequest};

const RECEIVERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;

/// What a receiver gets.
#[derive(Request)]
pub struct ReceiverRequest {
    /// The topics to send: any of `alerts`, `requests`, `findings` and `changes`. Default: all but `changes`.
    topics: Option<Vec<String>>,
    /// The projects and environments whose `changes` are sent, each as `PROJECT` or `PROJECT/ENV`. Default: all.
    /// A receiver of only `changes` that is no chat, and names only environments, is a deploy hook.
    projects: Option<Vec<String>>,
}

pub fn list(ctx: &Context<'_>, projects: Projects) -> Result<Reply<KeysWithInfo<ReceiverStatus>>, Error> {
    let mut all = BTreeMap::new();
    for (name, receiver) in Settings::load(ctx.view, ctx.barrier)?.receivers() {
        all.insert(name.to_owned(), describe(ctx, projects, name, &receiver)?);
    }
    Ok(Reply::of(&KeysWithInfo::from_iter(all)))
}

pub fn read(ctx: &Context<'_>, projects: Projects, name: &str) -> Result<Reply<ReceiverStatus>, Error> {
    let receiver = Settings::load(ctx.view, ctx.barrier)?.receiver(name).ok_or(Error::NotFound)?;
    Ok(Reply::of(&describe(ctx, projects, name, &receiver)?))
}

/// Describes a receiver. Only the host of its URL is shown, because a chat's URL is all that a client needs
/// to post there.
pub fn describe(
    ctx: &Context<'_>,
    projects: Projects,
    name: &str,
    receiver: &Receiver,
) -> Result<ReceiverStatus, Error> {
    let (failing_since, failure) = Queue(name)
        .failure(ctx)?
        .map(|failure| (time_text(failure.since_ms), failure.rejection.reason))
        .unzip();
    let selections = receiver.subscription.iter().flat_map(|subscription| &subscription.selections);
    Ok(ReceiverStatus {
        host: receiver.webhook.host(),
        ca_cert: receiver.webhook.authorities.clone(),
        console_url: receiver.webhook.console_url.clone(),
        format: receiver.format.to_string(),
        topics: receiver.topics.iter().map(variant_name).collect(),
        projects: selections.map(|selection| (projects.show)(ctx, selection)).collect::<Result<_, _>>()?,
        deploy_hook: receiver.is_deploy_hook(),
        headers: receiver.headers.keys().cloned().collect(),
        git_ref: receiver.git_ref.clone(),
        waiting: Queue(name).count(ctx)?,
        failure,
        failing_since,
    })
}

/// Returns the API's name of a topic, which is also its stored name.
fn variant_name(variant: &impl Serialize) -> String {
    json!(variant).as_str().unwrap_or_default().to_owned()
}

/// Creates or changes a named receiver. Fields that the body omits keep their values.
pub fn write(
    ctx: &mut Context<'_>,
    projects: Projects,
    caller: &Maker,
    name: &str,
    payload: Payload<'_, (WebhookRequest, DeliveryRequest, ReceiverRequest)>,
) -> Result<Plan<WebhookKey>, Error> {
    if [ALERTS_WEBHOOK, REQUESTS_WEBHOOK].contains(&name) {
        return Err(Error::invalid(format!(
            "{name} is configured at sys/{}: choose another name",
            name.replace('-', "/")
        )));
    }
    check_name(name)?;

    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let before = settings.named_receivers.remove(name);
    if settings.named_receivers.len() >= RECEIVERS_MAX {
        return Err(Error::invalid(format!("a cluster has at most {RECEIVERS_MAX} receivers: remove one")));
    }

    let (webhook_fields, delivery_fields, receiver_fields) = payload.split();
    let fields = (webhook_fields, delivery_fields);
    let (mut receiver, reply) =
        Receiver::configured(ctx, caller, before.as_ref(), fields, &["topics", "projects"])?;

    let request = receiver_fields.parse()?;
    receiver.topics = match request.topics {
        Some(topics) => Vec::<Topic>::deserialize(json!(topics))
            .ok()
            .filter(|topics| !topics.is_empty())
            .ok_or_else(|| Error::invalid("topics must be some of alerts, requests, findings and changes"))?,
        None => match &before {
            Some(before) => before.topics.clone(),
            None => vec![Topic::Alerts, Topic::Requests, Topic::Findings],
        },
    };
    if receiver.topics.contains(&Topic::Changes) {
        let before = before.and_then(|before| before.subscription);
        receiver.subscription = Some(Subscription::configured(ctx, projects, before, request.projects)?);
    } else if request.projects.is_some_and(|projects| !projects.is_empty()) {
        return Err(Error::invalid("projects applies only to the topic changes: add it to topics"));
    }

    let mut txn = Txn::default();
    if let Some(subscription) = &receiver.subscription {
        (projects.note_values)(ctx, &mut txn, name, subscription)?;
    }
    if receiver.is_deploy_hook() {
        deployment::end_pause(ctx, &mut txn, name)?;
    } else if receiver.format == Format::Github {
        return Err(Error::invalid(
            "GitHub takes only deploy hooks: add topics=changes and projects=PROJECT/ENV",
        ));
    }

    settings.named_receivers.insert(name.to_owned(), receiver);
    txn.append(settings.plan_save(ctx)?);
    Ok(Plan { txn, reply })
}

/// Refuses a text that cannot be the name of a receiver or a hook.
pub fn check_name(name: &str) -> Result<(), Error> {
    if fields::is_name(name) && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a receiver's name has up to {NAME_BYTES_MAX} letters, digits and _, with - or . between them"
    )))
}

pub fn delete(ctx: &mut Context<'_>, name: &str) -> Result<Plan, Error> {
    Ok(Plan { txn: plan_removal(ctx, [name])?, reply: Reply::no_content() })
}

/// Removes receivers and the hooks of projects, with the messages that wait for them.
pub(super) fn plan_removal<'n>(
    ctx: &mut Context<'_>,
    names: impl IntoIterator<Item = &'n str>,
) -> Result<Txn, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let mut txn = Txn::default();
    for name in names {
        if let Some(hook) = HookName::parse(name) {
            hook.plan_removal(ctx, &mut txn)?;
            continue;
        }
        match name {
            ALERTS_WEBHOOK => settings.webhook = None,
            REQUESTS_WEBHOOK => settings.request_webhook = None,
            _ => drop(settings.named_receivers.remove(name)),
        }
        Queue(name).clear(ctx, &mut txn)?;
    }
    txn.append(settings.plan_save(ctx)?);
    Ok(txn)
}

/// A test message, ready to be sent.
pub struct Test {
    pub request: ExternalRequest,
    pub is_deploy_hook: bool,
    /// The limits of a project's hook.
    pub outbound: Option<Outbound>,
}

/// Prepares a test message for a receiver, or for the project's hook with the ID `name`.
pub fn test(ctx: &mut Context<'_>, name: &str) -> Result<Test, Error> {
    let receiver = require_receiver(ctx, &mut Txn::default(), name)?.ok_or_else(|| {
        Error::unknown_item("there is no such receiver: 'conclave receiver list' shows them")
    })?;
    let name = HookName::parse(name).map_or(name, |hook| hook.name);
    let id = format!("test-{}", new_uuid(ctx));
    let text = format!("Conclave can reach the receiver {}. This is a test.", quoted(name));
    let message = Message::new(id, "conclave/test", ctx.now_ms, &text, &json!({ "receiver": name }));
    Ok(Test {
        request: message.request(ctx, &receiver)?,
        is_deploy_hook: receiver.is_deploy_hook(),
        outbound: receiver.project_id.map(|_| Outbound::load(ctx)).transpose()?,
    })
}
