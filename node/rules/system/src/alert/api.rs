//! `sys/alerts`: recent alerts, and their rules, silences and webhook.

use conclave_api::system::{Alerts, WebhookKey};
use conclave_kernel::credential::Maker;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::list::Keys;
use conclave_schema::payload::Payload;
use conclave_schema::{Request, Response};

use super::rule::{Measure, Rule, Tuning};
use super::settings::{Settings, Silence, Webhook};
use super::{WebhookRequest, load, outbox};

const NAME_BYTES_MAX: usize = 128;
const TEXT_BYTES_MAX: usize = 1_024;
const SILENCES_MAX: usize = 256;
/// Longest time of a silence, and of a rule's repeat interval and learning time.
const DAYS_MAX: u64 = 366;
const DAY_S: u64 = 86_400;
/// The shortest window of a rule. If a client keeps reading a secret, nodes report that only twice a minute, so a
/// shorter window would miss some secrets.
const WINDOW_S_MIN: u64 = 60;
const WINDOW_S_MAX: u64 = DAY_S;
const THRESHOLD_MAX: u64 = 1_000_000_000;
/// The threshold of `many-secrets` has a smaller maximum, because the different secrets are remembered one by
/// one.
const SECRETS_THRESHOLD_MAX: u64 = 1_000;

/// The numeric settings of a rule. Each rule has only those that it needs.
#[derive(Request, Response)]
struct RuleNumbers {
    /// The least time between two alerts about one client.
    #[api(duration, omit_empty)]
    repeat_interval: Option<u64>,
    /// For a rule that counts: the count that raises an alert.
    #[api(omit_empty)]
    threshold: Option<u64>,
    /// For a rule that counts: the period within which the count must reach the threshold.
    #[api(duration, omit_empty)]
    window: Option<u64>,
    /// For a rule about new secrets or networks: how long a new client is only observed, without alerts.
    #[api(duration, omit_empty)]
    learning_time: Option<u64>,
}

#[derive(Request)]
pub struct RuleRequest {
    /// Whether the rule raises alerts.
    enabled: Option<bool>,
    #[api(flatten)]
    numbers: RuleNumbers,
}

#[derive(Response)]
pub struct RuleResponse {
    summary: String,
    enabled: bool,
    #[api(flatten)]
    numbers: RuleNumbers,
}

#[derive(Request, Response)]
pub struct AlertSilence {
    /// How long the silence lasts.
    #[api(duration, required)]
    ttl: u64,
    /// Silence only the alerts of this rule.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    rule: String,
    /// Silence only the alerts about the token with this accessor.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    accessor: String,
    /// Silence only the alerts about this entity.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    entity_id: String,
    /// Silence only the alerts about this path, and the paths below it.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    path: String,
    /// Why these alerts are expected.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    comment: String,
    #[api(read_only)]
    end_time: String,
}

#[derive(Response)]
pub struct WebhookResponse {
    url: String,
    ca_cert: String,
    #[api(omit_empty)]
    console_url: Option<String>,
}

pub fn list_alerts(ctx: &Context<'_>) -> Result<Reply<Alerts>, Error> {
    let alerts = load(ctx.view, ctx.barrier)?;
    Ok(Reply::of(&Alerts { alerts: alerts.iter().map(|(alert, _)| alert.to_listed()).collect() }))
}

pub fn list_rules() -> Reply<Keys> {
    Reply::of(&Keys { keys: Rule::ALL.map(|rule| rule.name().to_owned()).into() })
}

pub fn read_rule(ctx: &Context<'_>, name: &str) -> Result<Reply<RuleResponse>, Error> {
    let settings = Settings::load(ctx.view, ctx.barrier)?;
    let rule = Rule::named(name).ok_or(Error::NotFound)?;
    Ok(Reply::of(&describe_rule(rule, &settings.tuning(rule))))
}

pub fn write_rule(
    ctx: &mut Context<'_>,
    name: &str,
    payload: Payload<'_, RuleRequest>,
) -> Result<Plan, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let rule = Rule::named(name).ok_or_else(|| no_rule(name))?;
    let tuning = apply_tuning(rule, settings.tuning(rule), payload)?;
    settings.rules.insert(rule, tuning);
    plan_save(ctx, &settings)
}

/// Gives a rule its default settings again.
pub fn reset_rule(ctx: &mut Context<'_>, name: &str) -> Result<Plan, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    settings.rules.remove(&Rule::named(name).ok_or(Error::NotFound)?);
    plan_save(ctx, &settings)
}

pub fn list_silences(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let names: Vec<_> = Settings::load(ctx.view, ctx.barrier)?.silences.into_keys().collect();
    if names.is_empty() {
        return Err(Error::NotFound);
    }
    Ok(Reply::of(&Keys { keys: names }))
}

pub fn read_silence(ctx: &Context<'_>, name: &str) -> Result<Reply<AlertSilence>, Error> {
    let settings = Settings::load(ctx.view, ctx.barrier)?;
    let silence = settings.silences.get(name).ok_or(Error::NotFound)?;
    Ok(Reply::of(&describe_silence(silence, ctx.now_ms)))
}

/// Stores a silence, and drops those that have ended. `api_path` turns a path as people type it into the path
/// at which the secret is read.
pub fn write_silence(
    ctx: &mut Context<'_>,
    name: &str,
    payload: Payload<'_, AlertSilence>,
    api_path: &dyn Fn(&str) -> String,
) -> Result<Plan, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let silence = parse_silence(ctx.now_ms, name, payload, api_path)?;

    settings.silences.retain(|_, other| ctx.now_ms < other.ends_ms);
    settings.silences.insert(name.to_owned(), silence);
    if settings.silences.len() > SILENCES_MAX {
        return Err(Error::invalid(format!("a cluster has at most {SILENCES_MAX} silences")));
    }
    plan_save(ctx, &settings)
}

pub fn delete_silence(ctx: &mut Context<'_>, name: &str) -> Result<Plan, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    settings.silences.remove(name);
    plan_save(ctx, &settings)
}

/// Reads the webhook `name`: [`outbox::ALERTS_WEBHOOK`] or [`outbox::REQUESTS_WEBHOOK`].
pub fn read_webhook(ctx: &Context<'_>, name: &str) -> Result<Reply<WebhookResponse>, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let Webhook { url, authorities, console_url, .. } =
        webhook_mut(&mut settings, name).take().ok_or(Error::NotFound)?;
    Ok(Reply::of(&WebhookResponse { url, ca_cert: authorities, console_url }))
}

pub fn write_webhook(
    ctx: &mut Context<'_>,
    caller: &Maker,
    name: &str,
    payload: Payload<'_, WebhookRequest>,
) -> Result<Plan<WebhookKey>, Error> {
    let mut settings = Settings::load(ctx.view, ctx.barrier)?;
    let webhook = webhook_mut(&mut settings, name);
    let (configured, reply) = Webhook::configured(ctx, caller, webhook.take(), payload, &[])?;
    *webhook = Some(configured);
    Ok(Plan { txn: settings.plan_save(ctx)?, reply })
}

fn webhook_mut<'s>(settings: &'s mut Settings, name: &str) -> &'s mut Option<Webhook> {
    if name == outbox::ALERTS_WEBHOOK { &mut settings.webhook } else { &mut settings.request_webhook }
}

fn plan_save(ctx: &mut Context<'_>, settings: &Settings) -> Result<Plan, Error> {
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
        // Each such event is an alert of its own, so there is nothing to tune.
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

fn describe_rule(rule: Rule, tuning: &Tuning) -> RuleResponse {
    let ranges = ranges(rule);
    let has = |name: &str| ranges.iter().any(|(own, ..)| *own == name);
    let numbers = RuleNumbers {
        repeat_interval: has("repeat_interval").then_some(tuning.repeat_s),
        threshold: has("threshold").then_some(tuning.threshold),
        window: has("window").then_some(tuning.window_s),
        learning_time: has("learning_time").then_some(tuning.learning_s),
    };
    RuleResponse { summary: rule.summary().to_owned(), enabled: tuning.enabled, numbers }
}

/// Returns the rule's settings with the changes in `payload`. Fields that it leaves out keep their values.
fn apply_tuning(rule: Rule, mut tuning: Tuning, payload: Payload<'_, RuleRequest>) -> Result<Tuning, Error> {
    let ranges = ranges(rule);
    let known = |name: &&String| *name == "enabled" || ranges.iter().any(|(own, ..)| own == name);
    if let Some(unknown) = payload.json().keys().find(|name| !known(name)) {
        let names: Vec<_> = std::iter::once("enabled").chain(ranges.iter().map(|(name, ..)| *name)).collect();
        let names = names.join(", ");
        let rule = rule.name();
        return Err(Error::invalid(format!("{rule} has no field {unknown:?}: it has {names}")));
    }

    let RuleRequest { enabled, numbers } = payload.parse()?;
    tuning.enabled = enabled.unwrap_or(tuning.enabled);
    for (name, min, max) in ranges {
        let (given, setting) = match name {
            "threshold" => (numbers.threshold, &mut tuning.threshold),
            "window" => (numbers.window, &mut tuning.window_s),
            "learning_time" => (numbers.learning_time, &mut tuning.learning_s),
            _ => (numbers.repeat_interval, &mut tuning.repeat_s),
        };
        let Some(given) = given else { continue };
        if !(min..=max).contains(&given) {
            let unit = if name == "threshold" { "" } else { " seconds" };
            return Err(Error::invalid(format!("{name} must be {min} to {max}{unit}")));
        }
        *setting = given;
    }
    Ok(tuning)
}

fn describe_silence(silence: &Silence, now_ms: u64) -> AlertSilence {
    AlertSilence {
        ttl: silence.ends_ms.saturating_sub(now_ms) / 1_000,
        rule: silence.rule.map_or("", Rule::name).to_owned(),
        accessor: silence.accessor.clone(),
        entity_id: silence.entity_id.clone(),
        path: silence.path.clone(),
        comment: silence.comment.clone(),
        end_time: time_text(silence.ends_ms),
    }
}

fn parse_silence(
    now_ms: u64,
    named: &str,
    payload: Payload<'_, AlertSilence>,
    api_path: &dyn Fn(&str) -> String,
) -> Result<Silence, Error> {
    const KNOWN: [&str; 6] = ["rule", "entity_id", "accessor", "path", "comment", "ttl"];
    if named.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!("the name of a silence has at most {NAME_BYTES_MAX} bytes")));
    }
    if let Some(unknown) = payload.json().keys().find(|name| !KNOWN.contains(&name.as_str())) {
        let known = KNOWN.join(", ");
        return Err(Error::invalid(format!("a silence has no field {unknown:?}: it has {known}")));
    }

    let AlertSilence { ttl: ttl_s, rule, accessor, entity_id, path, comment, .. } = payload.parse()?;
    let rule = match rule.as_str() {
        "" => None,
        name => Some(Rule::named(name).ok_or_else(|| no_rule(name))?),
    };
    let path = path.trim_start_matches('/');
    let path = if path.is_empty() { String::new() } else { api_path(path) };

    if rule.is_none() && [&entity_id, &accessor, &path].into_iter().all(String::is_empty) {
        return Err(Error::invalid(
            "a silence needs at least one of rule, entity_id, accessor and path: otherwise it would silence everything",
        ));
    }
    if !(1..=DAYS_MAX * DAY_S).contains(&ttl_s) {
        return Err(Error::invalid(format!(
            "a silence needs a ttl of at most {DAYS_MAX} days, such as \"2h\""
        )));
    }

    let ends_ms = now_ms + ttl_s * 1_000;
    Ok(Silence { rule, entity_id, accessor, path, comment, ends_ms })
}
