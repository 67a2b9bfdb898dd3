//! The steps of a rotation, as the leader takes them.

use conclave_credentials::password;
use conclave_credentials::schedule::Schedule;
use conclave_kernel::backend::Engines;
use conclave_kernel::context::new_uuid;
use conclave_kernel::due::{self, Entry};
use conclave_kernel::external_call::{ExternalRequest, ExternalResult};
use conclave_kernel::failing::Failure;
use conclave_kernel::outbound::Outbound;
use conclave_kernel::{Context, Error, Mount, MountTable, Stored, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_proto::variable;
use conclave_proto::wire::RECORD_BYTES_MAX;
use zeroize::Zeroizing;

use super::key::{Place, Projects};
use super::settings::Settings;
use super::webhook::{self, Message, Step, Verdict};
use super::{AREA, Fields, Retiring, Rotation, Run, delete_record, following, load, put};
use crate::v2::expansion::NOT_ROTATED;
use crate::v2::value::Value;
use crate::v2::{Author, Meta, Slot, data, referrers};
use crate::wiped::WipedValue;

/// Time after which a step is retried if its response was never recorded, in milliseconds. It is longer than
/// a request can take.
pub const REPEAT_MS: u64 = due::ANSWER_MS_MAX + 3_000;
/// Maximum pause before a failed step is retried, or a failed rotation begins again.
const PAUSE_MS_MAX: u64 = 10 * 60 * 1_000;
/// Maximum size of the JSON text of a rotated secret, in bytes. A rotation keeps two such texts in one
/// record, as strings in which every character may need an escape.
const FIELDS_BYTES_MAX: usize = 128 * 1024;
const LACKS_KEY: &str =
    "the new value lacks a key, and other secrets refer to this one: have the webhook keep all keys";
const EXPOSED: &str = "the key is no longer guarded as it was, so a new value would get further than intended: guard it as \
    before, or end the rotation with -stop and set it up anew";
const _: () = assert!(4 * FIELDS_BYTES_MAX < RECORD_BYTES_MAX);

/// Identifies a rotation, and the secret that it rotates.
pub struct Target<'a> {
    pub mount: &'a Mount,
    pub name: &'a str,
    /// The secret's path, or `None` if the secret is gone or no longer rotated.
    pub path: Option<SecretPath>,
    /// Set if only one key is rotated. That key then stands for the secret.
    key: Option<Place>,
}

/// The current version of a rotated secret.
pub struct CurrentVersion {
    pub version: u64,
    pub value: Value,
    pub is_used_by_clouds: bool,
}

impl CurrentVersion {
    /// Returns the next value with these fields, or the reason why it cannot be used. A rotation runs unattended, so it
    /// must not change the form in which the clouds' clients get the value.
    pub fn next(&self, fields: &[u8], is_by_aws: bool) -> Result<Value, String> {
        if self.value.has_references {
            return Err(NOT_ROTATED.to_owned());
        }

        let next = self.value.with_new_credential(fields.to_vec().into());
        self.check_variables(&next)?;
        if !is_by_aws && !self.is_used_by_clouds {
            return Ok(next);
        }
        match self.value.change_of_form(&next) {
            None => Ok(next),
            Some(change) => Err(format!(
                "the secret's readers would get {change}: write the secret as a JSON object first, or have a webhook \
                 answer createSecret with only the field \"value\", binary data in base64"
            )),
        }
    }

    /// Refuses a next value with a key that cannot be an environment variable, because `conclave run` would leave the key
    /// out. A key that cannot be a variable already is not meant to be one.
    fn check_variables(&self, next: &Value) -> Result<(), String> {
        let Ok(present) = WipedValue::parse(&self.value.json) else { return Ok(()) };
        let Ok(next) = WipedValue::parse(&next.json) else { return Ok(()) };
        for (key, value) in next.0.as_object().into_iter().flatten() {
            let was_unfit =
                present.0.get(key).is_some_and(|earlier| variable::check_field(key, earlier).is_err());
            if !was_unfit && let Err(reason) = variable::check_field(key, value) {
                return Err(format!("a key of the new value could not be an environment variable: {reason}"));
            }
        }
        Ok(())
    }
}

impl<'a> Target<'a> {
    pub fn new(mount: &'a Mount, name: &'a str) -> Self {
        let path = name.strip_prefix(AREA).and_then(|path| path.strip_prefix('/'));
        Self { mount, name, path: path.and_then(|path| SecretPath::parse(path).ok()), key: None }
    }

    fn of(mount: &'a Mount, name: &'a str, rotation: &Rotation) -> Result<Self, Error> {
        let Some(key) = &rotation.key else { return Ok(Self::new(mount, name)) };
        Ok(Self { mount, name, path: Some(key.place.secret(mount)?), key: Some(key.place.clone()) })
    }

    pub fn meta(&self, ctx: &Context<'_>) -> Result<Option<Meta>, Error> {
        let Some(path) = &self.path else { return Ok(None) };
        Ok(Slot::load(ctx, self.mount, path)?.meta)
    }

    /// Writes the secret's next version without needing approval, and returns its number. The version gets
    /// the ID `id` unless another version already has it.
    pub fn put_version(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        value: &Value,
        id: Option<String>,
    ) -> Result<u64, Error> {
        if let Some(key) = &self.key {
            return key.write_secret(ctx, txn, self.mount, value);
        }
        let mount = self.mount.approved();
        let slot = Slot::load(ctx, &mount, self.path.as_ref().ok_or(Error::NotFound)?)?;
        let (plan, meta) = data::next_version(ctx, slot, value, id.as_deref(), &Author::rotation())?;
        txn.append(plan.txn);
        Ok(meta.current())
    }

    /// Whether `next` lacks a key of `present`, although other secrets refer to this one.
    fn takes_key_from_referrers(
        &self,
        ctx: &Context<'_>,
        present: &Value,
        next: &Value,
    ) -> Result<bool, Error> {
        let Some(path) = &self.path else { return Ok(false) };
        let (present, next) = (WipedValue::parse(&present.json)?, WipedValue::parse(&next.json)?);
        if present.0.as_object().into_iter().flatten().all(|(key, _)| next.0.get(key).is_some()) {
            return Ok(false);
        }

        let table = MountTable::load(ctx.view, ctx.barrier)?;
        referrers::has_referrers(ctx, &table, &[self.mount.path(), path.as_str()].concat())
    }

    /// Reads the current version. Returns `None` if it is deleted, or the secret was never written.
    pub fn present(&self, ctx: &Context<'_>) -> Result<Option<CurrentVersion>, Error> {
        if let Some(key) = &self.key {
            return key.as_secret(ctx, self.mount);
        }
        let Some(path) = &self.path else { return Ok(None) };
        let slot = Slot::load(ctx, self.mount, path)?;
        let version = slot.meta.as_ref().and_then(|meta| meta.version(meta.current()));
        let Some(version) = version.filter(|version| version.is_readable(ctx.now_ms)) else {
            return Ok(None);
        };
        let is_used_by_clouds = slot.meta.as_ref().is_some_and(Meta::is_used_by_clouds);
        let value = data::read_value(ctx, &slot, version.number)?;
        Ok(Some(CurrentVersion { version: version.number, value, is_used_by_clouds }))
    }
}

/// Plans the next step of a rotation that has fallen due.
pub fn fall_due(
    ctx: &mut Context<'_>,
    (engines, projects): (Engines, Projects),
    entry: &Entry,
    mount_uuid: &str,
    name: &str,
) -> Result<due::Step, Error> {
    // An entry of due work is stale unless the record stores its time. The exception is a secret that follows a static
    // role, because the role adds entries of its own.
    let owns_entry =
        |found: &Stored<Rotation>| found.value.due_ms == entry.due_ms || found.value.follows.is_some();
    let found = load(ctx, mount_uuid, name)?.filter(owns_entry);
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mount = table.iter().find(|mount| mount.uuid() == mount_uuid);
    let (Some(found), Some(mount)) = (found, mount) else {
        let mut txn = Txn::default();
        txn.delete(entry.key.clone());
        return Ok(due::Step::Commit(txn));
    };

    if found.value.follows.is_some() {
        return following::fall_due(ctx, engines, entry, &Target::new(mount, name), found);
    }
    let txn = mount.guarded_txn(ctx);
    advance(ctx, txn, (mount, name), found, projects)
}

/// Records the response to the request with this ID, and plans the next step.
pub fn on_response(
    ctx: &mut Context<'_>,
    projects: Projects,
    mount_uuid: &str,
    name: &str,
    id: &str,
    outcome: &ExternalResult,
) -> Result<due::Step, Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mount = table.iter().find(|mount| mount.uuid() == mount_uuid);
    let (Some(mut found), Some(mount)) = (load(ctx, mount_uuid, name)?, mount) else {
        return Ok(due::Step::Settled);
    };

    let rotation = &mut found.value;
    let target = Target::of(mount, name, rotation)?;
    let present = target.present(ctx)?;
    let Some(message) = message(rotation, present.as_ref()).filter(|message| message.id() == id) else {
        // The rotation has moved to another step, so this response is out of date.
        return Ok(due::Step::Settled);
    };
    let step = message.step;
    let verdict = if rotation.has_provider() {
        drop(message);
        rotation.provider_verdict(ctx, mount, outcome)?
    } else {
        let verdict = message.verdict(outcome);
        drop(message);
        Some(verdict)
    };

    let mut txn = mount.guarded_txn(ctx);
    rotation.is_asked = false;
    rotation.retry_ms = 0;
    let Some(verdict) = verdict else { return advance(ctx, txn, (mount, name), found, projects) };

    // A key's rotation never gives up a revocation, because no person is told the value.
    let may_give_up = rotation.key.is_none() || step != Step::Revoke;
    match (verdict, rotation.settings.is_function()) {
        (Verdict::Done(answer), false) => {
            rotation.complete(ctx, &mut txn, &target, present, step, &answer)?
        }
        (Verdict::Done(_), true) => {
            if let Some(reason) = rotation.complete_call(ctx, &target)? {
                rotation.retry_later(ctx.now_ms, reason);
            }
        }
        (Verdict::Refused(reason), false) if may_give_up => rotation.refuse(ctx.now_ms, step, reason),
        (Verdict::Refused(reason) | Verdict::Failed(reason), _) => rotation.retry_later(ctx.now_ms, reason),
    }
    advance(ctx, txn, (mount, name), found, projects)
}

/// Stores the rotation's progress, and returns the next request with it if one is due.
fn advance(
    ctx: &mut Context<'_>,
    mut txn: Txn,
    (mount, name): (&Mount, &str),
    mut found: Stored<Rotation>,
    projects: Projects,
) -> Result<due::Step, Error> {
    let uuid = mount.uuid();
    let rotation = &mut found.value;
    rotation.review_key(ctx, &mut txn, mount, projects)?;
    let target = &Target::of(mount, name, rotation)?;
    if rotation.settings.is_random {
        rotation.advance_random(ctx, &mut txn, target)?;
        rotation.review_key(ctx, &mut txn, mount, projects)?;
    }

    // A pass can change the state without giving a request, so repeat while something is due.
    let mut request = None;
    while !rotation.settings.is_random && !rotation.is_over(ctx, target) && rotation.next_ms() <= ctx.now_ms {
        request = rotation.next_request(ctx, target, projects)?;
        if request.is_some() {
            break;
        }
        rotation.review_key(ctx, &mut txn, mount, projects)?;
    }

    if rotation.is_over(ctx, target) {
        delete_record(ctx, &mut txn, uuid, name, &found);
        return Ok(due::Step::Commit(txn));
    }
    if request.is_some() {
        rotation.is_asked = true;
        rotation.retry_ms = ctx.now_ms + REPEAT_MS;
    }

    put(ctx, &mut txn, uuid, target.name, found)?;
    Ok(match request {
        Some(request) => due::Step::Blocked(txn, request.into()),
        None => due::Step::Commit(txn),
    })
}

/// Builds the message for the present step. Returns `None` if there is no run, and no value to revoke.
fn message<'r>(rotation: &'r Rotation, present: Option<&CurrentVersion>) -> Option<Message<'r>> {
    let bytes = |fields: &str| Zeroizing::new(fields.as_bytes().to_vec());
    let present = present.map_or_else(|| bytes("null"), |present| present.value.json.clone());
    let Some(run) = &rotation.run else {
        let Retiring { token, secret_id, fields, .. } = rotation.retiring.as_ref()?;
        let values = vec![("Current", present), ("Previous", bytes(fields))];
        return Some(Message { step: Step::Revoke, token, secret_id, values });
    };

    // `finishSecret` gets the same values as the earlier steps, although the new value is current by then.
    let replaced = rotation.retiring.as_ref().map_or(present, |replaced| bytes(&replaced.fields));
    let mut values = vec![("Current", replaced)];
    if let Some(pending) = &run.pending {
        values.push(("Pending", bytes(pending)));
    }

    // A function reads the values itself, through AWS's API.
    if rotation.settings.is_function() {
        values.clear();
    }
    Some(Message { step: run.step, token: &run.token, secret_id: &run.secret_id, values })
}

impl Rotation {
    /// Whether the rotation has ended and has nothing left to revoke, so that its record can be deleted.
    fn is_over(&self, ctx: &Context<'_>, target: &Target<'_>) -> bool {
        let has_ended = self.key.as_ref().map_or(target.path.is_none(), |key| key.is_over(ctx.now_ms));
        has_ended && self.run.is_none() && self.retiring.is_none()
    }

    fn has_provider(&self) -> bool {
        self.key.as_ref().is_some_and(|key| key.has_provider())
    }

    /// Returns the next request to the rotator, or `None` if there is none to send. May change the rotation's state in
    /// either case.
    fn next_request(
        &mut self,
        ctx: &mut Context<'_>,
        target: &Target<'_>,
        projects: Projects,
    ) -> Result<Option<ExternalRequest>, Error> {
        let present = target.present(ctx)?;
        if self.settings.is_function() {
            self.prepare_call(ctx, target)?;
        } else if self.run.is_none()
            && self.retiring.is_none()
            && self.may_begin(ctx, target.meta(ctx)?.as_ref())
        {
            self.begin(ctx, target, present.as_ref());
        }
        if self.run.as_ref().is_some_and(|run| run.is_cancelled && run.step != Step::Create) {
            self.give_up(ctx.now_ms);
            return Ok(None);
        }

        let version = present.as_ref().map(|present| present.version);
        // A run is not abandoned during `createSecret`, because the value that the webhook makes must be
        // known before it can be revoked.
        let is_overtaken =
            |run: &Run| matches!(run.step, Step::Set | Step::Test) && version != Some(run.version);
        if self.run.as_ref().is_some_and(is_overtaken) && !self.settings.is_function() {
            self.abandon_for_version(ctx, version);
            return Ok(None);
        }

        let Some(message) = message(self, present.as_ref()) else { return Ok(None) };
        if let Some(key) = &self.key {
            let id = message.id();
            return match key.check_author(ctx, target.mount, projects)? {
                None if key.has_provider() => self.provider_request(ctx, target.mount, &id),
                None => {
                    Ok(Some(Outbound::load(ctx)?.restrict(message.request(ctx, &self.settings.address)?)))
                }
                Some(reason) => {
                    self.is_asked = false;
                    self.retry_later(ctx.now_ms, reason);
                    Ok(None)
                }
            };
        }
        let Some(named) = &self.settings.named else {
            return message.request(ctx, &self.settings.address).map(Some);
        };
        if let Some(address) = named.address(ctx, target.mount)? {
            return message.request(ctx, &address).map(Some);
        }

        let reason = format!("rotators/{} was deleted: register it again, with the same type", named.name);
        self.is_asked = false;
        self.retry_later(ctx.now_ms, reason);
        Ok(None)
    }

    /// Returns the earliest time for the next rotation, or 0 if nothing postpones it. With AWS's rate
    /// schedules, a value that somebody has written counts as a rotation.
    pub fn postponed_ms(&self, ctx: &Context<'_>, meta: &Meta) -> u64 {
        let schedule = &self.settings.schedule;
        let is_rate = matches!(schedule, Schedule::Aws(_)) && schedule.period_s().is_some();
        if is_rate && !self.is_requested && self.failure.is_none() {
            schedule.next_ms(ctx, meta.written_ms()).unwrap_or_default()
        } else {
            0
        }
    }

    /// Whether the rotation that is due may begin now. If not, this plans the next one.
    pub fn may_begin(&mut self, ctx: &Context<'_>, meta: Option<&Meta>) -> bool {
        let is_open = self.settings.schedule.is_open(self.planned_ms, ctx.now_ms);
        let Some(meta) = meta.filter(|meta| is_open && meta.deleted_ms == 0) else {
            self.take_token();
            self.plan_next(ctx);
            return false;
        };

        let postponed_ms = self.postponed_ms(ctx, meta);
        if postponed_ms > ctx.now_ms {
            self.planned_ms = postponed_ms;
            self.begins_ms = postponed_ms;
        }
        postponed_ms <= ctx.now_ms
    }

    /// Takes the token that a request has chosen for the next rotation, if any.
    pub fn take_token(&mut self) -> Option<String> {
        self.aws.as_mut()?.next_token.take()
    }

    /// Returns the token for a rotation that begins now: the one that a request has chosen, or else a new
    /// one.
    pub fn next_token(&mut self, ctx: &mut Context<'_>) -> String {
        self.take_token().unwrap_or_else(|| new_uuid(ctx))
    }

    /// Begins a webhook's rotation, or records a failure if the current version cannot be rotated.
    fn begin(&mut self, ctx: &mut Context<'_>, target: &Target<'_>, present: Option<&CurrentVersion>) {
        let usable = match (present, &target.path) {
            _ if self.key.as_ref().is_some_and(|key| key.is_exposed) => Err(EXPOSED.to_owned()),
            (Some(present), Some(path)) if present.value.json.len() <= FIELDS_BYTES_MAX => {
                Ok((present, path))
            }
            (Some(_), _) => Err(format!("the secret has more than {FIELDS_BYTES_MAX} bytes")),
            (None, _) => Err("the secret's current version is deleted: write a new one".to_owned()),
        };

        match usable {
            Ok((present, path)) => {
                self.run = Some(Run {
                    token: self.next_token(ctx),
                    secret_id: format!("{}{}", target.mount.path(), path.as_str()),
                    version: present.version,
                    step: Step::Create,
                    pending: None,
                    is_cancelled: false,
                });
            }
            Err(message) => self.begins_ms = ctx.now_ms + self.note_failure(ctx.now_ms, message),
        }
    }

    /// Abandons the rotation because somebody has written or deleted the secret meanwhile. Their change
    /// stays.
    fn abandon_for_version(&mut self, ctx: &Context<'_>, version: Option<u64>) {
        self.give_up(ctx.now_ms);
        let reason = match version {
            _ if self.key.is_some() => "the key was changed meanwhile, and that change is kept".to_owned(),
            Some(version) => format!("version {version} was written meanwhile, and is kept"),
            None => "the version that was to be replaced was deleted meanwhile".to_owned(),
        };
        self.note(ctx.now_ms, None, Some(reason));
        self.recover();
        self.plan_next(ctx);
    }

    /// Records that the webhook has completed a step, and moves to the next.
    fn complete(
        &mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        target: &Target<'_>,
        present: Option<CurrentVersion>,
        step: Step,
        answer: &[u8],
    ) -> Result<(), Error> {
        match (step, self.run.as_mut()) {
            (Step::Create, Some(_)) => self.accept_new_value(ctx, target, present, answer)?,
            (Step::Set, Some(run)) => run.step = Step::Test,
            (Step::Test, Some(_)) => match self.publish(ctx, txn, target, present) {
                Ok(()) => {}
                Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
                Err(error) => {
                    self.retry_later(ctx.now_ms, format!("the new value cannot be stored: {error}"))
                }
            },
            (Step::Finish, Some(_)) => self.finish(ctx.now_ms),
            _ => {
                // The rotator has revoked the earlier value. A failure stays listed if it has delayed the next
                // rotation.
                self.note_revoked();
                if self.begins_ms == self.planned_ms {
                    self.recover();
                }
            }
        }
        Ok(())
    }

    /// Ends a run whose new value is in use.
    pub fn finish(&mut self, now_ms: u64) {
        let version = self.run.take().map(|run| run.version);
        self.recover();
        self.note(now_ms, version, None);
    }

    /// Takes the new value from the webhook's response to `createSecret`, or generates one, and moves the run
    /// to `setSecret`.
    fn accept_new_value(
        &mut self,
        ctx: &mut Context<'_>,
        target: &Target<'_>,
        present: Option<CurrentVersion>,
        answer: &[u8],
    ) -> Result<(), Error> {
        let is_by_aws = self.aws.is_some();
        let fields =
            new_fields(ctx, &self.settings, present.as_ref(), answer, is_by_aws).and_then(|fields| {
                target
                    .key
                    .as_ref()
                    .map_or(Ok(()), |key| key.check_new_value(ctx, present.as_ref(), &fields))?;
                Ok(fields)
            });
        let fields = match fields {
            Ok(fields) => fields,
            Err(reason) => {
                self.refuse(ctx.now_ms, Step::Create, reason);
                return Ok(());
            }
        };
        let mut refusal = None;
        if let Some(present) = &present {
            refusal = match present.next(fields.as_bytes(), is_by_aws) {
                Ok(next) => {
                    target.takes_key_from_referrers(ctx, &present.value, &next)?.then(|| LACKS_KEY.to_owned())
                }
                Err(reason) => Some(reason),
            };
        }
        if let Some(key) = &target.key
            && !self.has_provider()
        {
            refusal = refusal.or_else(|| key.check_only_field(&fields));
        }

        // The value may now exist at the service, so it is recorded first, and revoked if it cannot be used.
        let Some(run) = &mut self.run else { return Ok(()) };
        run.pending = Some(fields);
        run.step = Step::Set;
        if !run.is_cancelled
            && let Some(reason) = refusal
        {
            self.refuse(ctx.now_ms, Step::Create, reason);
        }
        Ok(())
    }

    /// Makes the new value the secret's next version, unless somebody else has written one.
    fn publish(
        &mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        target: &Target<'_>,
        present: Option<CurrentVersion>,
    ) -> Result<(), Error> {
        let (Some(run), Some(present)) = (&mut self.run, present) else {
            return Ok(());
        };
        if present.version != run.version {
            return Ok(());
        }
        let Some(pending) = run.pending.clone() else { return Ok(()) };

        let id = self.aws.as_ref().map(|_| run.token.clone());
        let value = present.value.with_new_credential(pending.as_bytes().to_vec().into());
        run.version = target.put_version(ctx, txn, &value, id)?;
        run.step = Step::Finish;

        let (token, version) = (run.token.clone(), run.version);
        self.completed = Some((token.clone(), version));

        // The replaced value stays valid for the grace period.
        self.retiring = Some(Retiring {
            token: run.token.clone(),
            secret_id: run.secret_id.clone(),
            fields: to_fields(present.value.json)?,
            ends_ms: self.settings.grace_ends_ms(ctx.now_ms),
        });
        self.note_new_key(ctx, &token, pending, version);
        self.plan_next(ctx);
        Ok(())
    }

    /// Records that a step cannot be done, and will not be retried.
    pub fn refuse(&mut self, now_ms: u64, step: Step, reason: String) {
        let version = self.run.as_ref().map(|run| run.version);
        match step {
            Step::Create if self.run.as_ref().is_some_and(|run| run.is_cancelled) => self.run = None,
            Step::Create | Step::Set | Step::Test => {
                self.give_up(now_ms);
                self.note(now_ms, None, Some(reason.clone()));
                self.begins_ms = now_ms + self.note_failure(now_ms, reason);
            }
            // The new value is already in use, so the rotation counts as completed.
            Step::Finish => {
                self.run = None;
                self.recover();
                self.note(now_ms, version, Some(reason));
            }
            Step::Revoke => {
                self.retiring = None;
                self.note(now_ms, None, Some(reason));
            }
        }
    }

    pub fn retry_later(&mut self, now_ms: u64, reason: String) {
        self.retry_ms = now_ms + self.note_failure(now_ms, reason);
    }

    /// Records a failure, and returns the pause until the next attempt, in milliseconds.
    pub fn note_failure(&mut self, now_ms: u64, message: String) -> u64 {
        Failure::note(&mut self.failure, now_ms, message, PAUSE_MS_MAX)
    }

    /// Marks the present failure as over.
    pub fn recover(&mut self) {
        self.ended_failure = self.failure.take().or(self.ended_failure.take());
    }
}

/// Returns the secret's fields with the new value, which comes from the webhook's response or else is
/// generated here.
fn new_fields(
    ctx: &mut Context<'_>,
    settings: &Settings,
    present: Option<&CurrentVersion>,
    answer: &[u8],
    is_by_aws: bool,
) -> Result<Fields, String> {
    let current = present.map_or(b"null".as_slice(), |present| &present.value.json);
    let fields = match webhook::new_fields(current, answer)? {
        Some(fields) => fields,
        None => {
            let made =
                password::generate(ctx, &settings.password_policy).map_err(|error| error.to_string())?;
            let is_text = present.is_some_and(|present| {
                present.value.is_one_text() && (is_by_aws || present.is_used_by_clouds)
            });
            let field = if is_text { "value" } else { &settings.field };
            let fields = webhook::with_field(current, field, &made)?;

            // A generated value has not reached any service yet. So if it cannot be used, it is refused before it is
            // recorded.
            if let Some(present) = present {
                present.next(&fields, is_by_aws)?;
            }
            fields
        }
    };

    if fields.len() > FIELDS_BYTES_MAX {
        return Err(format!("the new value has more than {FIELDS_BYTES_MAX} bytes"));
    }
    to_fields(fields).map_err(|error| error.to_string())
}

fn to_fields(json: Zeroizing<Vec<u8>>) -> Result<Fields, Error> {
    std::str::from_utf8(&json).map(|text| Zeroizing::new(text.to_owned())).map_err(|_| stored::unknown())
}
