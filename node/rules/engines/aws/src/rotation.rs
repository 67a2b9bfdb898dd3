//! `config/rotate-root`: replaces the key with which the cluster acts.
//!
//! ```text
//! the user has one key -> Creating -> Trying: the new key works -> it is used -> Deleting: the old key is gone
//! ```
//!
//! Each stage is recorded as due work before its request goes to AWS. So if the client's request is interrupted, the
//! leader finishes the rotation. AWS generates the secret, so a key is useless if the response that contains it is
//! lost. Such a key is recognised by its creation time, and deleted.

use conclave_credentials::{connection, memo, records};
use conclave_kernel::backend::{Engines, Schedule};
use conclave_kernel::due::{Entry, Step};
use conclave_kernel::external_change::{ChangeResult, ExternalChange, INTENT_MS};
use conclave_kernel::failing::Failure;
use conclave_kernel::{
    Context, Error, Harm, HarmKind, Mount, MountTable, Plan, PlanOutcome, Reply, Request, fields,
};
use conclave_proto::log::Txn;
use conclave_schema::field::Field;
use conclave_schema::payload::FieldGroup;
use conclave_schema::{Payload, Response};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::NAME;
use crate::root::{self, IAM, Key, Root, Rotation, Stage};
use crate::statement::{self, AwsResponse, Form};

/// Time after the start of a rotation at which a new key that AWS still refuses is given up. A key that was
/// created later than this does not belong to the rotation.
const SETTLED_MS: u64 = 5 * 60 * 1_000;
const PAUSE_MS_MAX: u64 = 10 * 60 * 1_000;

/// The request that was sent to AWS.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum AwsRequest {
    /// Lists the keys, to see whether there is room for a second key.
    Room,
    /// Creates the new key.
    Create,
    /// Lists the keys, to see whether a key was created.
    Search,
    /// Logs in with the new key.
    Try,
    /// Deletes the key that is not needed any more.
    Delete,
}

/// The state that is passed to the decision about AWS's response.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Memo {
    /// When the rotation began, which identifies it. 0 before the rotation is recorded.
    began_ms: u64,
    request: AwsRequest,
}

/// The effect of AWS's response on the rotation.
enum Progress {
    /// The stage has changed.
    Continue,
    /// The rotation is over.
    Done,
    /// The creation failed, so there is no new key.
    Refused(String),
    /// The step failed, and will be retried.
    Failed(String),
    /// The response does not belong to the recorded stage.
    Outdated,
}

/// Builds the change for one step of a rotation.
fn build_change(root: &Root, mount_uuid: &str, memo: Memo) -> Box<ExternalChange> {
    let stage = root.rotation.as_ref().map(|rotation| &rotation.stage);
    let (system, statement) = match (memo.request, stage) {
        (AwsRequest::Create, _) => {
            (root.system(mount_uuid, IAM), Form::new("CreateAccessKey").into_statement())
        }
        (_, Some(Stage::Trying(new))) => {
            (root.system_with(format!("{mount_uuid}/trial"), IAM, new), statement::compound("try-key", ""))
        }
        (_, Some(Stage::Deleting(id))) => {
            (root.system(mount_uuid, IAM), statement::compound("delete-key", id))
        }
        _ => (root.system(mount_uuid, IAM), Form::new("ListAccessKeys").into_statement()),
    };
    statement::change(system, vec![statement], &memo)
}

/// Returns the step that continues a recorded stage. For `Creating`, that is a search for the key, because AWS is never
/// asked twice to create one.
fn next_step(rotation: &Rotation) -> Memo {
    let request = match rotation.stage {
        Stage::Creating => AwsRequest::Search,
        Stage::Trying(_) => AwsRequest::Try,
        Stage::Deleting(_) => AwsRequest::Delete,
    };
    Memo { began_ms: rotation.began_ms, request }
}

/// Applies AWS's response to the recorded rotation. Once the new key has proven to work, it replaces
/// `root.key`.
fn advance(root: &mut Root, memo: Memo, changed: &ChangeResult, now_ms: u64) -> Progress {
    let Memo { began_ms, request } = memo;

    // The response to the creation belongs to the stage `Creating`, just as the response to a search does.
    let step =
        if request == AwsRequest::Create { Memo { request: AwsRequest::Search, ..memo } } else { memo };
    let Some(rotation) = root.rotation.as_mut().filter(|rotation| next_step(rotation) == step) else {
        return Progress::Outdated;
    };

    let response = AwsResponse::last(changed);
    rotation.stage = match (&changed.result, &rotation.stage) {
        (Err(message), _) if request == AwsRequest::Create && !changed.is_unanswered => {
            root.rotation = None;
            return Progress::Refused(message.clone());
        }
        // AWS still refuses the new key long after its creation, so the key is given up.
        (Err(_), Stage::Trying(new)) if changed.is_login_refused && now_ms > began_ms + SETTLED_MS => {
            Stage::Deleting(new.id.clone())
        }
        (Err(message), _) => return Progress::Failed(message.clone()),
        (Ok(()), Stage::Creating) if request == AwsRequest::Create => match response.key() {
            Some((id, secret)) => Stage::Trying(Key {
                id: id.to_owned(),
                secret: secret.to_owned().into(),
                is_given: false,
                since_ms: now_ms,
            }),
            None => return Progress::Failed("the answer has no key".to_owned()),
        },
        // The search has listed the keys. A key of this rotation is useless, because its secret is lost.
        (Ok(()), Stage::Creating) => {
            let is_own =
                |created| fields::moment_ms_of(&json!(created)).is_some_and(|ms| ms <= began_ms + SETTLED_MS);
            let mut keys = response.all("AccessKeyId").zip(response.all("CreateDate"));
            let Some((lost, _)) = keys.find(|(id, created)| *id != root.key.id && is_own(*created)) else {
                root.rotation = None;
                return Progress::Done;
            };
            Stage::Deleting(lost.to_owned())
        }
        (Ok(()), Stage::Trying(new)) => {
            let old = std::mem::replace(&mut root.key, new.clone());
            Stage::Deleting(old.id)
        }
        (Ok(()), Stage::Deleting(_)) => {
            root.rotation = None;
            return Progress::Done;
        }
    };
    Progress::Continue
}

/// Records a failed step, and plans its retry.
fn note_failure(rotation: &mut Rotation, now_ms: u64, message: &str) {
    let pause_ms = Failure::note(&mut rotation.failure, now_ms, message.to_owned(), PAUSE_MS_MAX);
    // A search now could overtake a creation that is still running.
    let earliest_ms =
        if matches!(rotation.stage, Stage::Creating) { rotation.began_ms + INTENT_MS } else { 0 };
    rotation.due_ms = earliest_ms.max(now_ms + pause_ms);
}

/// Checks that a rotation can begin. `listed` has the user's keys, once AWS has listed them.
///
/// # Errors
/// [`Error::Invalid`]: there is no key to rotate, a rotation is unfinished, or the user has a second key.
fn check_room(root: &Root, listed: Option<&ChangeResult>) -> Result<(), Error> {
    if root.key.id.is_empty() {
        return Err(Error::invalid("config/root has no access_key and secret_key that could be rotated"));
    }
    if root.rotation.is_some() {
        return Err(Error::invalid(
            "an earlier rotation is not finished yet: read config/root for the reason",
        ));
    }

    let Some(listed) = listed else { return Ok(()) };
    if let Err(message) = &listed.result {
        return Err(Error::upstream(format!("the key was not rotated: {message}")));
    }
    if !AwsResponse::last(listed).all("AccessKeyId").eq([root.key.id.as_str()]) {
        return Err(Error::invalid(
            "the user has a second access key, and AWS allows no third: delete it first",
        ));
    }
    Ok(())
}

/// Returns the harm of deleting a key that another mount acts with.
fn shared_key_harm(ctx: &Context<'_>, mount: &Mount, key: &Key) -> Result<Option<Harm>, Error> {
    let table = MountTable::load_shared(ctx.view, ctx.barrier)?;
    for other in table.iter().filter(|other| other.engine_type() == NAME && other.uuid() != mount.uuid()) {
        if connection::load::<Root>(ctx, other.uuid())?.is_some_and(|found| found.value.key.id == key.id) {
            let text = "Another mount acts with the same access key, which the rotation deletes. Give each mount an \
                IAM user of its own first";
            return Ok(Some(Harm::new(HarmKind::BrokenCredentials, text)));
        }
    }
    Ok(None)
}

/// The body of a rotation has no fields. It is declared so that the server warns of any field that is sent.
pub struct RotationRequest;

impl FieldGroup for RotationRequest {
    const FIELDS: &'static [Field] = &[];
}

#[derive(Response)]
pub struct RotatedKey {
    /// The ID of the new key.
    access_key: String,
}

pub fn rotate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    _: Payload<'_, RotationRequest>,
) -> Result<PlanOutcome<RotatedKey>, Error> {
    let mut found = root::load_required(ctx, mount)?;
    let mut txn = mount.guarded_txn(ctx);
    let uuid = mount.uuid();
    let now_ms = ctx.now_ms;
    let before = found.value.rotation.clone();

    // The first pass asks whether the user has room for a second key.
    let Some(changed) = request.changed() else {
        check_room(&found.value, None)?;
        let mut change = build_change(&found.value, uuid, Memo { began_ms: 0, request: AwsRequest::Room });
        change.harms.extend(shared_key_harm(ctx, mount, &found.value.key)?);
        change.harms.extend(records::hold_harm(ctx, mount)?);
        change.ended_credential = Some(found.value.key.id.clone());
        return Ok(PlanOutcome::change(Txn::default(), change));
    };

    // The second pass records the rotation, and asks for the new key.
    let memo: Memo = memo::decode(changed)?;
    let due_ms = now_ms + INTENT_MS;
    if memo.request == AwsRequest::Room {
        check_room(&found.value, Some(changed))?;
        found.value.rotation =
            Some(Rotation { began_ms: now_ms, due_ms, stage: Stage::Creating, failure: None });
        root::put(ctx, &mut txn, uuid, None, &found)?;
        return Ok(PlanOutcome::change(
            txn,
            build_change(&found.value, uuid, Memo { began_ms: now_ms, request: AwsRequest::Create }),
        ));
    }

    // Each later pass records its progress, and then takes the next step or responds.
    let next = advance(&mut found.value, memo, changed, now_ms);
    match (&next, &mut found.value.rotation) {
        (Progress::Outdated, _) => {
            return Err(Error::invalid("config/root was changed meanwhile: check its key"));
        }
        (Progress::Failed(message), Some(rotation)) => note_failure(rotation, now_ms, message),
        (_, Some(rotation)) => rotation.due_ms = due_ms,
        (_, None) => {}
    }
    root::put(ctx, &mut txn, uuid, before.as_ref(), &found)?;

    let refusal = match (next, &found.value.rotation) {
        (Progress::Refused(message), _) => format!("the key was not rotated: {message}"),
        (Progress::Failed(message), _) => {
            format!("the rotation is not finished, and is tried again: {message}")
        }
        (_, Some(rotation)) => {
            return Ok(PlanOutcome::change(txn, build_change(&found.value, uuid, next_step(rotation))));
        }
        (_, None) => {
            let reply = Reply::of(&RotatedKey { access_key: found.value.key.id });
            return Ok(Plan { txn, reply }.into());
        }
    };
    Ok(PlanOutcome::Denied(txn, Error::upstream(refusal)))
}

/// Finishes the rotations that requests have left unfinished.
pub struct UnfinishedRotations;

impl Schedule for UnfinishedRotations {
    fn fall_due(
        &self,
        ctx: &mut Context<'_>,
        _engines: Engines,
        entry: &Entry,
        mount_uuid: &str,
        _name: &str,
        changed: Option<&ChangeResult>,
    ) -> Result<Step, Error> {
        let mut txn = Txn::default();
        let found = connection::load::<Root>(ctx, mount_uuid)?;
        let is_due =
            |root: &Root| root.rotation.as_ref().is_some_and(|rotation| rotation.due_ms == entry.due_ms);
        let Some(mut found) = found.filter(|found| is_due(&found.value)) else {
            // The entry is stale: the rotation is over, or is due at another time.
            txn.delete(entry.key.clone());
            return Ok(Step::Commit(txn));
        };

        let before = found.value.rotation.clone();
        let next = match changed {
            Some(changed) => advance(&mut found.value, memo::decode(changed)?, changed, ctx.now_ms),
            // If there is no response, or an outdated one, the recorded stage decides the next request.
            None => Progress::Outdated,
        };
        if let (Progress::Failed(message), Some(rotation)) = (&next, &mut found.value.rotation) {
            note_failure(rotation, ctx.now_ms, message);
        }
        if !matches!(next, Progress::Outdated) {
            root::put(ctx, &mut txn, mount_uuid, before.as_ref(), &found)?;
        }

        Ok(match (next, &found.value.rotation) {
            (Progress::Continue | Progress::Outdated, Some(rotation)) => {
                Step::change(txn, build_change(&found.value, mount_uuid, next_step(rotation)))
            }
            _ => Step::Commit(txn),
        })
    }

    fn is_requested(&self, _ctx: &Context<'_>, _mount_uuid: &str, _name: &str) -> Result<bool, Error> {
        Ok(true)
    }

    fn rotation_path(&self, _ctx: &Context<'_>, mount: &Mount, _name: &str) -> Result<String, Error> {
        Ok(format!("{}config/root", mount.path()))
    }
}
