//! The record of a request. Backups do not contain it, so a restore neither reopens a request nor forgets
//! one.

use conclave_access::identity::ResolvedEntity;
use conclave_api::teams::{Approval, ApprovalKind, ApprovalState, RequestedShare};
use conclave_kernel::credential::Maker;
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::{DAY_MS, time_text};
use conclave_kernel::{Context, Error, MountTable, stored};
use conclave_kv::proposal::Proposal;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::actor::Actor;
use crate::project::Project;
use crate::project::share::ShareChange;

/// How long a request waits for a decision.
pub const PENDING_MS: u64 = 7 * DAY_MS;
/// How long a request is stored after its creation.
pub const KEPT_MS: u64 = 90 * DAY_MS;

#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The project's name, a hyphen, and random characters.
    pub id: String,
    pub project: String,
    pub environment: String,
    pub subject: Subject,
    pub reason: String,
    pub is_emergency: bool,
    pub requester: String,
    /// The requester's entity ID. Empty for an emergency change by a token without an entity.
    pub requester_id: String,
    /// The maker of whatever the request grants: the requester, and after an approval also the approver.
    #[serde(default)]
    pub maker: Maker,
    /// Whether the requester had a role in the project. If so, an approval requires that they still have one.
    pub is_of_member: bool,
    pub created_ms: u64,
    /// The state that was last written. Time may have changed it since: see [`Request::state`].
    pub written_state: ApprovalState,
    /// Who approved, refused or cancelled the request, and when.
    pub decided: Option<Step>,
    /// Who ended the access early, and when.
    pub ended: Option<Step>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    Access {
        ttl_s: u32,
    },
    /// A change of secrets. Its proposal is a separate record, which lists need not open, and which expires
    /// when the request can no longer be approved.
    Change {
        secrets: Vec<String>,
    },
    /// The addition or removal of a share. Stored since format 9.
    Share(ShareChange),
    /// The addition of a sync. Its settings are a separate record. Stored since format 11.
    Sync {
        destination: String,
    },
}

#[derive(Serialize, Deserialize)]
pub struct Step {
    pub by: String,
    pub at_ms: u64,
    pub comment: String,
}

impl Request {
    pub fn key(ctx: &Context<'_>, project: &Project, id: &str) -> Vec<u8> {
        ctx.barrier.key(Kind::Request, [project.id.as_str(), id])
    }

    /// Visits a project's requests, in arbitrary order.
    pub fn each(
        ctx: &Context<'_>,
        project: &Project,
        mut visit: impl FnMut(Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        each_stored(ctx, project, |request| visit(request.with_present_names(ctx, project)?))
    }

    /// Updates the names in the request, because projects and environments may have been renamed since it was
    /// stored.
    pub fn with_present_names(mut self, ctx: &Context<'_>, project: &Project) -> Result<Self, Error> {
        self.project.clone_from(&project.name);
        if let Ok(environment) = project.environment(&self.environment) {
            self.environment.clone_from(&environment.name);
        }
        if self.is_pending(ctx.now_ms)
            && let Subject::Share(change) = &mut self.subject
        {
            change.follow_moves(ctx)?;
        }
        Ok(self)
    }

    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, project: &Project) -> Result<(), Error> {
        if matches!(self.subject, Subject::Sync { .. }) && self.written_state != ApprovalState::Pending {
            txn.delete(sync_key(ctx, &self.id));
        }
        let key = Self::key(ctx, project, &self.id);
        stored::put(ctx, txn, &key, &self.id, self, self.created_ms + KEPT_MS)
    }

    /// Loads the request's proposal. Returns `None` if the request is about access or a share, or if the
    /// proposal has expired.
    pub fn proposal(&self, ctx: &Context<'_>) -> Result<Option<Proposal>, Error> {
        let key = ctx.barrier.key(Kind::Proposal, [self.id.as_str()]);
        let Some(mut found) = stored::load::<Proposal>(ctx.view, ctx.barrier, &key, ctx.now_ms)? else {
            return Ok(None);
        };
        found.value.follow_moves(&MountTable::load(ctx.view, ctx.barrier)?);
        Ok(Some(found.value))
    }

    pub fn put_proposal(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        proposal: &Proposal,
    ) -> Result<(), Error> {
        let key = ctx.barrier.key(Kind::Proposal, [self.id.as_str()]);
        let kept_ms = if self.written_state == ApprovalState::Pending { PENDING_MS } else { KEPT_MS };
        stored::put(ctx, txn, &key, &self.id, proposal, self.created_ms + kept_ms)
    }

    /// Returns the request's API path.
    pub fn path(&self) -> String {
        format!("sys/projects/{}/requests/{}", self.project, self.id)
    }

    pub fn is_change(&self) -> bool {
        !matches!(self.subject, Subject::Access { .. })
    }

    pub fn is_of(&self, actor: &Actor<'_>) -> bool {
        actor.entity().is_some_and(|entity| entity.ids().any(|id| *id == self.requester_id))
    }

    /// Loads the requester. Returns `None` if their entity was deleted or is disabled.
    pub fn person(&self, ctx: &Context<'_>) -> Result<Option<ResolvedEntity>, Error> {
        Ok(ResolvedEntity::load(ctx.view, ctx.barrier, &self.requester_id)?
            .filter(|person| !person.entity.disabled))
    }

    pub fn pending_until_ms(&self) -> u64 {
        self.created_ms + PENDING_MS
    }

    pub fn is_pending(&self, now_ms: u64) -> bool {
        self.written_state == ApprovalState::Pending && now_ms < self.pending_until_ms()
    }

    /// Returns when the granted access ends, or `None` if no access was granted or somebody has cancelled it.
    pub fn granted_until_ms(&self) -> Option<u64> {
        match (&self.subject, self.written_state, &self.decided) {
            (Subject::Access { ttl_s }, ApprovalState::Active, Some(step)) => {
                Some(step.at_ms + u64::from(*ttl_s) * 1_000)
            }
            _ => None,
        }
    }

    /// Whether the request is pending, or its access has not ended yet. Access that is only suspended, as
    /// while a login reports no group, can be cancelled too.
    pub fn can_be_cancelled(&self, now_ms: u64) -> bool {
        self.is_pending(now_ms) || self.granted_until_ms() > Some(now_ms)
    }

    /// Returns the request's present state. Access counts as active only while the requester's tokens really
    /// have it.
    pub fn state(&self, ctx: &Context<'_>) -> Result<ApprovalState, Error> {
        let has_it = |person: ResolvedEntity| person.timed.iter().any(|access| access.id == self.id);
        Ok(match self.written_state {
            ApprovalState::Pending if !self.is_pending(ctx.now_ms) => ApprovalState::Expired,
            ApprovalState::Active
                if self.granted_until_ms() <= Some(ctx.now_ms) || !self.person(ctx)?.is_some_and(has_it) =>
            {
                ApprovalState::Ended
            }
            state => state,
        })
    }

    /// Returns the part of a response that is the same for all readers.
    pub fn show(&self, state: ApprovalState, now_ms: u64) -> Approval {
        let (kind, ttl_s, secrets) = match &self.subject {
            Subject::Access { ttl_s } => (ApprovalKind::Access, Some(ttl_s), &[][..]),
            Subject::Change { secrets } => (ApprovalKind::Change, None, &secrets[..]),
            Subject::Share(_) | Subject::Sync { .. } => (ApprovalKind::Change, None, &[][..]),
        };
        let share = match &self.subject {
            Subject::Share(change) => {
                Some(RequestedShare { path: change.shared.shown(), remove: change.removes, warning: None })
            }
            _ => None,
        };
        let sync = match &self.subject {
            Subject::Sync { destination } => Some(destination.clone()),
            _ => None,
        };

        let decided = self.decided.as_ref();
        let ended = self.ended.as_ref();
        // If the access has ended early with a membership, its end time is unknown.
        let planned_ms =
            self.granted_until_ms().filter(|ends_ms| state == ApprovalState::Active || *ends_ms <= now_ms);

        Approval {
            id: self.id.clone(),
            project: self.project.clone(),
            environment: self.environment.clone(),
            kind: kind.into(),
            state: state.into(),
            reason: self.reason.clone(),
            emergency: self.is_emergency,
            requester: self.requester.clone(),
            requester_id: self.requester_id.clone(),
            creation_time: time_text(self.created_ms),
            ttl: ttl_s.copied(),
            secrets: secrets.to_vec(),
            share,
            sync,
            expire_time: (state == ApprovalState::Pending).then(|| time_text(self.pending_until_ms())),
            decided_by: decided.map(|step| step.by.clone()),
            decision_time: decided.map(|step| time_text(step.at_ms)),
            comment: decided.map(|step| step.comment.clone()).unwrap_or_default(),
            end_time: ended.map(|step| step.at_ms).or(planned_ms).map(time_text),
            ended_by: ended.map(|step| step.by.clone()),
            end_comment: ended.map(|step| step.comment.clone()).unwrap_or_default(),
        }
    }
}

/// Returns the key of the settings of the sync that the request with this ID asks for.
pub fn sync_key(ctx: &Context<'_>, id: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::Proposal, [id, "sync"])
}

fn each_stored(
    ctx: &Context<'_>,
    project: &Project,
    mut visit: impl FnMut(Request) -> Result<(), Error>,
) -> Result<(), Error> {
    let prefix = ctx.barrier.key(Kind::Request, [project.id.as_str()]);
    stored::each_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms, |_, request| visit(request))
}

/// Returns the ID of each pending or active request, with the name of its environment as it is stored.
pub(crate) fn open_ids(ctx: &Context<'_>, project: &Project) -> Result<Vec<(String, String)>, Error> {
    let mut open = Vec::new();
    each_stored(ctx, project, |request| {
        if request.can_be_cancelled(ctx.now_ms) {
            open.push((request.id, request.environment));
        }
        Ok(())
    })?;
    Ok(open)
}
