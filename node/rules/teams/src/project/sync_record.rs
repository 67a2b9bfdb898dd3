//! The records of a sync: its settings, which requests write, and its progress, which the leader writes.
//!
//! A sync is removed with its environment. It stays stored when its whole project is deleted, so that it works again if
//! the project comes back from the trash. Until then it neither runs nor owns a key.

use std::collections::BTreeSet;

use conclave_access::identity::ResolvedEntity;
use conclave_api::teams::Role;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::{Credential, CredentialType, Maker, Selection, Tracking, Visit};
use conclave_kernel::crypto::Kind;
use conclave_kernel::platform::Destination;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, stored};
use conclave_proto::log::Txn;
use conclave_system::alert::outbox::project_hook::HookName;
use conclave_system::record_types::keep_present;
use serde::{Deserialize, Serialize};

use super::sync_ledger::{Ledger, address};
use super::{Environment, PassedOn, Project, member};
use crate::actor::Actor;

/// Maximum number of syncs of one project.
const SYNCS_MAX: usize = 64;

/// No restore rolls a platform back, so none rolls back what is known about it.
pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::ProjectSync, "syncs", Class::Derived(Merge::With(keep_present))).even_if_exact(),
    RecordType::new(Kind::SyncLedger, "ledgers of syncs", Class::Derived(Merge::With(keep_present)))
        .even_if_exact(),
];

/// A sync's maker has chosen where the values go, and may still control that place.
pub const CREDENTIAL: CredentialType = CredentialType {
    name: "sync",
    issued_at: &[],
    tracking: Tracking::Stored { each: each_credential, find: |_, _, _, _| Ok(()), end: end_credentials },
};

/// A sync is named like a deploy hook: by the fixed names of its project and its environment, and its own name.
pub type SyncName<'a> = HookName<'a>;

#[derive(Clone, Serialize, Deserialize)]
pub struct Settings {
    pub project_id: String,
    pub destination: Destination,
    pub skipped: BTreeSet<String>,
    pub maker: Maker,
    pub created_by: String,
    /// The entity of the person who has chosen the destination, if they have one. `maker` may name an approver instead.
    #[serde(default)]
    pub chooser_id: String,
    #[serde(default)]
    pub is_chosen_by_maintainer: bool,
    pub order: Order,
}

/// The last run that a person has asked for. It applies until a run has succeeded.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Order {
    pub id: String,
    /// The foreign keys that may be overwritten, by their names at the platform.
    pub take_over: BTreeSet<String>,
    /// The fingerprint of the environment for which the person has accepted that whole secrets are gone.
    pub accepted_loss: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The ID of the run that may change the platform. It is empty once that run has recorded its outcome.
    pub run: String,
    /// The order and the environment's fingerprint that the last run has worked on, with or without success.
    pub tried_order: String,
    pub tried_fingerprint: String,
    pub completed_order: String,
    pub success_ms: Option<u64>,
    /// When the next run is due if nothing changes.
    pub next_ms: u64,
    pub failure: Option<Failure>,
    pub rollout: Option<Rollout>,
    /// The order and the fingerprint for which Heroku has begun a release, until a run has succeeded. They get no second
    /// release, because each runs the app's migrations.
    #[serde(default)]
    pub released_task: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Failure {
    pub reason: String,
    pub since_ms: u64,
    /// How many runs in a row have failed.
    pub count: u32,
    /// Whether the platform has asked to wait. Then no run begins before its time.
    pub is_rate_limit: bool,
}

/// The wait for a deployment that has the values which were written last.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Rollout {
    pub since_ms: u64,
    /// The platform's time of its newest deployment after the writes. Only later deployments have the values for sure.
    pub baseline_ms: Option<u64>,
    /// How many posts may have started a deployment, including one that is under way.
    pub posts: u32,
    pub is_started: bool,
    /// How often the deployments were listed.
    pub looks: u32,
}

impl Progress {
    fn key(ctx: &Context<'_>, id: &str) -> Vec<u8> {
        ctx.barrier.key(Kind::SyncLedger, ["progress", id])
    }

    /// Loads the progress of the sync `id`, and makes `txn` require that it stays unchanged.
    pub fn require(ctx: &Context<'_>, txn: &mut Txn, id: &str) -> Result<Self, Error> {
        let found = stored::load::<Self>(ctx.view, ctx.barrier, &Self::key(ctx, id), 0)?;
        txn.require(Self::key(ctx, id), found.as_ref().map_or(0, |found| found.revision));
        Ok(found.map(|found| found.value).unwrap_or_default())
    }

    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, id: &str) -> Result<(), Error> {
        let key = Self::key(ctx, id);
        stored::put(ctx, txn, &key, id, self, 0)
    }
}

fn key(ctx: &Context<'_>, name: SyncName<'_>) -> Vec<u8> {
    ctx.barrier.key(Kind::ProjectSync, [name.project, name.environment, name.name])
}

/// Returns the prefix of the keys of a project's syncs, or with `None`, of all syncs.
pub fn prefix(ctx: &Context<'_>, project: Option<&str>) -> Vec<u8> {
    ctx.barrier.key(Kind::ProjectSync, project)
}

/// Visits the syncs of a project, or with `None`, all syncs. Their projects and environments may be gone.
pub fn each(
    ctx: &Context<'_>,
    project: Option<&str>,
    mut visit: impl FnMut(SyncName<'_>, Settings) -> Result<(), Error>,
) -> Result<(), Error> {
    stored::each_below(ctx.view, ctx.barrier, &prefix(ctx, project), 0, |id, settings| {
        visit(SyncName::parse(id).ok_or_else(stored::unknown)?, settings)
    })
}

impl Settings {
    /// Loads the settings, and makes `txn` require that they stay unchanged.
    fn require(ctx: &Context<'_>, txn: &mut Txn, name: SyncName<'_>) -> Result<Option<Self>, Error> {
        let found = stored::load::<Self>(ctx.view, ctx.barrier, &key(ctx, name), 0)?;
        txn.require(key(ctx, name), found.as_ref().map_or(0, |found| found.revision));
        Ok(found.map(|found| found.value))
    }

    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, name: SyncName<'_>) -> Result<(), Error> {
        let key = key(ctx, name);
        stored::put(ctx, txn, &key, &name.id(), self, 0)
    }
}

/// Removes a sync with its progress and its ledger. The platform keeps its keys.
pub fn plan_removal(ctx: &Context<'_>, txn: &mut Txn, name: SyncName<'_>) -> Result<(), Error> {
    let Some(settings) = Settings::require(ctx, txn, name)? else { return Ok(()) };
    let id = name.id();
    // Each change of the ledger changes the progress too.
    Progress::require(ctx, txn, &id)?;
    Ledger::load(ctx, &id, &settings.destination)?.clear(ctx, txn);
    txn.delete(Progress::key(ctx, &id));
    txn.delete(key(ctx, name));
    Ok(())
}

/// A sync whose project and environment exist.
pub struct LiveSync {
    pub name: String,
    pub project: Project,
    pub environment: Environment,
    pub settings: Settings,
}

impl LiveSync {
    /// Loads the sync `id`, and makes `txn` require that its settings stay unchanged.
    pub fn require(ctx: &Context<'_>, txn: &mut Txn, id: &str) -> Result<Option<Self>, Error> {
        let Some(name) = SyncName::parse(id) else { return Ok(None) };
        let Some(settings) = Settings::require(ctx, txn, name)? else { return Ok(None) };
        Self::of(ctx, name, settings)
    }

    pub fn of(ctx: &Context<'_>, name: SyncName<'_>, settings: Settings) -> Result<Option<Self>, Error> {
        let project = Project::find_fixed(ctx, name.project)?.map(|found| found.value);
        let Some(project) = project.filter(|project| project.id == settings.project_id) else {
            return Ok(None);
        };
        let Some(environment) = project.fixed_environment(name.environment).cloned() else { return Ok(None) };
        Ok(Some(Self { name: name.name.to_owned(), project, environment, settings }))
    }

    /// Visits the live syncs of the project with this fixed name, or with `None`, all live syncs.
    pub fn each(
        ctx: &Context<'_>,
        project: Option<&str>,
        mut visit: impl FnMut(Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        each(ctx, project, |name, settings| Self::of(ctx, name, settings)?.map_or(Ok(()), &mut visit))
    }

    pub fn full_name(&self) -> SyncName<'_> {
        SyncName {
            project: self.project.fixed_name(),
            environment: self.environment.fixed_name(),
            name: &self.name,
        }
    }

    pub fn id(&self) -> String {
        self.full_name().id()
    }

    /// Returns `PROJECT/ENV`.
    pub fn place(&self) -> String {
        self.project.folder(&self.environment.name)
    }

    pub fn title(&self) -> String {
        title(&self.name, &self.place(), &self.settings.destination.shown())
    }

    pub fn run_command(&self) -> String {
        format!("conclave project sync run {} {}", self.place(), self.name)
    }

    /// Records who has chosen the destination, and with which role.
    pub fn note_chooser(&mut self, ctx: &Context<'_>, entity_id: String) -> Result<(), Error> {
        self.settings.chooser_id = entity_id;
        self.settings.is_chosen_by_maintainer =
            self.chooser(ctx)?.is_some_and(|one| self.is_maintainer(&one));
        Ok(())
    }

    /// Returns why the destination gets no values: the person who has chosen it has left, or has lost their role.
    pub fn check_chooser(&self, ctx: &Context<'_>) -> Result<Option<String>, Error> {
        let loss = match self.chooser(ctx)?.filter(|one| !one.entity.disabled) {
            None if !self.settings.chooser_id.is_empty() => "has no account any more",
            Some(one) if self.settings.is_chosen_by_maintainer && !self.is_maintainer(&one) => {
                "has lost their role in the project"
            }
            _ => return Ok(None),
        };
        Ok(Some(format!(
            "{} has chosen the destination, and {loss}, so nothing is sent: check who controls it, and add the sync again",
            self.settings.created_by
        )))
    }

    fn chooser(&self, ctx: &Context<'_>) -> Result<Option<ResolvedEntity>, Error> {
        let id = &self.settings.chooser_id;
        if id.is_empty() { Ok(None) } else { ResolvedEntity::load(ctx.view, ctx.barrier, id) }
    }

    fn is_maintainer(&self, person: &ResolvedEntity) -> bool {
        member::role_of(&self.project, person) == Some(Role::Maintainer)
    }

    pub fn ledger(&self, ctx: &Context<'_>) -> Result<Ledger, Error> {
        Ledger::load(ctx, &self.id(), &self.settings.destination)
    }
}

/// Refuses a caller who may not let a destination read the sync's environment.
pub fn check_giver(ctx: &Context<'_>, actor: &Actor<'_>, sync: &LiveSync) -> Result<(), Error> {
    if sync.project.role_of(actor.policies()) != Some(Role::Maintainer) {
        actor.require_administrator("add a sync without being a maintainer of the project")?;
    }
    PassedOn::by_service(ctx, actor.mounts, &sync.project, &sync.environment)?.check(ctx, actor)
}

/// Removes the syncs that an earlier project of this name has left. Fails if `new` would replace a sync to another
/// destination, or if its project has no room for it.
pub fn make_room(ctx: &Context<'_>, txn: &mut Txn, new: &LiveSync) -> Result<(), Error> {
    if let Some(old) = LiveSync::require(ctx, txn, &new.id())? {
        if address(&old.settings.destination) == address(&new.settings.destination) {
            return Ok(());
        }
        return Err(Error::invalid(format!(
            "{} exists: choose another name with -name, or remove that sync first",
            old.title()
        )));
    }

    let mut count = 0;
    each(ctx, Some(new.project.fixed_name()), |name, settings| {
        if LiveSync::of(ctx, name, settings)?.is_none() {
            return plan_removal(ctx, txn, name);
        }
        count += 1;
        Ok(())
    })?;
    if count >= SYNCS_MAX {
        return Err(Error::invalid(format!("a project has at most {SYNCS_MAX} syncs: remove one")));
    }
    Ok(())
}

pub fn title(name: &str, place: &str, destination: &str) -> String {
    format!("the sync {name} of {place} to {destination}")
}

fn each_credential(ctx: &Context<'_>, _: &Mount, _: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    each(ctx, None, |name, settings| {
        let maker = settings.maker.clone();
        let destination = settings.destination.shown();
        let place = match LiveSync::of(ctx, name, settings)? {
            Some(sync) => sync.place(),
            None => format!("{}/{}", name.project, name.environment),
        };
        visit(Credential {
            id: format!("sync/{}", name.id()),
            description: title(name.name, &place, &destination),
            maker,
            handle: name.id(),
            ..Credential::default()
        })
    })
}

fn end_credentials(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    _: &Mount,
    found: &[Credential],
) -> Result<(), Error> {
    for name in found.iter().filter_map(|sync| SyncName::parse(&sync.handle)) {
        plan_removal(ctx, txn, name)?;
    }
    Ok(())
}
