//! `sys/projects/PROJECT/syncs/ENV/NAME`: adds, plans, runs and removes a sync.

use conclave_api::teams::{AddedSync, ShareGrounds, SyncPlan, SyncRequest, SyncRunRequest};
use conclave_kernel::context::new_uuid;
use conclave_kernel::outbound::Outbound;
use conclave_kernel::platform::{Destination, Listing, Target};
use conclave_kernel::restore::listed;
use conclave_kernel::{Context, Error, Harm, HarmKind, Plan, Reply, hold};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;

use super::comparison::Inputs;
use super::settings::{self, key_names};
use super::source::{Source, remote_name};
use crate::actor::Actor;
use crate::project::sync_ledger::Ledger;
use crate::project::sync_record::{self, LiveSync, Order, Settings, SyncName, check_giver, make_room};
use crate::project::{Project, checked_name};
use crate::request::{self, Asked};
use crate::sharing;

/// A sync as the path of a request names it.
#[derive(Clone, Copy)]
pub struct SyncPath<'a> {
    pub project: &'a str,
    pub environment: &'a str,
    pub name: &'a str,
}

/// A sync that a request describes, and that is not stored.
pub struct Candidate(LiveSync);

impl SyncPath<'_> {
    fn id_in(&self, project: &Project) -> Result<String, Error> {
        let environment = project.environment(self.environment)?.fixed_name();
        Ok(SyncName { project: project.fixed_name(), environment, name: checked_name("sync", self.name)? }
            .id())
    }

    fn require(&self, ctx: &Context<'_>, txn: &mut Txn) -> Result<LiveSync, Error> {
        let project = Project::require(ctx, txn, self.project)?;
        LiveSync::require(ctx, txn, &self.id_in(&project)?)?.ok_or_else(|| {
            let command = format!("conclave project sync list {}", project.name);
            Error::unknown_item(format!("there is no such sync: '{command}' shows them"))
        })
    }

    /// Checks a request for its fields and against the existing syncs, but not for the caller's rights.
    pub fn candidate(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        request: &mut SyncRequest,
    ) -> Result<Candidate, Error> {
        let project = Project::require(ctx, txn, self.project)?;
        let environment = project.environment(self.environment)?.clone();
        let destination = settings::destination(request, &Outbound::load(ctx)?)?;
        let settings = Settings {
            project_id: project.id.clone(),
            skipped: key_names("skip", request.skip.iter().cloned())?,
            order: new_order(ctx, &destination.target, &request.take_over)?,
            destination,
            maker: Default::default(),
            created_by: String::new(),
            chooser_id: String::new(),
            is_chosen_by_maintainer: false,
        };

        let sync =
            LiveSync { name: checked_name("sync", self.name)?.to_owned(), project, environment, settings };
        make_room(ctx, txn, &sync)?;
        Ok(Candidate(sync))
    }

    /// Like [`SyncPath::candidate`], and also checks that the caller may give the values away.
    fn permitted(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        actor: &Actor<'_>,
        request: &mut SyncRequest,
    ) -> Result<LiveSync, Error> {
        let Candidate(mut sync) = self.candidate(ctx, txn, request)?;
        check_giver(ctx, actor, &sync)?;
        sync.note_chooser(ctx, actor.caller.maker().entity_id)?;
        sync.settings.maker = actor.caller.maker();
        sync.settings.created_by = request::name_of(actor);
        Ok(sync)
    }

    /// Refuses a plan for a sync that the caller could not add.
    pub fn check(
        &self,
        ctx: &mut Context<'_>,
        actor: &Actor<'_>,
        payload: Payload<'_, SyncRequest>,
    ) -> Result<Reply, Error> {
        self.permitted(ctx, &mut Txn::default(), actor, &mut payload.parse()?)?;
        Ok(Reply::no_content())
    }

    /// Adds the sync, or replaces the token and the options of a sync to the same destination. Where changes need
    /// approval, opens a request instead.
    pub fn write(
        &self,
        ctx: &mut Context<'_>,
        actor: &Actor<'_>,
        payload: Payload<'_, SyncRequest>,
    ) -> Result<Plan<AddedSync>, Error> {
        let mut request = payload.parse()?;
        // The mount says whether changes need approval.
        let mut txn = actor.mounts.token_mount().guarded_txn(ctx);
        let sync = self.permitted(ctx, &mut txn, actor, &mut request)?;

        let mut reply = if sync.project.approves_changes(actor.mounts, &sync.environment.name) {
            propose(ctx, &mut txn, actor, &sync, &request.grounds)?
        } else {
            sync.settings.put(ctx, &mut txn, sync.full_name())?;
            Reply::of(&AddedSync { request_id: None })
        };
        reply.needs_newest_format = true;
        Ok(Plan { txn, reply })
    }

    /// Asks the leader for a run, which also overwrites the keys that were changed at the platform.
    pub fn run(&self, ctx: &mut Context<'_>, payload: Payload<'_, SyncRunRequest>) -> Result<Plan, Error> {
        let SyncRunRequest { take_over, .. } = payload.parse()?;
        let mut txn = Txn::default();
        let mut sync = self.require(ctx, &mut txn)?;
        if hold::is_cluster_held(ctx.view, ctx.barrier)? {
            return Err(Error::invalid(
                "this cluster may be a copy, so it syncs nothing. If the original has stopped: conclave operator activate",
            ));
        }

        let mut order = new_order(ctx, &sync.settings.destination.target, &take_over)?;
        let mut reply = Reply::no_content();
        if let Ok(source) = Source::read(ctx, &sync)? {
            let lost = source.lost_keys(&sync.ledger(ctx)?);
            if !lost.is_empty() {
                let text = format!(
                    "This deletes {} at {}, because the secret that had these keys is deleted. Restore the secret instead",
                    listed(lost),
                    sync.settings.destination.shown()
                );
                reply.harms.push(Harm::new(HarmKind::LostKeys, text));
                order.accepted_loss = Some(source.fingerprint);
            }
        }

        sync.settings.order = order;
        sync.settings.put(ctx, &mut txn, sync.full_name())?;
        Ok(Plan { txn, reply })
    }

    pub fn delete(&self, ctx: &Context<'_>) -> Result<Plan, Error> {
        let mut txn = Txn::default();
        let sync = self.require(ctx, &mut txn)?;
        sync_record::plan_removal(ctx, &mut txn, sync.full_name())?;
        Ok(Plan { txn, reply: Reply::no_content() })
    }
}

impl Candidate {
    pub fn destination(&self) -> &Destination {
        &self.0.settings.destination
    }

    /// Returns what the first run would do to a platform with these keys, or why it would fail.
    pub fn plan(&self, ctx: &Context<'_>, listing: &Listing) -> Result<SyncPlan, Error> {
        let sync = &self.0;
        let source = Source::read(ctx, sync)?.map_err(Error::invalid)?;
        // The ledger of an earlier project of this name goes when the sync is added.
        let is_new = LiveSync::require(ctx, &mut Txn::default(), &sync.id())?.is_none();
        let ledger = if is_new { Ledger::load(ctx, "", self.destination())? } else { sync.ledger(ctx)? };
        let inputs =
            Inputs { sync, source: &source, ledger: &ledger, listing, order: Some(&sync.settings.order) };
        Ok(inputs.compare(ctx)?.map_err(Error::invalid)?.plan)
    }
}

fn new_order(ctx: &mut Context<'_>, target: &Target, take_over: &[String]) -> Result<Order, Error> {
    let take_over = key_names("take_over", take_over.iter().map(|key| remote_name(target, key)))?;
    Ok(Order { id: new_uuid(ctx), take_over, accepted_loss: None })
}

/// Opens the request for a sync. In an emergency, adds the sync at once.
fn propose(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    actor: &Actor<'_>,
    sync: &LiveSync,
    given: &ShareGrounds,
) -> Result<Reply<AddedSync>, Error> {
    let grounds = sharing::grounds(actor, &sync.place(), "syncs", given)?;
    let is_emergency = grounds.is_emergency;
    let asked = Asked::Sync { destination: sync.settings.destination.shown() };
    let opened = request::open(ctx, actor, &sync.project, &sync.environment.name, asked, grounds)?;
    txn.append(opened.txn);

    let id = opened.shown.row.request.id;
    if is_emergency {
        sync.settings.put(ctx, txn, sync.full_name())?;
        let warnings = vec![sharing::emergency_warning(&id)];
        return Ok(Reply { warnings, ..Reply::of(&AddedSync { request_id: None }) });
    }

    request::sync::plan_waiting(ctx, txn, &id, sync)?;
    Ok(Reply { warnings: opened.warnings, ..Reply::of(&AddedSync { request_id: Some(id) }) })
}
