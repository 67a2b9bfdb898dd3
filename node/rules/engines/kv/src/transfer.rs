//! Copies and moves secrets with their versions and metadata, within a mount, between mounts, and out of a
//! backup.
//!
//! A folder is first checked as a whole, and then transferred in batches. Each secret is transferred in one
//! transaction, so after an interruption it is either at its old path or at its new one. Repeating the
//! request transfers the rest.
//!
//! The first check of all secrets is called the *survey*.

use std::ops::ControlFlow;

use conclave_access::policy::Caller;
use conclave_access::policy::iam::Action;
use conclave_access::review::lifted;
use conclave_api::guarded::left_out_warning;
use conclave_api::kv::{TransferBatch, TransferRequest, TransferResponse, TransferSurvey};
use conclave_kernel::plan::Requester;
use conclave_kernel::{
    Context, Error, ErrorCode, Harm, HarmKind, MountTable, Operation, Plan, Reply, View, fields,
};
use conclave_proto::duration;
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_schema::payload::Payload;

use crate::references::Rights;
use crate::rights::Place;
use crate::store::{Location, Secret};
use crate::v2::guards;
use crate::v2::{self, Author, Meta, Slot, data, expansion, value_authors};
use crate::{guarded, last_read, rights, v1};

/// A batch ends after this many secrets, or with the secret that brings it to `BATCH_BYTES`.
const BATCH_SECRETS: usize = 256;
const BATCH_BYTES: usize = 1024 * 1024;
const VERSIONS: &str = "versions";
/// Maximum number of warnings that a survey collects.
const WARNINGS_MAX: usize = 20;
/// Maximum number of target paths that a survey names.
const NAMED_MAX: usize = 1_000;

/// Which secrets a transfer takes from its source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    Secret,
    /// All secrets below the path.
    Folder,
    /// The secret at the path, and all secrets below it.
    Tree,
}

impl Selection {
    pub fn new(is_recursive: bool, is_folder_only: bool) -> Self {
        match (is_recursive, is_folder_only) {
            (false, _) => Self::Secret,
            (true, true) => Self::Folder,
            (true, false) => Self::Tree,
        }
    }
}

/// A request to copy or move secrets.
pub struct Transfer<'a> {
    pub caller: &'a Caller,
    pub requester: Requester<'a>,
    pub source: Location<'a>,
    /// The backup that holds the source, or `None` if the source is in the cluster's state.
    pub backup: Option<&'a dyn View>,
    pub target: Location<'a>,
    pub selection: Selection,
    pub moves: bool,
    /// Whether a secret that already exists at the target gets the source's current value as its next
    /// version.
    pub overwrites: bool,
}

/// What the transfer of one secret writes at its new path.
enum Step {
    Whole(SecretPath),
    NextVersion(SecretPath, v2::value::Value),
}

/// The transaction for one batch of a transfer, and the number of secrets that it writes.
pub struct Batch {
    pub txn: Txn,
    pub written: u64,
    /// The key at which the next batch begins, if there is one.
    pub next: Option<Vec<u8>>,
}

/// `sys/secrets/copy/PATH` and `move/PATH`: transfers one batch. The first response also has the survey.
pub fn handle(
    ctx: &mut Context<'_>,
    (caller, requester): (&Caller, Requester<'_>),
    table: &MountTable,
    path: &str,
    payload: Payload<'_, TransferRequest>,
    moves: bool,
) -> Result<Plan<TransferResponse>, Error> {
    let TransferRequest { to, overwrite: overwrites, folder_only, batch } = payload.parse()?;
    if to.is_empty() {
        return Err(Error::invalid("missing to"));
    }

    let selection = Selection::new(batch.recursive, folder_only);
    let source = Location::find(table, path)?;
    let mut target = Location::find(table, &to)?;
    // As with `cp`, a secret keeps its name if the target is a folder.
    if selection == Selection::Secret && (to.ends_with('/') || target.path.is_none()) {
        target.path = Some(target.join(source.join("")?.segments().last().unwrap_or_default())?);
    }
    if overwrites && (moves || !target.mount.is_versioned()) {
        return Err(Error::invalid(
            "only a copy into a mount with versions can overwrite, because the overwritten value stays as an older version",
        ));
    }

    let transfer = Transfer { caller, requester, source, backup: None, target, selection, moves, overwrites };
    let from = fields::cursor(payload.json())?;
    let is_dry_run = batch.dry_run.get()?;
    let mut harms = Vec::new();
    let survey = if from.is_none() { Some(transfer.survey(ctx, &mut harms)?) } else { None };
    if moves && from.is_none() {
        let paths = [&transfer.source, &transfer.target].map(Location::data_path);
        harms.extend(lifted::by_move(
            ctx,
            caller.acl(),
            [&paths[0], &paths[1]],
            selection != Selection::Secret,
        )?);
    }
    let mut warnings = Vec::from_iter(transfer.warning());
    warnings.extend(survey.iter().flat_map(|survey| survey.warnings.clone()));
    let mut response = TransferResponse { to: transfer.target.shown(), survey, batch: None };

    let Batch { txn, written, next } = transfer.next_batch(ctx, from.as_deref())?;
    if !is_dry_run {
        response.batch = Some(TransferBatch { written, next: next.map(hex::encode) });
    }
    Ok(Plan { txn, reply: Reply { warnings, harms, ..Reply::of(&response) } }.with_dry_run(is_dry_run))
}

impl<'a> Transfer<'a> {
    /// Checks every selected secret, so that a transfer that would stop halfway does not begin. Returns the
    /// totals and warnings, and adds the harms to `harms`.
    pub fn survey(&self, ctx: &mut Context<'_>, harms: &mut Vec<Harm>) -> Result<TransferSurvey, Error> {
        let mut survey = TransferSurvey::default();
        let mut from = None;
        loop {
            let (secrets, next) = self.sources(ctx, from.as_deref(), BATCH_SECRETS)?;
            for secret in &secrets {
                let (path, versions) = match self.check(ctx, secret, &mut survey.warnings)? {
                    Some(Step::Whole(path)) => (path, secret.stored_versions().len()),
                    Some(Step::NextVersion(path, _)) => (path, 1),
                    None => {
                        survey.unchanged += 1;
                        continue;
                    }
                };

                if self.moves || self.backup.is_some() {
                    self.target.mount.check_no_approval(Some(path.as_str()), v2::whole::ARRIVAL)?;
                }
                self.target.mount.check_changeable(path.as_str())?;

                if survey.warnings.len() < WARNINGS_MAX {
                    survey.warnings.extend(self.at_source(ctx, |ctx| self.describe_loss(ctx, secret))?);
                    survey.warnings.extend(self.describe_guarded(ctx, secret, &path)?);
                }
                if harms.len() < WARNINGS_MAX {
                    self.add_harms(ctx, secret, &path, harms)?;
                }
                if survey.erased.len() < WARNINGS_MAX {
                    survey.erased.extend(self.describe_erased(ctx, secret)?);
                }

                survey.total += 1;
                survey.versions += versions as u64;
                if survey.paths.len() < NAMED_MAX {
                    survey.paths.push(format!("{}{}", self.target.mount.path(), path.as_str()));
                }
            }

            from = next;
            if from.is_none() {
                break;
            }
        }

        if survey.total + survey.unchanged == 0 {
            return Err(self.no_source_error());
        }
        if self.moves
            && self.source.mount.uuid() != self.target.mount.uuid()
            && let Some(text) = self.automatic_deletion()
        {
            harms
                .push(Harm::new(HarmKind::LostKeys, format!("{text}. Choose another mount, or make a copy")));
        }
        survey.paths.sort_unstable();
        Ok(survey)
    }

    /// Adds to `harms` what makes the copy of one secret at `path` useless or misleading.
    fn add_harms(
        &self,
        ctx: &mut Context<'_>,
        secret: &Secret<'_>,
        path: &SecretPath,
        harms: &mut Vec<Harm>,
    ) -> Result<(), Error> {
        if self.moves {
            return Ok(());
        }

        if let Some(source) = secret.holder().filter(|_| self.backup.is_some()) {
            let export = |ctx: &mut Context<'_>| self.at_source(ctx, |ctx| secret.export(ctx));
            harms.extend(v2::leaked::harm_of_copy(ctx, source, (self.target.mount, path), export)?);
        }
        if self.source.shown() != self.target.shown() {
            harms.extend(crate::references::copy_harm(secret, &self.source));
        }
        if *path != secret.path && self.at_source(ctx, |ctx| secret.is_client_encrypted(ctx))? {
            let text = format!(
                "{} is encrypted by its client, and its copy cannot be decrypted under another name: \
                 write it there with 'conclave kv put -encrypt=KEY'",
                secret.shown()
            );
            harms.push(Harm::new(HarmKind::LostKeys, text));
        }
        Ok(())
    }

    /// Names the guarded keys that the copy of a secret at `path` lacks, if there are any.
    fn describe_guarded(
        &self,
        ctx: &mut Context<'_>,
        secret: &Secret<'_>,
        path: &SecretPath,
    ) -> Result<Option<String>, Error> {
        if self.moves || secret.meta.as_ref().is_none_or(|meta| meta.guards.is_empty()) {
            return Ok(None);
        }
        let mut whole = self.at_source(ctx, |ctx| secret.export(ctx))?;
        let keys = guards::leave_out(ctx, &mut whole, (self.target.mount, path), self.backup.is_some())?;
        Ok((!keys.is_empty()).then(|| format!("{}: {}", secret.shown(), left_out_warning(&keys))))
    }

    /// Describes a secret of a backup if somebody has erased any of its values since.
    fn describe_erased(&self, ctx: &mut Context<'_>, secret: &Secret<'_>) -> Result<Option<String>, Error> {
        let Some(backup) = self.backup else { return Ok(None) };
        let place = (secret.mount, &secret.path);
        let is_erased = match &secret.meta {
            Some(meta) => v2::destroyed::has_any(ctx, backup, place, meta)?,
            None => {
                let value = self.at_source(ctx, |ctx| secret.export(ctx))?;
                v1::purged::is_purged(ctx, backup, place, &value)?
            }
        };
        let shown = secret.shown();
        Ok(is_erased.then(|| {
            format!("{shown} comes back with values that were destroyed or purged after the backup")
        }))
    }

    /// Plans the transfer of the next batch of secrets, beginning at the key `from`.
    pub fn next_batch(&self, ctx: &mut Context<'_>, from: Option<&[u8]>) -> Result<Batch, Error> {
        let (secrets, mut next) = self.sources(ctx, from, BATCH_SECRETS)?;
        let mut txn = Txn::default();
        let mut written = 0;
        let mut bytes = 0;
        let author = Author::from_requester(self.requester);

        for (done, secret) in secrets.iter().enumerate() {
            if bytes >= BATCH_BYTES {
                // The batch is full, so the next one must begin at this secret.
                next = self.sources(ctx, from, done)?.1;
                break;
            }

            let path = match self.check(ctx, secret, &mut Vec::new())? {
                Some(Step::Whole(path)) => path,
                Some(Step::NextVersion(path, value)) => {
                    let mut slot = Slot::load(ctx, self.target.mount, &path)?;
                    let table = MountTable::load(ctx.view, ctx.barrier)?;
                    slot.copied_authors = value_authors::find_key_authors(
                        ctx,
                        &table,
                        &secret.shown(),
                        &value.fields(false)?.0,
                    )?;
                    let (plan, _) = data::next_version(ctx, slot, &value, None, &author)?;
                    txn.append(plan.txn);
                    secret.require(ctx, &mut txn)?;
                    written += 1;
                    bytes += value.json.len();
                    continue;
                }
                None => continue,
            };

            let mut whole = self.at_source(ctx, |ctx| secret.export(ctx))?;
            if self.moves {
                secret.note_move(&mut whole);
                if secret.meta.is_none() {
                    v1::purged::note_move(
                        ctx,
                        &mut txn,
                        (secret.mount, &secret.path),
                        (self.target.mount, &path),
                    )?;
                }
            } else {
                guards::leave_out(ctx, &mut whole, (self.target.mount, &path), self.backup.is_some())?;
            }
            secret.copy_to(ctx, &mut txn, (self.target.mount, &path), &whole, &author)?;

            if self.moves {
                if let Some(hour_ms) = last_read::load(ctx, secret.mount, &secret.path)? {
                    last_read::put(ctx, &mut txn, self.target.mount, &path, hour_ms)?;
                }
                secret.remove(ctx, &mut txn)?;
            } else if self.backup.is_none() {
                secret.require(ctx, &mut txn)?;
            }
            written += 1;
            bytes += whole.bytes;
        }

        if written > 0 {
            txn.append(self.target.mount.guarded_txn(ctx));
        }
        Ok(Batch { txn, written, next })
    }

    /// Returns a warning if the target mount keeps no history, or deletes the versions of a copy automatically.
    pub fn warning(&self) -> Option<String> {
        let loses_history =
            self.source.mount.is_versioned() && !self.target.mount.is_versioned() && !self.moves;
        let target = self.target.mount;
        if loses_history {
            return Some(format!("{} keeps no versions: it gets only the newest", target.path()));
        }

        // A move leaves no lasting original, so its survey reports this as a harm.
        if self.moves { None } else { self.automatic_deletion() }
    }

    /// Describes the automatic deletion of versions that the target mount applies, if any.
    fn automatic_deletion(&self) -> Option<String> {
        let target = self.target.mount;
        let after_s = target.kv_config().delete_version_after_s;
        (target.is_versioned() && after_s > 0).then(|| {
            format!(
                "{} deletes versions after {}, including the versions that it gets now",
                target.path(),
                duration::format_s(after_s)
            )
        })
    }

    /// Describes what the clouds' clients of a secret would miss at the target, if anything.
    fn describe_loss(&self, ctx: &Context<'_>, secret: &Secret<'_>) -> Result<Option<String>, Error> {
        let Some(meta) = secret.meta.as_ref().filter(|meta| meta.is_used_by_clouds()) else {
            return Ok(None);
        };
        let shown = secret.shown();
        let target = self.target.mount;
        if !target.is_versioned()
            && let Some(number) = meta.readable_version(ctx.now_ms)
            && !secret.value(ctx, &meta.details()?, number)?.is_derivable()
        {
            return Ok(Some(format!(
                "{shown} has a form or content type for the clouds' clients, and {} keeps only its fields",
                target.path()
            )));
        }

        let was_replicated = self.backup.is_some() && !meta.replicas.is_empty();
        Ok(was_replicated.then(|| {
            format!("{shown} comes back without its replicas: ReplicateSecretToRegions makes them again")
        }))
    }

    /// Runs `read` on the state that holds the source: the backup, or else the cluster's state.
    fn at_source<T>(&self, ctx: &mut Context<'_>, read: impl FnOnce(&Context<'_>) -> T) -> T {
        read(&Context { view: self.backup.unwrap_or(ctx.view), rng: &mut *ctx.rng, ..*ctx })
    }

    /// Returns up to `count_max` of the selected secrets, and the key at which the rest begin.
    fn sources(
        &self,
        ctx: &mut Context<'_>,
        from: Option<&[u8]>,
        count_max: usize,
    ) -> Result<(Vec<Secret<'a>>, Option<Vec<u8>>), Error> {
        let Location { mount, path } = &self.source;
        // Rights are checked before anything is looked up, so that the response does not tell unauthorized
        // callers whether the source exists.
        let may_browse = rights::may_name(self.caller, Place::new(mount, &self.source.join("-")?, None));
        let takes_one =
            self.selection == Selection::Secret || (self.selection == Selection::Tree && !may_browse);
        if takes_one && let Some(path) = path {
            let found = self.at_source(ctx, |ctx| Secret::find(ctx, mount, path.clone()))?;
            rights::require_read(self.caller, Place::new(mount, path, found.as_ref()))?;
            if found.is_some() || self.selection == Selection::Secret {
                return Ok((Vec::from_iter(found), None));
            }
        }

        // No secret of a folder may be silently left out, so the caller must be able to list all of it.
        let hidden = || {
            Error::refused(format!(
                "permission denied: this needs list on all folders of {}",
                self.source.shown()
            ))
        };
        if !may_browse {
            return Err(hidden());
        }

        let mut secrets = Vec::new();
        let visit = |secret: Secret<'a>| {
            let is_own = Some(&secret.path) == path.as_ref();
            if secrets.len() == count_max {
                return Ok(ControlFlow::Break(()));
            }
            if !is_own && !rights::may_name(self.caller, &secret) {
                return Err(hidden());
            }
            if !is_own || self.selection == Selection::Tree {
                secrets.push(secret);
            }
            Ok(ControlFlow::Continue(()))
        };
        let next = self.at_source(ctx, |ctx| self.source.each(ctx, from, visit))?;
        Ok((secrets, next))
    }

    /// Checks the transfer of one secret, and returns what to write. Returns `None` if the target already has
    /// the secret.
    fn check(
        &self,
        ctx: &mut Context<'_>,
        secret: &Secret<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Step>, Error> {
        let mount = self.target.mount;
        let mut path = self.target.join(self.source.relative(&secret.path).unwrap_or_default())?;
        // A backup may be from before a rename, and its secrets belong into the present folder.
        if self.backup.is_some()
            && let Some(present) = mount.moved_to(path.as_str())
        {
            path = crate::path_to_change(&present)?;
        }

        let is_inside = match self.selection {
            Selection::Secret => path == secret.path,
            _ => self.source.relative(&path).is_some(),
        };
        if is_inside && self.backup.is_none() && mount.uuid() == secret.mount.uuid() {
            return Err(Error::invalid(format!(
                "{} cannot go into itself: choose another target",
                self.source.shown()
            )));
        }

        let existing = Secret::find(ctx, mount, path.clone())?;
        if self.overwrites
            && let Some(existing) = &existing
        {
            return self.check_overwrite(ctx, secret, existing);
        }

        rights::require_copy(self.caller, secret, (mount, &path), ctx.now_ms)?;
        if secret.meta.as_ref().is_some_and(|meta| !meta.references.is_empty()) {
            let whole = self.at_source(ctx, |ctx| secret.export(ctx))?;
            crate::references::check_copy(ctx, self.caller, secret, &whole, mount)?;
        }

        // A backup must not reveal a secret that its present policy or tags deny to the caller.
        if self.backup.is_some()
            && let Some(present) = Secret::find(ctx, secret.mount, secret.path.clone())?
            && Place::from(&present).is_denied(self.caller, &[Action::GetSecretValue])
        {
            return Err(Error::refused(format!(
                "permission denied: a statement denies reading {}",
                secret.shown()
            )));
        }
        if self.backup.is_some() {
            self.require_read_if_renamed(ctx, secret)?;
        }

        if self.moves {
            self.check_move(ctx, secret, &path)?;
        }

        let Some(existing) = existing else { return Ok(Some(Step::Whole(path))) };

        // The target exists. If it is already the same, the transfer is being repeated and can skip it.
        let mut differences = String::new();
        if !self.moves && rights::may_read(self.caller, &existing, "data") {
            let is_for_clouds = secret.meta.iter().chain(&existing.meta).any(Meta::is_used_by_clouds);
            match &self.differences(ctx, secret, &existing)?[..] {
                [] => return Ok(None),
                // Scripts repeat a copy after they have given the target metadata of its own, so this is only
                // a warning.
                found if self.backup.is_none() && !is_for_clouds && found != [VERSIONS] => {
                    warnings.push(format!(
                        "{} has the same versions, and keeps its own {}",
                        existing.shown(),
                        found.join(", ")
                    ));
                    warnings.truncate(WARNINGS_MAX);
                    return Ok(None);
                }
                found => differences = format!(". It differs in its {}", found.join(", ")),
            }
        }

        let can_overwrite = !self.moves && self.backup.is_none() && mount.is_versioned();
        let remedy =
            if can_overwrite { "add -overwrite to give it a new version" } else { "delete it first" };
        Err(Error::invalid(format!(
            "{} exists already, and nothing is overwritten: {remedy}, or choose another target{differences}",
            existing.shown()
        )))
    }

    /// Requires the right to read a backup's secret at its present path, if its folder was renamed. The
    /// former path must not be a way around the present rights.
    fn require_read_if_renamed(&self, ctx: &Context<'_>, secret: &Secret<'_>) -> Result<(), Error> {
        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let Some(present) = table.moved_to(&secret.shown()) else { return Ok(()) };
        let Location { mount, path: Some(path) } = Location::find(&table, &present)? else { return Ok(()) };
        let found = Secret::find(ctx, mount, path.clone())?;
        rights::require_read(self.caller, Place::new(mount, &path, found.as_ref()))
    }

    /// Like `check`, for a copy that gives an existing secret a new version.
    fn check_overwrite(
        &self,
        ctx: &Context<'_>,
        secret: &Secret<'_>,
        existing: &Secret<'_>,
    ) -> Result<Option<Step>, Error> {
        let caller = self.caller;
        let place = Place::from(existing);
        rights::require_read(caller, secret.into())?;
        if !place.holds(caller, &place.right(Operation::Write, "data"), "data") {
            // A caller without any right at the target gets the same refusal as if the target did not exist.
            rights::require_copy(caller, secret, (place.mount, place.path), ctx.now_ms)?;
            place.require(caller, &place.right(Operation::Write, "data"), "data")?;
        }

        let current = |secret: &Secret<'_>| {
            let number = secret.readable_version(ctx.now_ms);
            number.map(|number| secret.value(ctx, &secret.details()?, number)).transpose()
        };
        let explain = |reason: &str| format!("{} cannot be overwritten: {reason}", existing.shown());
        let refusal = |reason| Err(Error::invalid(explain(reason)));
        let old = current(existing)?;
        let as_copied = |new| guards::without_placeholders(new, secret.meta.as_ref(), old.as_ref());
        let mut value = match (current(secret)?.map(as_copied).transpose()?, &old) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return refusal("its source is deleted. Undelete the source, or delete both"),
            // Only a caller who may read learns that the values are equal, because that confirms a guess.
            (Some(new), Some(old)) if rights::may_read(caller, place, "data") && new.is_same(old) => {
                return Ok(None);
            }
            (Some(new), _) => new,
        };

        secret.holder().map_or(Ok(()), |source| v2::leaked::refuse_copy(ctx, source))?;
        if data::cas_is_required(place.mount, place.meta) {
            let text = explain("it requires check-and-set. Use 'conclave kv put -cas'");
            return Err(Error::coded(ErrorCode::CasRequired, text));
        }
        if existing.path != secret.path && secret.is_client_encrypted(ctx)? {
            return refusal(
                "its source is encrypted by a client, and the encryption is tied to the source's path. Use \
                 'conclave kv put -encrypt'",
            );
        }

        if let Some(meta) = place.meta {
            meta.check_not_deleted()?;
            meta.check_not_replica()?;
        }
        if value.has_references {
            let rights = Rights { caller, table: &MountTable::load(ctx.view, ctx.barrier)? };
            expansion::check_write(ctx, Some(&rights), (place.mount, place.path), &mut value)?;
        }
        Ok(Some(Step::NextVersion(existing.path.clone(), value)))
    }

    /// Refuses a move that the caller may not make, or that would break the secret or lose a part of it.
    fn check_move(&self, ctx: &Context<'_>, secret: &Secret<'_>, new_path: &SecretPath) -> Result<(), Error> {
        rights::require_delete(self.caller, secret.into())?;
        secret.mount.check_deletable(secret.path.as_str())?;
        secret.mount.check_no_approval(Some(secret.path.as_str()), "a secret is moved away")?;
        guarded::check_move(ctx, self.caller, secret, self.target.mount)?;

        if *new_path != secret.path && secret.is_client_encrypted(ctx)? {
            return Err(Error::invalid(format!(
                "{} is encrypted by its client, and cannot be decrypted under another name: write it there with \
                 'kv put -encrypt', and then delete it",
                secret.shown()
            )));
        }

        let Some(meta) = &secret.meta else { return Ok(()) };
        if v2::whole::is_rotated(ctx, secret.mount, &secret.path)? {
            return Err(Error::invalid(format!(
                "{} is rotated, and its rotation is tied to its path: delete the rotation first",
                secret.shown()
            )));
        }
        if !self.target.mount.is_versioned() && (meta.has_settings() || meta.stored_versions().count() != 1) {
            return Err(Error::invalid(format!(
                "{} would lose its older versions or its metadata, since {} keeps none: copy it, and then delete it",
                secret.shown(),
                self.target.mount.path()
            )));
        }

        if let Some(loss) = self.describe_loss(ctx, secret)? {
            return Err(Error::invalid(format!("{loss}: copy it, and then delete it")));
        }
        Ok(())
    }

    /// Names the aspects in which `target` differs from `source`, as far as both mounts keep them.
    fn differences(
        &self,
        ctx: &mut Context<'_>,
        source: &Secret<'_>,
        target: &Secret<'_>,
    ) -> Result<Vec<&'static str>, Error> {
        let now_ms = ctx.now_ms;
        let metas = source.meta.as_ref().zip(target.meta.as_ref());
        let compared = |secret: &Secret<'_>| match metas {
            Some(_) => secret.stored_versions(),
            None => Vec::from_iter(secret.readable_version(now_ms)),
        };
        let ours = compared(source);
        let theirs = compared(target);
        let our_details = source.details()?;
        let their_details = target.details()?;

        if ours.len() != theirs.len() || (metas.is_some() && ours != theirs) {
            return Ok(vec![VERSIONS]);
        }
        for (&our, &their) in ours.iter().zip(&theirs) {
            let value = self.at_source(ctx, |ctx| source.value(ctx, &our_details, our))?;
            let other = target.value(ctx, &their_details, their)?;
            let value = guards::without_placeholders(value, source.meta.as_ref(), Some(&other))?;
            let is_same =
                if target.meta.is_some() { value.is_same(&other) } else { value.json == other.json };
            if !is_same || source.is_readable(our, now_ms) != target.is_readable(their, now_ms) {
                return Ok(vec![VERSIONS]);
            }
        }

        let Some((our, their)) = metas else { return Ok(Vec::new()) };
        let settings = |meta: &Meta| {
            (meta.max_versions, meta.cas_required, meta.metadata_cas_required, meta.delete_version_after_s)
        };
        // If a secret is restored after its removal time, that time is postponed. This does not count as a difference.
        let is_other_time = |our_ms: u64, their_ms: u64| {
            our_ms != their_ms && !((1..=now_ms).contains(&our_ms) && their_ms != 0)
        };
        let has_other_ids = our.arn_suffix(&our_details) != their.arn_suffix(&their_details)
            || ours.iter().any(|&number| {
                our.version_id(&our_details, number) != their.version_id(&their_details, number)
            });
        let aspects = [
            ("current version", our.current() != their.current()),
            ("staging labels", our.stages(&our_details).ne(their.stages(&their_details))),
            ("tags (custom metadata)", our.custom_metadata != their.custom_metadata),
            (
                "resource policy",
                our.resource_policy != their.resource_policy
                    || our.principal_bindings != their.principal_bindings,
            ),
            ("description", our_details.description != their_details.description),
            ("settings", settings(our) != settings(their) || our_details.settings != their_details.settings),
            (
                "time of removal",
                is_other_time(our.expires_ms, their.expires_ms)
                    || is_other_time(our.purge_ms, their.purge_ms),
            ),
            ("ARN or version IDs", self.backup.is_some() && our.is_used_by_clouds() && has_other_ids),
        ];
        Ok(aspects.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect())
    }

    /// Returns the error for a source that selects no secret.
    fn no_source_error(&self) -> Error {
        let shown = self.source.shown();
        Error::invalid(match (self.backup, self.selection) {
            (Some(_), _) => format!("the backup has no secret at or below {shown}"),
            (None, _) if self.source.path.as_ref().is_some_and(|path| path.as_str().starts_with("data/")) => {
                format!("there is no secret at {shown}: write its path without data/")
            }
            (None, Selection::Secret) => {
                format!("there is no secret at {shown}: for a folder, use -recursive")
            }
            (None, _) => format!("there is no secret at or below {shown}"),
        })
    }
}
