//! `Action`, a row in the table of a cloud's operations, and `Request`, which the handler of an operation gets.
//!
//! *Statements* are the statements of policies in IAM's language, as opposed to the rules of Vault's ACL policies.

use conclave_access::policy::iam::Action as AwsAction;
use conclave_access::policy::{Caller, Right};
use conclave_kernel::cloud_apis::{Api, VERSION_HEADER};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, Operation, Plan};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::Serialize;

use super::{Indexes, Secret, Value, Version};
use crate::rights::Place;
use crate::v2::expansion::{self, Origin};
use crate::v2::{Author, Meta};

type Handler = fn(&mut Context<'_>, &Request<'_>) -> Result<Plan, Error>;

/// A row in an API's table: one way to request an operation. An operation that can change different things
/// has a row for each.
pub struct Action {
    /// The operation's name without the prefix of its API, such as `GetSecretValue`.
    pub name: &'static str,
    pub operation: Operation,
    /// The folder of KV v2, such as `data`. The handler must not do or show more than Vault's request to this
    /// folder could, unless it calls `Request::require`.
    pub folder: &'static str,
    pub(crate) handler: Handler,
}

impl Action {
    pub(crate) const fn new(
        name: &'static str,
        operation: Operation,
        folder: &'static str,
        handler: Handler,
    ) -> Self {
        Self { name, operation, folder, handler }
    }
}

/// A request that policies have allowed.
pub(crate) struct Request<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) api: Api,
    pub(crate) action: &'static Action,
    /// The path after the folder: a secret's path, a prefix to list, or nothing.
    pub(crate) name: &'a str,
    /// The underlying request, with the body of a change, the query and the requester.
    pub(crate) inner: &'a conclave_kernel::Request<'a>,
    pub(crate) caller: &'a Caller,
    /// Whether this is an AWS action that statements in IAM's language allow.
    pub(crate) is_by_statements: bool,
    /// The stored metadata, if the request is a change and statements must be evaluated. Statements must judge the tags
    /// that the secret has now, and not those that it is about to get.
    pub(crate) stored: Option<Meta>,
    pub(crate) indexes: &'a Indexes,
}

impl<'a> Request<'a> {
    pub(crate) fn path(&self) -> Result<SecretPath, Error> {
        crate::path_to_change(self.name)
    }

    /// Loads the secret that the request names, even if it is scheduled for deletion.
    pub(crate) fn load(&self, ctx: &Context<'_>) -> Result<Option<Secret<'a>>, Error> {
        Secret::load(ctx, self.mount, self.path()?)
    }

    /// Makes a new secret, for when [`Request::load`] has found none.
    pub(crate) fn create(&self, ctx: &Context<'_>) -> Result<Secret<'a>, Error> {
        Ok(Secret::new(self.mount, self.path()?, ctx.now_ms))
    }

    /// Serves a read of one version. `answer` builds the response from the value, with its references
    /// expanded.
    pub(crate) fn read(
        &self,
        ctx: &Context<'_>,
        secret: &Secret<'_>,
        version: &Version<'_>,
        answer: impl FnOnce(&Value) -> Result<Plan, Error>,
    ) -> Result<Plan, Error> {
        let mut value = secret.value(ctx, version)?;
        let origin = Origin {
            mount: self.mount,
            path: &secret.path,
            is_current: version.number == secret.meta.current(),
        };
        let targets = expansion::read(ctx, self.inner.read_rights, origin, &mut value)?;
        let mut plan = with_version(answer(&value)?, Some(version.number));
        targets.add_to(&mut plan.reply);
        Ok(plan)
    }

    pub(crate) fn author(&self) -> Author {
        Author::from_requester(self.inner.requester)
    }

    /// Returns the right that Vault's request for this secret in `folder` needs.
    pub(crate) fn right(&self, secret: &Secret<'_>, operation: Operation, folder: &str) -> Right {
        let path = format!("{}{folder}/{}", self.mount.path(), secret.path.as_str());
        let creates =
            secret.is_new() && operation == Operation::Write && matches!(folder, "data" | "metadata");
        Right { creates, ..Right::new(operation, path) }
    }

    /// Returns the secret in the form that checks of rights take. For a change, it has the stored metadata, and not the
    /// changed metadata.
    fn place<'s>(&'s self, secret: &'s Secret<'_>) -> Place<'s> {
        let meta = if self.inner.operation.changes() { self.stored.as_ref() } else { Some(&secret.meta) };
        Place { mount: self.mount, path: &secret.path, meta }
    }

    /// Whether the caller could make Vault's request for this secret in `folder`.
    pub(crate) fn may(&self, secret: &Secret<'_>, operation: Operation, folder: &str) -> bool {
        self.caller.is_root()
            || self.place(secret).holds(self.caller, &self.right(secret, operation, folder), folder)
    }

    /// Whether a listing may show more of the secret than its name. A statement that allows AWS's
    /// `ListSecrets` includes that.
    pub(crate) fn may_describe(&self, secret: &Secret<'_>) -> bool {
        self.may(secret, Operation::Read, "metadata")
            || (self.is_covered_by_statements(&self.right(secret, Operation::Read, "metadata"))
                && !self.place(secret).is_denied(self.caller, &[AwsAction::DescribeSecret]))
    }

    /// Requires a further right that the action needs.
    pub(crate) fn require(
        &self,
        secret: &Secret<'_>,
        operation: Operation,
        folder: &str,
    ) -> Result<(), Error> {
        let right = self.right(secret, operation, folder);
        match self.api {
            Api::Aws => self.require_part(&right),
            _ => self.place(secret).require(self.caller, &right, folder),
        }
    }

    /// Requires the right to move labels, because that changes what readers get, as a new version does.
    pub(crate) fn require_staging(&self, secret: &Secret<'_>) -> Result<(), Error> {
        if !self.caller.is_root()
            && self.place(secret).is_denied(self.caller, &[AwsAction::UpdateSecretVersionStage])
        {
            return Err(Error::Denied);
        }
        self.require(secret, Operation::Write, "data")
    }

    /// Requires a right for one part of an AWS action. Statements allow an action as a whole. So if they have allowed
    /// it, the right is checked only if an ACL rule restricts this part.
    pub(crate) fn require_part(&self, right: &Right) -> Result<(), Error> {
        if self.is_covered_by_statements(right) { Ok(()) } else { self.caller.acl().require(right) }
    }

    /// Whether statements have allowed the action, and no rule denies or restricts this part of it.
    fn is_covered_by_statements(&self, right: &Right) -> bool {
        self.is_by_statements && !self.caller.acl().restricts(right)
    }
}

/// Returns the plan that responds with a cloud's JSON once `txn` is committed. For a read, `txn` is empty.
pub(crate) fn reply(txn: Txn, json: &impl Serialize) -> Plan {
    Plan { txn, reply: JsonText::of(json).reply(200) }
}

/// Tells the audit log which version was read or written, because no cloud's JSON has the version number in
/// clear.
pub(crate) fn with_version(mut plan: Plan, number: Option<u64>) -> Plan {
    if let Some(number) = number {
        plan.reply.headers.push((VERSION_HEADER.to_owned(), number.to_string()));
    }
    plan
}
