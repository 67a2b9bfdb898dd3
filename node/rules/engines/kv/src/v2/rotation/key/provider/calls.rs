//! The calls of a step at a provider. Each is recorded before it is sent.

use conclave_kernel::external_call::{ExternalRequest, ExternalResponse, ExternalResult};
use conclave_kernel::finding::shown;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::outbound::Outbound;
use conclave_kernel::webhook::ID_HEADER;
use conclave_kernel::{Context, Error, Mount, stored};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

use super::{Kind, Limits, Listed, Page, Provider, checked_id, cloudflare, openai, openrouter};
use crate::v2::rotation::key::place::PresentKey;
use crate::v2::rotation::key::{Made, OLD_MAX, Old, RotatedKey, VALUE, text_of};
use crate::v2::rotation::settings::Settings;
use crate::v2::rotation::webhook::{self, Step, Verdict};
use crate::v2::rotation::{Fields, Rotation};
use crate::wiped::WipedValue;

/// The field beside [`VALUE`] that has the provider's ID of a key.
const ID: &str = "ID";
/// Maximum number of pages of one list.
const PAGES_MAX: usize = 200;

#[derive(Clone, Serialize, Deserialize)]
enum Call {
    /// Asks Cloudflare which token has the present value.
    Identify,
    List(Page),
    /// Asks for the old key by its ID. A list that is paged by position skips a key if another is deleted meanwhile.
    Find,
    /// Tries the present value at the path of [`openai::PROBED_PATHS`] with this index.
    Probe(usize),
    Guardrails(Page),
    Create,
    /// Assigns the guardrail with this index.
    Assign(usize),
    Test,
    Delete,
}

/// How far the calls of one step are.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Progress {
    token: String,
    step: Step,
    call: Call,
    /// Whether the call was sent, and has not succeeded.
    is_sent: bool,
    /// The ID of the key with the present value, once it is known.
    present_id: Option<String>,
    /// The number of listed keys that may have the present value, and the limits of the last one.
    present_count: usize,
    limits: Option<Result<Limits, String>>,
    /// The key to revoke.
    old_id: Option<String>,
    old_count: usize,
    old_used_ms: Option<u64>,
}

impl Progress {
    fn may_have_created(&self) -> bool {
        self.is_sent && matches!(self.call, Call::Create)
    }
}

impl Provider {
    /// Makes the present step begin again, because the key has changed. A creation or deletion that was sent stays known.
    pub fn forget_survey(&mut self) {
        self.progress
            .take_if(|progress| !(progress.is_sent && matches!(progress.call, Call::Create | Call::Delete)));
    }
}

/// What follows a response.
enum Next {
    Call(Call),
    /// The step is done. After `createSecret`, this has the answer that a webhook would give.
    Done(Zeroizing<Vec<u8>>),
    /// The old key was used at this time, which is too recent.
    InUse(u64),
    /// The key to revoke has the present value: somebody has rolled it at the provider, and has set the new value here.
    IsPresent,
}

/// One step of the rotation of one key.
struct Caller<'a> {
    key: &'a mut RotatedKey,
    provider: &'a mut Provider,
    settings: &'a Settings,
    progress: Progress,
    /// The new key during a run, or else the old one.
    fields: Option<Fields>,
    /// The key, if this rotation has not made its value.
    foreign: Option<PresentKey>,
}

impl Rotation {
    /// Runs `act` on the present step. The step's progress is kept only if `act` returns true with its result.
    fn with_caller<T>(
        &mut self,
        ctx: &Context<'_>,
        mount: &Mount,
        act: impl FnOnce(&mut Caller<'_>) -> (T, bool),
    ) -> Result<T, Error> {
        let (token, step, fields) = match (&self.run, &self.retiring) {
            (Some(run), _) => (&run.token, run.step, run.pending.clone()),
            (None, Some(retiring)) => (&retiring.token, Step::Revoke, Some(retiring.fields.clone())),
            (None, None) => return Err(stored::unknown()),
        };
        let key = self.key.as_deref_mut().ok_or_else(stored::unknown)?;
        let foreign = if key.made.is_some() { None } else { key.place.read(ctx, mount)? };
        let mut provider = key.provider.take().ok_or_else(stored::unknown)?;

        let call = match step {
            Step::Set => Call::Assign(0),
            Step::Test | Step::Finish => Call::Test,
            _ if provider.kind == Kind::Cloudflare && foreign.is_some() => Call::Identify,
            _ => Call::List(Page::default()),
        };
        let known =
            provider.progress.take().filter(|progress| progress.token == *token && progress.step == step);
        let progress = known.unwrap_or_else(|| Progress {
            token: token.clone(),
            step,
            call,
            is_sent: false,
            present_id: key.made.as_ref().and_then(id_of),
            present_count: 0,
            limits: None,
            old_id: fields
                .as_ref()
                .and_then(|fields| text_of(fields.as_bytes(), ID))
                .map(|id| id.to_string()),
            old_count: 0,
            old_used_ms: None,
        });

        let mut caller = Caller {
            key: &mut *key,
            provider: &mut provider,
            settings: &self.settings,
            progress,
            fields,
            foreign,
        };
        let (result, goes_on) = act(&mut caller);
        provider.progress = goes_on.then_some(caller.progress);
        key.provider = Some(provider);
        Ok(result)
    }

    /// Returns the next request to the provider, or `None` if the rotation has moved on without one. `id` is the step's ID.
    pub fn provider_request(
        &mut self,
        ctx: &Context<'_>,
        mount: &Mount,
        id: &str,
    ) -> Result<Option<ExternalRequest>, Error> {
        let Some(key) = &mut self.key else { return Ok(None) };
        let is_removed = key.removed_until_ms.is_some();
        let provider = key.provider.as_mut().ok_or_else(stored::unknown)?;
        let has_guardrails = provider.limits.as_ref().is_some_and(|limits| !limits.guardrails.is_empty());

        // After a call without a response, the step begins again. A run that may have made a key is given up instead.
        let unanswered = provider.progress.take_if(|progress| progress.is_sent);
        if let Some(run) = &mut self.run {
            let may_have_created =
                unanswered.is_some_and(|lost| lost.may_have_created() && lost.token == run.token);
            match run.step {
                Step::Create if may_have_created || run.is_cancelled || is_removed => {
                    run.pending = may_have_created.then(unknown_key);
                    self.give_up(ctx.now_ms);
                    return Ok(None);
                }
                Step::Set if !has_guardrails => {
                    run.step = Step::Test;
                    return Ok(None);
                }
                Step::Finish => {
                    self.finish(ctx.now_ms);
                    return Ok(None);
                }
                _ => {}
            }
        }

        let outbound = Outbound::load(ctx)?;
        let request = self.with_caller(ctx, mount, |caller| {
            caller.progress.is_sent = true;
            let request = caller.request(ctx, &outbound);
            let is_sent = request.is_ok();
            (request, is_sent)
        })?;
        match request {
            Ok(request) => return Ok(Some(request.with_header(ID_HEADER, id))),
            Err(reason) if self.run.as_ref().is_some_and(|run| run.step == Step::Create) => {
                self.refuse(ctx.now_ms, Step::Create, reason);
            }
            Err(reason) => self.retry_later(ctx.now_ms, reason),
        }
        self.is_asked = false;
        Ok(None)
    }

    /// Takes the provider's response. Returns what it means for the step, or `None` if the step needs no decision yet.
    pub fn provider_verdict(
        &mut self,
        ctx: &Context<'_>,
        mount: &Mount,
        outcome: &ExternalResult,
    ) -> Result<Option<Verdict>, Error> {
        let mut may_have_created = false;
        let verdict = self.with_caller(ctx, mount, |caller| {
            // The key has changed since the call, so the step begins again.
            if !caller.progress.is_sent {
                return (None, false);
            }
            let is_refusal = outcome.as_ref().is_ok_and(|response| (400..500).contains(&response.status));
            may_have_created = caller.progress.may_have_created() && !is_refusal;

            match caller.next(ctx, outcome) {
                Ok(Next::Call(call)) => {
                    caller.progress.call = call;
                    caller.progress.is_sent = false;
                    (None, true)
                }
                Ok(Next::Done(answer)) => (Some(Verdict::Done(answer)), false),
                Ok(Next::InUse(used_ms)) => {
                    caller.wait_until_idle(ctx, used_ms);
                    (None, false)
                }
                Ok(Next::IsPresent) => {
                    caller.take_back(ctx);
                    (None, false)
                }
                Err(reason) if caller.progress.step == Step::Create => {
                    (Some(Verdict::Refused(reason)), false)
                }
                Err(reason) => (Some(Verdict::Failed(reason)), false),
            }
        })?;

        if let (Some(Verdict::Refused(_)), Some(run)) = (&verdict, &mut self.run) {
            run.pending = may_have_created.then(unknown_key);
        }
        // A review chooses the old value again, if it is still to be revoked.
        if verdict.is_none() && self.run.is_none() {
            self.retiring = None;
        }
        Ok(verdict)
    }
}

/// Returns the fields of a key that may exist, and that only its name can find.
fn unknown_key() -> Fields {
    "{}".to_owned().into()
}

fn id_of(made: &Made) -> Option<String> {
    made.text(ID).map(|id| id.to_string())
}

fn to_fields(fields: Json) -> Fields {
    WipedValue(fields).0.to_string().into()
}

impl Caller<'_> {
    /// Returns the start of the names of all keys that this rotation makes.
    fn name_prefix(&self) -> String {
        format!("conclave-{:.13}-", self.key.id)
    }

    fn name_for(&self, token: &str) -> String {
        format!("{}{token:.8}", self.name_prefix())
    }

    fn field(&self, name: &str) -> Fields {
        self.fields.as_ref().and_then(|fields| text_of(fields.as_bytes(), name)).unwrap_or_default()
    }

    /// Returns the key's present value, also if Conclave has not made it.
    fn present(&self) -> Fields {
        match &self.foreign {
            Some(foreign) => foreign.value().to_owned().into(),
            None => self.key.made.as_ref().and_then(|made| made.text(VALUE)).unwrap_or_default(),
        }
    }

    fn old(&mut self) -> Option<&mut Old> {
        self.key.old.iter_mut().find(|old| old.made.token == self.progress.token)
    }

    fn request(&self, ctx: &Context<'_>, outbound: &Outbound) -> Result<ExternalRequest, String> {
        let Provider { kind, api_url, account, admin_key, limits, .. } = &*self.provider;
        let api = kind.api();
        self.provider.check_guard(self.foreign.as_ref().and_then(|foreign| foreign.guard.as_ref()))?;
        let present = self.present();
        let new = self.field(VALUE);
        let limits = limits.clone().unwrap_or_default();

        let (method, path, token, body) = match &self.progress.call {
            Call::Identify => ("GET", api.test_path(account), present.as_str(), None),
            Call::List(page) => ("GET", api.list_path(account, page), admin_key.as_str(), None),
            Call::Probe(index) => {
                ("POST", openai::PROBED_PATHS[*index].to_owned(), present.as_str(), Some(json!({})))
            }
            Call::Guardrails(page) => ("GET", openrouter::assignments_path(page), admin_key.as_str(), None),
            Call::Create => {
                let mut fields = limits.fields;
                fields.insert("name".to_owned(), self.name_for(&self.progress.token).into());
                let expiry = limits.lifetime_s.map(|lifetime_s| api.expiry(lifetime_s, ctx.agreed_ms));
                fields.extend(expiry.map(|(name, value)| (name.to_owned(), value)));
                ("POST", api.keys_path(account), admin_key.as_str(), Some(fields.into()))
            }
            Call::Assign(index) => {
                let guardrail = limits.guardrails.get(*index).ok_or("the guardrail is no longer known")?;
                let (path, body) = openrouter::assignment(guardrail, &self.field(ID));
                ("POST", path, admin_key.as_str(), Some(body))
            }
            Call::Test => ("GET", api.test_path(account), new.as_str(), None),
            call @ (Call::Find | Call::Delete) => {
                let id = self.progress.old_id.as_ref().ok_or("the old key is no longer known")?;
                let method = if matches!(call, Call::Find) { "GET" } else { "DELETE" };
                (method, format!("{}/{id}", api.keys_path(account)), admin_key.as_str(), None)
            }
        };

        let url = [api_url.as_str(), api.base_path(), &path].concat();
        let bytes = body.as_ref().map(|body| JsonText::of(body).into_bytes()).unwrap_or_default();
        let request = ExternalRequest::new(&url, "", outbound.task(method, bytes)).with_bearer_token(token);
        Ok(if body.is_some() { request.with_header("content-type", "application/json") } else { request })
    }

    /// Decides what follows the response to the present call, or describes its failure.
    fn next(&mut self, ctx: &Context<'_>, outcome: &ExternalResult) -> Result<Next, String> {
        let api = self.provider.kind.api();
        let response = outcome.as_ref().map_err(|error| format!("{}: {error}", api.title()))?;
        let answer = WipedValue::parse(&response.body).unwrap_or(WipedValue(Json::Null));
        let answer = &answer.0;
        let strange = || format!("{} has answered in an unknown form: check the address", api.title());
        let done = || Next::Done(Zeroizing::default());

        match (self.progress.call.clone(), response.status) {
            // The present value is no token of this account.
            (Call::Identify, 400 | 401 | 403 | 404) => Ok(Next::Call(Call::List(Page::default()))),
            (Call::Probe(_), status) if openai::lacks_scope(status, &response.body) => {
                self.provider.limits = None;
                Err(openai::RESTRICTED.to_owned())
            }
            // A key that this rotation has made may have expired, or OpenAI may have disabled it because it has leaked.
            (Call::Probe(_), 401) if self.key.is_urgent && self.foreign.is_none() => self.create(),
            (Call::Probe(index), 200..300 | 400 | 404 | 415 | 422)
                if index + 1 < openai::PROBED_PATHS.len() =>
            {
                Ok(Next::Call(Call::Probe(index + 1)))
            }
            (Call::Probe(_), 200..300 | 400 | 404 | 415 | 422) | (Call::Guardrails(_), 404) => self.create(),
            (Call::Find | Call::Delete, 404) if self.progress.old_count == 0 => Ok(done()),
            _ if !response.is_success() || answer["success"] == false => Err(self.describe_refusal(response)),

            (Call::Identify, _) => {
                self.progress.present_id = Some(cloudflare::verified_id(answer).ok_or_else(strange)?);
                Ok(Next::Call(Call::List(Page::default())))
            }
            (Call::List(page), _) => {
                let present = self.foreign.as_ref().map(PresentKey::value);
                let (keys, may_go_on) = api.listed(answer, present).ok_or_else(strange)?;
                let after = keys.last().map(|last| last.cursor.clone()).filter(|last| *last != page.after);
                let Some(after) = after else { return self.after_survey(ctx) };

                let next = following(&page, keys.len(), after)?;
                keys.into_iter().filter(|key| !key.is_deleted).for_each(|key| self.survey(ctx, key));
                if may_go_on { Ok(Next::Call(Call::List(next))) } else { self.after_survey(ctx) }
            }
            (Call::Find, _) => {
                let field = if self.provider.kind == Kind::Cloudflare { "result" } else { "data" };
                let present = self.foreign.as_ref().map(PresentKey::value);
                let (keys, _) =
                    api.listed(&json!({ field: [answer[field]] }), present).ok_or_else(strange)?;
                for key in keys {
                    self.survey(ctx, key);
                }
                if self.progress.old_count == 0 { Err(strange()) } else { self.after_survey(ctx) }
            }
            (Call::Guardrails(page), _) => {
                let hash = self.progress.present_id.as_deref().unwrap_or_default();
                let (ids, length, total) = openrouter::guardrails(answer, hash).ok_or_else(strange)?;
                if let Some(Ok(limits)) = &mut self.progress.limits {
                    limits.guardrails.extend(ids);
                }
                let next = following(&page, length, String::new())?;
                if length > 0 && (next.offset as u64) < total {
                    Ok(Next::Call(Call::Guardrails(next)))
                } else {
                    self.create()
                }
            }
            (Call::Create, _) => {
                let (id, value) = api.created(answer);
                let id = id.as_str().and_then(checked_id).ok_or_else(strange)?;
                let value = value.as_str().filter(|value| !value.is_empty()).ok_or_else(strange)?;
                let answer = WipedValue(json!({ "data": { VALUE: value, ID: id } }));
                Ok(Next::Done(JsonText::of(&answer.0).into_bytes()))
            }
            (Call::Assign(index), _) => {
                let count = self.provider.limits.as_ref().map_or(0, |limits| limits.guardrails.len());
                Ok(if index + 1 < count { Next::Call(Call::Assign(index + 1)) } else { done() })
            }
            (Call::Probe(_) | Call::Test | Call::Delete, _) => Ok(done()),
        }
    }

    /// Notes what one listed key means for this rotation.
    fn survey(&mut self, ctx: &Context<'_>, listed: Listed) {
        let is_present = listed.has_value || self.progress.present_id.as_ref() == Some(&listed.id);
        let is_old = self.progress.step == Step::Revoke
            && match &self.progress.old_id {
                Some(id) => *id == listed.id,
                None => listed.name == self.name_for(&self.progress.token),
            };
        let is_known = self.key.valid().any(|made| match id_of(made) {
            Some(id) => id == listed.id,
            None => listed.name == self.name_for(&made.token),
        });

        if is_old {
            self.progress.old_id = Some(listed.id.clone());
            self.progress.old_count += 1;
            self.progress.old_used_ms = self.progress.old_used_ms.max(listed.last_used_ms);
        }
        if is_present {
            // Somebody has disabled the key on purpose, and only a person may undo that by a new one.
            let is_barred = listed.is_disabled && !self.key.is_urgent;
            self.progress.limits = if is_barred { None } else { Some(listed.limits) };
            self.progress.present_count += 1;
            self.progress.present_id = Some(listed.id);
        } else if !is_known && listed.name.starts_with(&self.name_prefix()) && self.key.old.len() < OLD_MAX {
            let made = Made::new(ctx, &listed.id, to_fields(json!({ ID: listed.id })), VALUE);
            self.key.old.push(Old::new(made, 0, self.settings.key_grace_ends_ms(ctx.now_ms)));
        }
    }

    fn after_survey(&mut self, ctx: &Context<'_>) -> Result<Next, String> {
        let title = self.provider.kind.api().title();
        if self.progress.step == Step::Revoke {
            let is_confirmed = self.old().is_some_and(|old| old.is_confirmed);
            let Progress { old_id, present_id, old_count, old_used_ms, .. } = &self.progress;
            let recent =
                old_used_ms.filter(|used_ms| self.settings.key_grace_ends_ms(*used_ms) > ctx.agreed_ms);
            return match recent {
                _ if old_id.is_none() => Ok(Next::Done(Zeroizing::default())),
                _ if old_id == present_id => Ok(Next::IsPresent),
                _ if *old_count == 0 && self.provider.kind != Kind::OpenAi => Ok(Next::Call(Call::Find)),
                _ if *old_count > 1 => Err(format!(
                    "somebody has added a key to the old key's service account at {title}: delete one of the two there"
                )),
                Some(used_ms) if !is_confirmed => Ok(Next::InUse(used_ms)),
                _ => Ok(Next::Call(Call::Delete)),
            };
        }

        match (&self.progress.limits, self.provider.kind) {
            (Some(Ok(_)), _) if self.progress.present_count > 1 => {
                Err(format!("several keys at {title} look like the present one, so its limits are not known"))
            }
            // People can also restrict a key that this rotation has made.
            (Some(Ok(_)), Kind::OpenAi) => Ok(Next::Call(Call::Probe(0))),
            (Some(Ok(_)), Kind::OpenRouter) => Ok(Next::Call(Call::Guardrails(Page::default()))),
            (Some(Ok(_)), _) => self.create(),
            (Some(Err(reason)), _) => Err(format!("the key at {title} cannot be copied, because {reason}")),
            (None, _) if self.key.is_urgent && self.provider.limits.is_some() => self.create(),
            (None, _) if self.provider.limits.is_some() => Err(format!(
                "the key is disabled or gone at {title}: for a new one with the last known limits, rotate it with -now"
            )),
            (None, _) => Err(format!(
                "{title} has no active key with the present value in this account, so its limits cannot be copied: check \
                 -account, or set a working key first"
            )),
        }
    }

    /// Settles the limits of the new key, and returns the call that creates it.
    fn create(&mut self) -> Result<Next, String> {
        if let Some(Ok(limits)) = self.progress.limits.take() {
            self.provider.limits = Some(limits);
        }

        let lifetime_s = self.provider.limits.as_ref().and_then(|limits| limits.lifetime_s);
        let needed_s =
            self.settings.schedule.period_s().unwrap_or(0).saturating_add(self.settings.key_grace_s());
        match lifetime_s {
            Some(lifetime_s) if lifetime_s < needed_s && !self.key.is_urgent => Err(format!(
                "a new key expires after {lifetime_s} seconds, as the present one does, and so before it is replaced: \
                 shorten -every or -grace"
            )),
            _ => Ok(Next::Call(Call::Create)),
        }
    }

    /// Lets the old key wait until it has been idle for a whole grace period. `used_ms` is by the wall clock.
    fn wait_until_idle(&mut self, ctx: &Context<'_>, used_ms: u64) {
        let idle_ms = ctx.agreed_ms.saturating_sub(used_ms);
        let check_ms = self.settings.key_grace_ends_ms(ctx.now_ms.saturating_sub(idle_ms));
        let reason =
            format!("{} shows a use of the old key at {}", self.provider.kind.api().title(), shown(used_ms));
        if let Some(old) = self.old() {
            old.check_ms = check_ms.max(ctx.now_ms + 1);
            old.waits_for = vec![reason];
        }
    }

    /// Makes the key that was to be revoked the rotation's present key again, with the value that it has now.
    fn take_back(&mut self, ctx: &Context<'_>) {
        let Progress { token, old_id, .. } = &self.progress;
        self.key.old.retain(|old| old.made.token != *token);
        if let Some(present) = &self.foreign {
            let fields = to_fields(json!({ VALUE: present.value(), ID: old_id }));
            self.key.made = Some(Made::new(ctx, token, fields, VALUE));
        }
    }

    fn describe_refusal(&self, response: &ExternalResponse) -> String {
        let (action, is_by_admin) = match self.progress.call {
            Call::Identify | Call::Probe(_) => ("a test of the present key", false),
            Call::Test => ("a test of the new key", false),
            Call::List(_) | Call::Find => ("the listing of keys", true),
            Call::Guardrails(_) | Call::Assign(_) => ("the copying of guardrails", true),
            Call::Create => ("the creation of a key", true),
            Call::Delete => ("the deletion of the old key", true),
        };
        let status = response.status;

        // The text of a 401 may quote a part of the key, which no redaction would find.
        let reason = match status {
            401 if is_by_admin => {
                "the admin key is not accepted: give another with 'conclave key rotate -provider'".to_owned()
            }
            401 => "the key is not accepted".to_owned(),
            _ => {
                let (present, new) = (self.present(), self.field(VALUE));
                let secrets = json!([self.provider.admin_key.as_str(), present.as_str(), new.as_str()]);
                webhook::redacted_reason(&response.body, &[WipedValue(secrets)])
            }
        };
        format!("{} answered {action} with status {status}: {reason}", self.provider.kind.api().title())
    }
}

/// Returns the page after one that has `length` items.
fn following(page: &Page, length: usize, after: String) -> Result<Page, String> {
    if page.number >= PAGES_MAX {
        return Err(format!("the provider's list has more than {PAGES_MAX} pages: use a smaller account"));
    }
    Ok(Page { number: page.number + 1, offset: page.offset + length, after })
}
