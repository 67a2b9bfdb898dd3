//! `sys/alerts`: recent alerts, and their rules, silences and webhook.

use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use serde_json::{Map, Value, json};

use super::rule::{Measure, Rule, Tuning};
use super::settings::{Settings, Silence, Webhook};
use super::{Alert, load, outbox};

const NAME_BYTES_MAX: usize = 128;
const TEXT_BYTES_MAX: usize = 1_024;
const SILENCES_MAX: usize = 256;
/// Longest time of a silence, and of a rule's repeat interval and learning time.
const DAYS_MAX: u64 = 366;
const DAY_S: u64 = 86_400;
/// Nodes report a secret that a client goes on reading twice a minute, so a shorter window would miss some.
const WINDOW_S_MIN: u64 = 60;
const WINDOW_S_MAX: u64 = DAY_S;
const THRESHOLD_MAX: u64 = 1_000_000_000;
/// Different secrets are remembered one by one.
const SECRETS_THRESHOLD_MAX: u64 = 1_000;

/// The requests about alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AlertRequest {
    Read,
    RuleList,
    RuleRead,
    RuleWrite,
    RuleDelete,
    SilenceList,
    SilenceRead,
    SilenceWrite,
    SilenceDelete,
    WebhookRead,
    WebhookWrite,
    WebhookDelete,
}

/// Plans a request about the rule or silence `named`. `api_path`: the path at which a secret is read, for the path that people type.
pub fn handle(
    ctx: &mut Context<'_>,
    request: AlertRequest,
    named: &str,
    body: &Map<String, Value>,
    api_path: &dyn Fn(&str) -> String,
) -> Result<Plan, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let rule = || Rule::named(named).ok_or(Error::NotFound);
    let reply = match request {
        AlertRequest::Read => {
            let alerts = load(ctx.view, ctx.barrier)?;
            let alerts: Vec<Value> = alerts.iter().map(|(alert, _)| Alert::shown(alert)).collect();
            json!({ "alerts": alerts })
        }
        AlertRequest::RuleList => json!({ "keys": Rule::ALL.map(Rule::name) }),
        AlertRequest::RuleRead => {
            let rule = rule()?;
            shown_rule(rule, &settings.tuning(rule))
        }
        AlertRequest::RuleWrite => {
            let rule = rule().map_err(|_| no_rule(named))?;
            let tuning = tuned(rule, settings.tuning(rule), body)?;
            settings.rules.insert(rule, tuning);
            return saved(ctx, &settings);
        }
        AlertRequest::RuleDelete => {
            settings.rules.remove(&rule()?);
            return saved(ctx, &settings);
        }
        AlertRequest::SilenceList => {
            let names: Vec<_> = settings.silences.keys().collect();
            if names.is_empty() {
                return Err(Error::NotFound);
            }
            json!({ "keys": names })
        }
        AlertRequest::SilenceRead => {
            shown_silence(settings.silences.get(named).ok_or(Error::NotFound)?, ctx.now_ms)
        }
        AlertRequest::SilenceWrite => {
            let silence = silence(ctx.now_ms, named, body, api_path)?;
            settings.silences.retain(|_, other| ctx.now_ms < other.ends_ms);
            settings.silences.insert(named.to_owned(), silence);
            if settings.silences.len() > SILENCES_MAX {
                return Err(Error::invalid(format!("a cluster has at most {SILENCES_MAX} silences")));
            }
            return saved(ctx, &settings);
        }
        AlertRequest::SilenceDelete => {
            settings.silences.remove(named);
            return saved(ctx, &settings);
        }
        AlertRequest::WebhookRead | AlertRequest::WebhookWrite | AlertRequest::WebhookDelete => {
            return handle_webhook(ctx, request, outbox::ALERTS_WEBHOOK, body);
        }
    };
    Ok(Reply::json(&reply).into())
}

/// Writes or deletes one of the webhooks; any other request reads it.
pub fn handle_webhook(
    ctx: &mut Context<'_>,
    request: AlertRequest,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let webhook =
        if name == outbox::ALERTS_WEBHOOK { &mut settings.webhook } else { &mut settings.request_webhook };
    let reply = match request {
        AlertRequest::WebhookWrite => {
            let (configured, reply) = Webhook::configured(ctx, webhook.take(), body, &[])?;
            *webhook = Some(configured);
            reply
        }
        AlertRequest::WebhookDelete => return outbox::api::delete(ctx, name),
        _ => {
            let Webhook { url, authorities, .. } = webhook.as_ref().ok_or(Error::NotFound)?;
            return Ok(Reply::json(&json!({ "url": url, "ca_cert": authorities })).into());
        }
    };
    Ok(Plan { txn: settings.plan_save(ctx)?, reply })
}

fn saved(ctx: &mut Context<'_>, settings: &Settings) -> Result<Plan, Error> {
    Ok(Plan { txn: settings.plan_save(ctx)?, reply: Reply::no_content() })
}

fn no_rule(named: &str) -> Error {
    Error::invalid(format!(
        "there is no rule {named:?}: the rules are {}",
        Rule::ALL.map(Rule::name).join(", ")
    ))
}

/// The fields that a rule has, with the ranges of their values.
fn ranges(rule: Rule) -> Vec<(&'static str, u64, u64)> {
    if matches!(rule, Rule::Emergency | Rule::NodeKey) {
        // Each one is an alert of its own.
        return Vec::new();
    }
    let mut ranges = vec![("repeat_interval", 60, DAYS_MAX * DAY_S)];
    match rule.measure() {
        Measure::Each => {}
        Measure::News => ranges.push(("learning_time", 1, DAYS_MAX * DAY_S)),
        Measure::Rate { .. } => {
            let threshold_max = if rule == Rule::ManySecrets { SECRETS_THRESHOLD_MAX } else { THRESHOLD_MAX };
            ranges.extend([("threshold", 1, threshold_max), ("window", WINDOW_S_MIN, WINDOW_S_MAX)]);
        }
    }
    ranges
}

fn field<'t>(tuning: &'t mut Tuning, name: &str) -> &'t mut u64 {
    match name {
        "threshold" => &mut tuning.threshold,
        "window" => &mut tuning.window_s,
        "learning_time" => &mut tuning.learning_s,
        _ => &mut tuning.repeat_s,
    }
}

fn shown_rule(rule: Rule, tuning: &Tuning) -> Value {
    let mut tuning = *tuning;
    let mut shown = Map::new();
    shown.insert("summary".to_owned(), rule.summary().into());
    shown.insert("enabled".to_owned(), tuning.enabled.into());
    for (name, ..) in ranges(rule) {
        shown.insert(name.to_owned(), (*field(&mut tuning, name)).into());
    }
    shown.into()
}

/// The rule as `body` has it; what it leaves out stays.
fn tuned(rule: Rule, mut tuning: Tuning, body: &Map<String, Value>) -> Result<Tuning, Error> {
    let ranges = ranges(rule);
    let known = |name: &&String| *name == "enabled" || ranges.iter().any(|(own, ..)| own == name);
    if let Some(unknown) = body.keys().find(|name| !known(name)) {
        let names: Vec<_> = std::iter::once("enabled").chain(ranges.iter().map(|(name, ..)| *name)).collect();
        let (rule, names) = (rule.name(), names.join(", "));
        return Err(Error::invalid(format!("{rule} has no field {unknown:?}: it has {names}")));
    }
    tuning.enabled = fields::boolean(body, "enabled")?.unwrap_or(tuning.enabled);
    for (name, min, max) in ranges {
        let given = match name {
            "threshold" => {
                fields::integer(body, name)?.map(|given| fields::not_negative(name, given)).transpose()?
            }
            _ => fields::seconds(body, name)?,
        };
        let Some(given) = given else { continue };
        if !(min..=max).contains(&given) {
            let unit = if name == "threshold" { "" } else { " seconds" };
            return Err(Error::invalid(format!("{name} must be {min} to {max}{unit}")));
        }
        *field(&mut tuning, name) = given;
    }
    Ok(tuning)
}

fn shown_silence(silence: &Silence, now_ms: u64) -> Value {
    json!({
        "rule": silence.rule.map_or("", Rule::name),
        "entity_id": silence.entity_id,
        "accessor": silence.accessor,
        "path": silence.path,
        "comment": silence.comment,
        "end_time": time_text(silence.ends_ms),
        "ttl": silence.ends_ms.saturating_sub(now_ms) / 1_000,
    })
}

fn silence(
    now_ms: u64,
    named: &str,
    body: &Map<String, Value>,
    api_path: &dyn Fn(&str) -> String,
) -> Result<Silence, Error> {
    const KNOWN: [&str; 6] = ["rule", "entity_id", "accessor", "path", "comment", "ttl"];
    if named.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!("the name of a silence has at most {NAME_BYTES_MAX} bytes")));
    }
    if let Some(unknown) = body.keys().find(|name| !KNOWN.contains(&name.as_str())) {
        let known = KNOWN.join(", ");
        return Err(Error::invalid(format!("a silence has no field {unknown:?}: it has {known}")));
    }
    let text = |name| fields::bounded_text(body, name, TEXT_BYTES_MAX);
    let rule = text("rule")?;
    let rule = match rule.as_str() {
        "" => None,
        name => Some(Rule::named(name).ok_or_else(|| no_rule(name))?),
    };
    let path = text("path")?;
    let path = path.trim_start_matches('/');
    let path = if path.is_empty() { String::new() } else { api_path(path) };
    let (entity_id, accessor) = (text("entity_id")?, text("accessor")?);
    if rule.is_none() && [&entity_id, &accessor, &path].into_iter().all(String::is_empty) {
        return Err(Error::invalid(
            "a silence needs at least one of rule, entity_id, accessor and path: else it would silence everything",
        ));
    }
    let ttl_s = fields::seconds(body, "ttl")?.unwrap_or_default();
    if !(1..=DAYS_MAX * DAY_S).contains(&ttl_s) {
        return Err(Error::invalid(format!(
            "a silence needs a ttl of at most {DAYS_MAX} days, such as \"2h\""
        )));
    }
    let ends_ms = now_ms + ttl_s * 1_000;
    Ok(Silence { rule, entity_id, accessor, path, comment: text("comment")?, ends_ms })
}
