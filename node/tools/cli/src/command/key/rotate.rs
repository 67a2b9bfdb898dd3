//! `conclave key rotate` and `key rotations`. The leader does the rotating, and the command waits to tell its outcome.

use std::io::IsTerminal as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgGroup, Args};
use conclave_api::kv::EditAction;
use conclave_api::rotation::{
    KeyRotation, KeyRotationList, KeyRotationSettings, KeyRotationState as State, KeyRotator, ROTATIONS_PATH,
};
use conclave_api::teams::{ChangeOutcome, EditRequest, SECRET_ITSELF};
use conclave_client::Request;
use conclave_proto::{duration, key_name};
use conclave_schema::{Encode as _, OneOf, Response as _};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::change::Change;
use super::scope::{Scope, ScopeFlags};
use crate::command::common::pages::{cell, table_or, time_cell};
use crate::input;
use crate::output::{Format, Report};
use crate::session::Session;
use crate::terminal::printable;

/// How long the command waits for the leader, and how often it asks.
const PATIENCE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of failed attempts after which the command stops waiting. A provider may take seconds to accept a new key.
const FAILURES_MAX: u32 = 3;

#[derive(Args)]
#[command(group(ArgGroup::new("rotator")))]
#[command(group(ArgGroup::new("end").conflicts_with_all(["rotator", "every", "grace", "now"])))]
pub struct Rotate {
    /// The key, which must have a value already
    key: String,
    /// Make random values. KEY_PREVIOUS has the old one until its grace period is over
    #[arg(long, group = "rotator")]
    random: bool,
    /// Have this webhook make and revoke the values. The key that signs its requests is printed once
    #[arg(long, value_name = "URL", group = "rotator")]
    webhook: Option<String>,
    /// Create and delete keys at this provider, with the present key's limits. A hidden prompt or standard input gives the admin key
    #[arg(long, value_name = "NAME", group = "rotator", value_parser = ["openai", "openrouter", "cloudflare"])]
    provider: Option<String>,
    /// The key's project at OpenAI, its workspace at OpenRouter [default: the default one], or its account at Cloudflare [default: a user's token]
    #[arg(long, value_name = "ID", requires = "provider")]
    account: Option<String>,
    /// Another address of the provider
    #[arg(long, value_name = "URL", requires = "provider")]
    api_url: Option<String>,
    /// Time between rotations, such as 30d; 0 for only on request [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    every: Option<u64>,
    /// How long the old value stays valid at least, and must have been idle at the provider [default: 24h, or half of -every]
    #[arg(long, value_name = "DURATION", value_parser = grace_seconds)]
    grace: Option<u64>,
    /// After a leak: revoke the old values as soon as there is a new one, even if they are in use
    #[arg(long)]
    now: bool,
    /// Revoke the old values now, and make no new one
    #[arg(long, group = "end")]
    confirm: bool,
    /// End the rotation. The present value stays valid, and old ones are still revoked in their time
    #[arg(long, group = "end")]
    stop: bool,
    #[command(flatten)]
    scope: ScopeFlags,
    #[command(flatten)]
    change: Change,
}

#[derive(Args)]
pub struct Rotations {
    #[command(flatten)]
    scope: ScopeFlags,
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    let time = duration::parse(text).ok().filter(|time| time.subsec_nanos() == 0);
    time.map(|time| time.as_secs()).ok_or("give a duration in whole seconds or more, such as 30d")
}

fn grace_seconds(text: &str) -> Result<u64, &'static str> {
    Some(seconds(text)?)
        .filter(|grace_s| *grace_s > 0)
        .ok_or("to revoke the old value at once, give -now instead")
}

/// What one command asks of a key's rotation.
struct Order<'a> {
    key: &'a str,
    action: EditAction,
    at_once: bool,
    settings: Option<KeyRotationSettings>,
}

pub struct Outcome {
    /// Whether the leader has carried out the order.
    pub is_done: bool,
    pub report: Report,
}

pub async fn rotate(args: Rotate, session: &Session) -> Result<Report, Failure> {
    let Rotate {
        key,
        random,
        webhook,
        provider,
        account,
        api_url,
        every,
        grace,
        now,
        confirm,
        stop,
        scope,
        change,
    } = args;
    let action = match (confirm, stop) {
        (true, _) => EditAction::ConfirmRotation,
        (_, true) => EditAction::StopRotation,
        _ => EditAction::Rotate,
    };
    let rotator = match &provider {
        Some(name) => Some(OneOf::from_text(name.as_str())),
        None if random => Some(KeyRotator::Random.into()),
        None => webhook.as_ref().map(|_| KeyRotator::Webhook.into()),
    };
    let has_settings = rotator.is_some() || every.is_some() || grace.is_some();
    let is_dry_run = change.dry_run;

    let act = async |scope: &Scope| {
        let before = find(scope, &key).await?;
        let admin_key = provider.as_deref().map(admin_key).transpose()?;
        // A webhook that is set up again keeps the signing key that it knows.
        let secret_key = (webhook.is_some() && before.is_none())
            .then(|| Zeroizing::new(format!("whsec_{}", STANDARD.encode(rand::random::<[u8; 32]>()))));
        let settings = has_settings.then(|| KeyRotationSettings {
            rotator,
            url: webhook,
            secret_key: secret_key.clone(),
            account,
            api_url,
            admin_key,
            rotation_period: every,
            grace_period: grace,
        });

        let order = Order { key: &key, action, at_once: now, settings };
        let report = order.send(scope, before, change).await?.report;
        match secret_key {
            Some(secret_key) if !is_dry_run => with_signing_key(&report, &secret_key),
            _ => Ok(report),
        }
    };
    scope.enter(session, act).await
}

fn with_signing_key(report: &Report, secret_key: &str) -> Result<Report, Failure> {
    let outcome = report.render(Format::Table, None)?;
    let shown =
        format!("Give the webhook this signing key, which is not shown again: {secret_key}\n{outcome}");
    let mut with_key = Report::new(shown, &json!({ "secret_key": secret_key }));
    report.warnings().iter().for_each(|warning| with_key.warn(warning));
    Ok(with_key)
}

/// Rotates a leaked key, and revokes its old values without waiting. Returns `None` if the key is not rotated.
pub async fn at_once(scope: &Scope, key: &str, change: Change) -> Result<Option<Outcome>, Failure> {
    let before = find(scope, key).await?;
    if !before.as_ref().is_some_and(is_running) {
        return Ok(None);
    }
    let order = Order { key, action: EditAction::Rotate, at_once: true, settings: None };
    order.send(scope, before, change).await.map(Some)
}

fn admin_key(provider: &str) -> Result<Zeroizing<String>, Failure> {
    let stdin = std::io::stdin();
    let given = if stdin.is_terminal() {
        input::value_of(&format!("The admin key for {provider}"))
    } else {
        input::line(stdin.lock())
    };
    given.map(Zeroizing::new).map_err(|_| {
        Failure::usage(format!(
            "give a key that may create and delete keys at {provider}, at the prompt or on standard input"
        ))
    })
}

impl Order<'_> {
    /// Sends or proposes the order, and waits for the leader. `before` is the key's rotation until now.
    async fn send(
        self,
        scope: &Scope,
        before: Option<KeyRotation>,
        change: Change,
    ) -> Result<Outcome, Failure> {
        let layout = scope.layout().await?;
        let secret = match &before {
            Some(found) if !layout.has(self.key) => {
                let below = found.path.trim_prefix(layout.resolved.path(SECRET_ITSELF).as_str());
                below.strip_prefix('/').unwrap_or(SECRET_ITSELF)
            }
            _ => layout.require(self.key)?.pop().unwrap_or_default(),
        };

        let settings = self.settings.as_ref().map(KeyRotationSettings::to_body);
        let edit = EditRequest {
            action: self.action.into(),
            secret: Some(secret.to_owned()),
            key: self.key.to_owned(),
            at_once: self.at_once.then_some(true),
            rotation: settings.as_ref().and_then(Value::as_object),
            ..EditRequest::default()
        };
        let (report, outcome) = change.apply_with_outcome(scope, vec![edit]).await?;
        if outcome != ChangeOutcome::Written {
            return Ok(Outcome { is_done: false, report });
        }

        let mut outcome = self.wait(scope, before.as_ref()).await?;
        report.warnings().iter().for_each(|warning| outcome.report.warn(warning));
        Ok(outcome)
    }

    async fn wait(&self, scope: &Scope, before: Option<&KeyRotation>) -> Result<Outcome, Failure> {
        let key = key_name::shown(self.key);
        let count = before.map_or(0, |before| before.rotation_count);
        let is_new_webhook = self.settings.as_ref().is_some_and(|settings| settings.secret_key.is_some());
        let only_configures =
            self.settings.is_some() && (before.is_some() || is_new_webhook) && !self.at_once;
        let is_done = |found: &KeyRotation| match self.action {
            EditAction::StopRotation => true,
            EditAction::ConfirmRotation => found.previous_ends.is_none(),
            _ if only_configures => true,
            _ if self.at_once => found.rotation_count > count && found.previous_ends.is_none(),
            _ => found.rotation_count > count,
        };
        let success = match self.action {
            EditAction::StopRotation => format!("Success! {key} is no longer rotated"),
            EditAction::ConfirmRotation => {
                format!("Success! Conclave has revoked the old values that it made for {key}")
            }
            _ if only_configures => {
                format!("Success! Stored the settings. To rotate now: conclave key rotate {key}")
            }
            _ => format!("Success! {key} has a new value"),
        };

        let deadline = Instant::now() + PATIENCE;
        loop {
            let found = match find(scope, self.key).await {
                Err(failure) if failure.is_outage() && Instant::now() < deadline => None,
                Ok(None) if self.action == EditAction::Rotate => {
                    return Err(Failure::refused(format!("the rotation of {key} was ended meanwhile")));
                }
                Ok(None) => return Ok(Outcome { is_done: true, report: Report::done(success) }),
                found => found?,
            };

            if let Some(found) = found {
                if is_done(&found) {
                    return Ok(Outcome { is_done: true, report: describe(&success, &found) });
                }
                if found.failure_count >= FAILURES_MAX
                    || found.state == State::Held
                    || Instant::now() >= deadline
                {
                    let head = format!(
                        "The rotation of {key} is not done. Conclave keeps trying: see 'conclave key rotations'"
                    );
                    return Ok(Outcome { is_done: false, report: describe(&head, &found).with_code(2) });
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn describe(head: &str, rotation: &KeyRotation) -> Report {
    let next =
        rotation.next_rotation.iter().map(|time| format!("The next rotation is at {}", time_cell(time)));
    let lines = Vec::from_iter([head.to_owned()].into_iter().chain(notes(rotation)).chain(next));
    Report::new(lines.join("\n") + "\n", &rotation.to_json())
}

/// Describes what is left to do about a key, a line for each matter.
fn notes(rotation: &KeyRotation) -> Vec<String> {
    let key = key_name::shown(&rotation.key);
    let mut notes =
        Vec::from_iter(rotation.failure.iter().map(|failure| format!("{key} fails: {}", printable(failure))));
    if rotation.state == State::Held {
        notes.push(format!(
            "{key} waits, because this cluster may be a copy: see 'conclave operator activate'"
        ));
    }

    if !rotation.waits_for.is_empty() {
        notes.push(format!(
            "The old value of {key} stays valid: {}",
            printable(&rotation.waits_for.join("; "))
        ));
    } else if let Some(time) = &rotation.previous_ends {
        notes.push(format!(
            "The old value of {key} is valid until {}, or for as long as it is in use",
            time_cell(time)
        ));
    }
    if let Some(time) = &rotation.unrevoked_since {
        notes.push(format!(
            "The value that {key} had until {} is STILL VALID, because Conclave did not make it. Revoke it yourself, and then \
             run: conclave key rotate -confirm {key}",
            time_cell(time)
        ));
    }
    notes
}

/// Returns the rotations of the environment's keys.
async fn load(scope: &Scope) -> Result<Vec<KeyRotation>, Failure> {
    let resolved = &scope.layout().await?.resolved;
    let path = format!("{ROTATIONS_PATH}/{}", resolved.path(SECRET_ITSELF));
    let mut rotations = match scope.client.send(Request::get(path)).await {
        // A release without this route rotates no keys.
        Err(error) if error.is_missing() || error.is_denied() => Vec::new(),
        answer => KeyRotationList::from_json(answer?.data())?.rotations,
    };
    if resolved.narrowed {
        rotations.retain(|rotation| resolved.secrets.iter().any(|secret| secret.path == rotation.path));
    }
    Ok(rotations)
}

/// Returns a key's rotation. One that a removed key of this name has left comes last.
/// Whether a rotation can replace the key's value.
pub async fn is_rotated(scope: &Scope, key: &str) -> Result<bool, Failure> {
    Ok(find(scope, key).await?.as_ref().is_some_and(is_running))
}

fn is_running(rotation: &KeyRotation) -> bool {
    !matches!(rotation.state.known(), Some(State::Stopped | State::Removed))
}

async fn find(scope: &Scope, key: &str) -> Result<Option<KeyRotation>, Failure> {
    let all = load(scope).await?.into_iter().filter(|rotation| rotation.key == key);
    Ok(all.min_by_key(|rotation| rotation.state == State::Removed))
}

pub async fn list(args: Rotations, session: &Session) -> Result<Report, Failure> {
    let rotations = args.scope.enter(session, load).await?;
    let row = |rotation: &KeyRotation| {
        let every = match rotation.rotation_period {
            0 => "on request".to_owned(),
            period_s => duration::format_short_s(period_s.try_into().unwrap_or(i64::MAX)),
        };
        [
            key_name::shown(&rotation.key),
            cell(&rotation.rotator),
            every,
            cell(&rotation.state),
            time_cell(&rotation.last_rotation),
            time_cell(&rotation.next_rotation),
        ]
    };

    let none = "No key is rotated. To set that up: conclave key rotate -help";
    let mut shown = table_or(["Key", "Rotator", "Every", "State", "Last", "Next"], &rotations, row, none);
    shown.extend(rotations.iter().flat_map(notes).map(|note| format!("\n{note}\n")));
    Ok(Report::new(shown, &rotations.to_json()))
}
