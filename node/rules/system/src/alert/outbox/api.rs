//! `sys/alerts/receivers`: where messages go.

use std::collections::BTreeMap;

use conclave_api::system::{ReceiverStatus, WebhookKey};
use conclave_kernel::context::new_uuid;
use conclave_kernel::credential::Maker;
use conclave_kernel::external_call::ExternalRequest;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_proto::log::Txn;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::payload::Payload;
use conclave_schema::{OneOf, Request};
use serde::{Deserialize as _, Serialize};
use serde_json::json;

use super::format::is_retired_connector;
use super::{
    ALERTS_WEBHOOK, Format, Message, ProjectNames, Queue, REQUESTS_WEBHOOK, Receiver, Subscription, Topic,
    quoted,
};
use crate::alert::{Settings, Webhook, WebhookRequest};

const RECEIVERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;

/// The settings of a receiver, apart from those of its webhook.
#[derive(Request)]
pub struct ReceiverRequest {
    /// The format of messages. Default: that of the chat service at the URL's host, or else `json`.
    format: Option<OneOf<Format>>,
    /// The topics to send: any of `alerts`, `requests`, `findings` and `changes`. Default: all but `changes`.
    topics: Option<Vec<String>>,
    /// The projects and environments whose `changes` are sent, each as `PROJECT` or `PROJECT/ENV`. Default: all.
    projects: Option<Vec<String>>,
}

pub fn list(ctx: &Context<'_>, names: ProjectNames) -> Result<Reply<KeysWithInfo<ReceiverStatus>>, Error> {
    let mut all = BTreeMap::new();
    for (name, receiver) in Settings::load(ctx.view, ctx.barrier)?.receivers() {
        all.insert(name.to_owned(), describe(ctx, names, name, &receiver)?);
    }
    Ok(Reply::of(&KeysWithInfo::from_iter(all)))
}

pub fn read(ctx: &Context<'_>, names: ProjectNames, name: &str) -> Result<Reply<ReceiverStatus>, Error> {
    let receiver = Settings::load(ctx.view, ctx.barrier)?.receiver(name).ok_or(Error::NotFound)?;
    Ok(Reply::of(&describe(ctx, names, name, &receiver)?))
}

/// Describes a receiver. Only the host of its URL is shown, because a chat's URL is all that a client needs
/// to post there.
fn describe(
    ctx: &Context<'_>,
    names: ProjectNames,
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
        projects: selections.map(|selection| (names.show)(ctx, selection)).collect::<Result<_, _>>()?,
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
    names: ProjectNames,
    caller: &Maker,
    name: &str,
    payload: Payload<'_, (WebhookRequest, ReceiverRequest)>,
) -> Result<Plan<WebhookKey>, Error> {
    if [ALERTS_WEBHOOK, REQUESTS_WEBHOOK].contains(&name) {
        return Err(Error::invalid(format!(
            "{name} is configured at sys/{}: choose another name",
            name.replace('-', "/")
        )));
    }
    if !fields::is_name(name) || name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!(
            "a receiver's name has up to {NAME_BYTES_MAX} letters, digits and _, with - or . between them"
        )));
    }

    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let before = settings.named_receivers.remove(name);
    if settings.named_receivers.len() >= RECEIVERS_MAX {
        return Err(Error::invalid(format!("a cluster has at most {RECEIVERS_MAX} receivers: remove one")));
    }

    let (webhook_fields, receiver_fields) = payload.split();
    let (webhook, reply) = Webhook::configured(
        ctx,
        caller,
        before.as_ref().map(|before| before.webhook.clone()),
        webhook_fields,
        &["format", "topics", "projects"],
    )?;

    let request = receiver_fields.parse()?;
    let format = match request.format {
        Some(format) => format
            .known()
            .ok_or_else(|| Error::invalid("format must be json, slack, teams, discord or google-chat"))?,
        None => match before.as_ref().filter(|before| before.webhook.host() == webhook.host()) {
            Some(before) => before.format,
            None => Format::of_host(&webhook.host()).unwrap_or(Format::Json),
        },
    };
    let topics = match request.topics {
        Some(topics) => Vec::<Topic>::deserialize(json!(topics))
            .ok()
            .filter(|topics| !topics.is_empty())
            .ok_or_else(|| Error::invalid("topics must be some of alerts, requests, findings and changes"))?,
        None => match &before {
            Some(before) => before.topics.clone(),
            None => vec![Topic::Alerts, Topic::Requests, Topic::Findings],
        },
    };
    let subscription = if topics.contains(&Topic::Changes) {
        let before = before.and_then(|before| before.subscription);
        Some(Subscription::configured(ctx, names, before, request.projects)?)
    } else if request.projects.is_some_and(|projects| !projects.is_empty()) {
        return Err(Error::invalid("projects applies only to the topic changes: add it to topics"));
    } else {
        None
    };

    // No chat checks signatures, so a generated key is returned only for the format `json`.
    let mut reply = if format == Format::Json { reply } else { Reply::no_content() };
    if is_retired_connector(&webhook.host()) {
        let warning =
            "Microsoft has retired the connectors at webhook.office.com: use the URL of a Teams workflow";
        reply.warnings.push(warning.to_owned());
        reply.show_warnings();
    }

    settings.named_receivers.insert(name.to_owned(), Receiver { webhook, format, topics, subscription });
    Ok(Plan { txn: settings.plan_save(ctx)?, reply })
}

pub fn delete(ctx: &mut Context<'_>, name: &str) -> Result<Plan, Error> {
    Ok(Plan { txn: plan_removal(ctx, [name])?, reply: Reply::no_content() })
}

/// Removes receivers, with the messages that wait for them.
pub(super) fn plan_removal<'n>(
    ctx: &mut Context<'_>,
    names: impl IntoIterator<Item = &'n str>,
) -> Result<Txn, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let mut txn = Txn::default();
    for name in names {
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

/// The request that sends a test message.
pub fn test_request(ctx: &mut Context<'_>, name: &str) -> Result<ExternalRequest, Error> {
    let receiver = Settings::load(ctx.view, ctx.barrier)?.receiver(name);
    let receiver = receiver.ok_or_else(|| {
        Error::unknown_item("there is no such receiver: 'conclave receiver list' shows them")
    })?;
    let id = format!("test-{}", new_uuid(ctx));
    let text = format!("Conclave can reach the receiver {}. This is a test.", quoted(name));
    Message::new(id, "conclave/test", ctx.now_ms, &text, &json!({ "receiver": name })).request(ctx, &receiver)
}
