//! The part that policies in IAM's language have in a decision. It has none for root, and none if neither the caller nor the secret
//! has such a policy.

use std::borrow::Cow;

use conclave_access::policy::{Caller, Policy};
use conclave_access::rights::{self, Paths, RightsRequest};
use conclave_access::token::Identified;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply};
use conclave_kv::statements::{self, Dialect, Target};
use serde_json::{Map, Value};

use super::super::access::{Judged, caller_of, place_of};
use super::super::route::Action;
use super::Decision;

impl Decision<'_> {
    /// The caller with all that statements can ask about them.
    pub(super) fn caller(
        &self,
        ctx: &Context<'_>,
        by: &Identified,
        table: &MountTable,
    ) -> Result<&Caller, Error> {
        if let Some(known) = self.caller.get() {
            return Ok(known);
        }
        let made = caller_of(ctx, by, table, self.call.origin())?;
        Ok(self.caller.get_or_init(|| made))
    }

    /// The caller of a request to this mount, which is cheaper if no statement can have a say.
    pub(super) fn caller_at(
        &self,
        ctx: &Context<'_>,
        by: &Identified,
        (table, mount): (&MountTable, &Mount),
    ) -> Result<Cow<'_, Caller>, Error> {
        let may_be_judged = mount.record.has_resource_policies || by.identity.acl().has_statements();
        // A change can reach into the mounts of other regions.
        match may_be_judged || self.call.changes() {
            true => self.caller(ctx, by, table).map(Cow::Borrowed),
            false => Ok(Cow::Owned(by.identity.plain_caller())),
        }
    }

    /// What the request is about, if statements have a say.
    pub(super) fn judged_target<'t>(
        &'t self,
        ctx: &Context<'_>,
        by: &Identified,
        table: &'t MountTable,
    ) -> Result<Option<Target<'t>>, Error> {
        if self.route.action != Action::Secret || by.identity.is_root() {
            return Ok(None);
        }
        Target::find(ctx, table, (self.call.operation, &self.call.path), by.identity.acl().has_statements())
    }

    pub(super) fn judged(
        &self,
        ctx: &Context<'_>,
        (by, table): (&Identified, &MountTable),
        target: &Target<'_>,
        creates: bool,
    ) -> Result<Box<Judged>, Error> {
        // A body that is no JSON is refused later, if the caller may learn that.
        let fields = match self.call.changes() {
            true => self.call.json().ok().map(Cow::Borrowed),
            false => Some(Cow::Owned(self.call.query.fields())),
        };
        let (access, dialect) = ((self.call.operation, creates), Dialect::of(&self.call.query));
        let question = target.question(ctx, access, dialect, fields.as_deref())?;
        Ok(Box::new(Judged { caller: self.caller(ctx, by, table)?.clone(), question }))
    }

    pub(super) fn rights(
        &self,
        ctx: &Context<'_>,
        request: RightsRequest,
        by: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<Plan, Error> {
        let caller = self.caller(ctx, by, table)?;
        let paths = Paths {
            mounts: table,
            place_of: &|operation, path| place_of(operation, path, table, caller),
            of_action: &|action, path| statements::of_action(table, action, path),
            question_of: &|caller, access, action| {
                statements::question_of(ctx, table, caller, (access, action))
            },
        };
        rights::handle(ctx, request, caller, body, paths)
    }

    /// Adds the warnings about a policy in IAM's language, which depend on regions and secrets.
    pub(super) fn lint(
        &self,
        ctx: &Context<'_>,
        (by, table): (&Identified, &MountTable),
        policy: Option<Policy>,
        reply: &mut Reply,
    ) -> Result<(), Error> {
        if let Some(document) = policy.and_then(|policy| policy.document) {
            reply.warnings.extend(statements::lint(ctx, table, self.caller(ctx, by, table)?, &document)?);
            reply.show_warnings();
        }
        Ok(())
    }
}
