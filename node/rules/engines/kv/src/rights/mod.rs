//! Checks the rights that a route needs for each secret that it names or touches. They are the rights that the caller
//! would need to do the same by an ordinary request for each secret.
//!
//! Statements in IAM's language can depend on a secret's tags and ARN suffix, and a secret can have
//! statements of its own. So each check takes the secret's metadata.

pub(crate) mod actions;
pub(crate) mod resource;

use std::ops::ControlFlow;

use conclave_access::policy::iam::{Action, Actions, Question, Truth};
use conclave_access::policy::{Access, Caller, Grant, Right, Scope};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Mount, Operation, ResolvedPath};
use conclave_proto::path::SecretPath;

use self::actions::SecretRequest;
use crate::store::{Location, Secret};
use crate::v2::Meta;

/// A secret, or the path at which it would be.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) path: &'a SecretPath,
    /// The metadata as it is stored. `None` if there is no secret, or its mount has no versions.
    pub(crate) meta: Option<&'a Meta>,
}

impl<'a> From<&'a Secret<'_>> for Place<'a> {
    fn from(secret: &'a Secret<'_>) -> Self {
        Self { mount: secret.mount, path: &secret.path, meta: secret.meta.as_ref() }
    }
}

impl<'a> Place<'a> {
    pub(crate) fn new(mount: &'a Mount, path: &'a SecretPath, found: Option<&'a Secret<'_>>) -> Self {
        Self { mount, path, meta: found.and_then(|secret| secret.meta.as_ref()) }
    }

    /// Returns the secret as the functions of [`crate::v2::guards`] take it.
    pub(crate) fn into_owner(self) -> (&'a Mount, &'a SecretPath, Option<&'a Meta>) {
        (self.mount, self.path, self.meta)
    }

    /// Returns the right to perform `operation` on this secret in a folder of KV v2, such as `data`.
    pub(crate) fn right(self, operation: Operation, folder: &str) -> Right {
        Right::new(operation, api_path(self.mount, folder, self.path.as_str()))
    }

    fn request(self, operation: Operation, folder: &'a str) -> SecretRequest<'a> {
        let folder = self.mount.is_versioned().then_some(folder);
        SecretRequest {
            operation,
            creates: false,
            folder,
            name: self.path.as_str(),
            cloud: None,
            fields: None,
        }
    }

    /// Returns the `Scope` for a decision about this secret: what IAM statements need to know besides the path. Calls
    /// `question` only if statements must be evaluated.
    fn scope_with(self, caller: &Caller, question: impl FnOnce(&CloudApis) -> Question) -> Scope {
        match caller.settings() {
            Some(settings) if caller.is_judged(resource::has_policy(self.meta)) => question(settings).into(),
            _ => resource::brief_scope(self.meta),
        }
    }

    fn scope(self, caller: &Caller, right: &Right, folder: &'a str) -> Scope {
        let request = SecretRequest { creates: right.creates, ..self.request(right.operation, folder) };
        self.scope_with(caller, |settings| resource::question(settings, self.mount, &request, self.meta))
    }

    /// Whether the caller has `right`, which must be a right for this secret in `folder`.
    pub(crate) fn holds(self, caller: &Caller, right: &Right, folder: &'a str) -> bool {
        caller.decide(&right.access(), &self.scope(caller, right, folder)).is_allowed()
    }

    /// Whether a rule or statement explicitly denies the right, which is more than not granting it.
    pub(crate) fn denies(self, caller: &Caller, right: &Right, folder: &'a str) -> bool {
        caller.acl().denies(&right.path, right.operation)
            || caller.decide(&right.access(), &self.scope(caller, right, folder)).is_denied()
    }

    pub(crate) fn require(self, caller: &Caller, right: &Right, folder: &'a str) -> Result<(), Error> {
        caller.require(right, &self.scope(caller, right, folder))
    }

    /// Whether a statement denies one of the actions for this secret.
    pub(crate) fn is_denied(self, caller: &Caller, actions: &[Action]) -> bool {
        let scope = self.scope_with(caller, |settings| Question {
            needs: Actions::NONE,
            denied_with: Actions::of(actions),
            ..resource::question(settings, self.mount, &self.request(Operation::Read, "metadata"), self.meta)
        });
        let mount = ResolvedPath::without_secret(self.mount.path());
        caller.decide(&Access::at(Operation::Read, &mount), &scope).is_denied()
    }
}

/// Returns the API path of a secret below one of KV v2's endpoint folders, such as `metadata`. KV v1 has no
/// such folders, so `folder` is ignored there.
fn api_path(mount: &Mount, folder: &str, path: &str) -> String {
    if mount.is_versioned() {
        format!("{}{folder}/{path}", mount.path())
    } else {
        format!("{}{path}", mount.path())
    }
}

/// Whether the caller may be allowed anything in the mount. A mount is hidden from callers who can reach
/// nothing in it.
pub fn reaches(caller: &Caller, mount: &Mount) -> bool {
    let has_region = |settings: &CloudApis| settings.region_of(mount.path()).is_some();
    caller.acl().reaches_below(mount.path())
        || (caller.is_judged(mount.record.has_resource_policies) && caller.settings().is_some_and(has_region))
}

/// Whether a response to this caller may name the secret, which takes the right to list it.
pub(crate) fn may_name<'a>(caller: &Caller, place: impl Into<Place<'a>>) -> bool {
    may_name_below(caller, place.into(), "")
}

/// Like `may_name`, for a caller who has already named the folder `top`, and so need not be able to list the
/// folders above it.
pub(crate) fn may_name_below(caller: &Caller, place: Place<'_>, top: &str) -> bool {
    if caller.is_root() {
        return true;
    }

    let Place { mount, path, .. } = place;
    let acl = caller.acl();
    let path = path.as_str();

    // A folder is given by its length, as a prefix of the secret's path.
    let list_path = |length: usize| api_path(mount, "metadata", &path[..length]);
    let folder_lengths = || std::iter::once(0).chain(path.match_indices('/').map(|(slash, _)| slash + 1));
    let may_browse = || {
        acl.may_browse(
            &api_path(mount, "metadata", top),
            &list_path(folder_lengths().last().unwrap_or_default()),
        )
    };
    if !caller.is_judged(resource::has_policy(place.meta)) {
        return may_browse();
    }

    // Statements can hide a secret that ACL rules would show. They can also show a secret, unless an ACL rule denies
    // it.
    let list = Right::new(Operation::List, list_path(0));
    let scope = place.scope(caller, &list, "metadata");
    let listing = caller.decide(&list.access(), &scope);
    let is_denied_by_rule = || {
        folder_lengths().any(|length| acl.denies(&list_path(length), Operation::List))
            || acl.denies(&list_path(path.len()), Operation::Read)
    };
    !listing.is_denied()
        && !place.is_denied(caller, &[Action::ListSecrets])
        && (may_browse() || (listing.by_statements() == Truth::Yes && !is_denied_by_rule()))
}

/// Whether the caller may read the secret in a folder of KV v2, such as `data` or `metadata`.
pub(crate) fn may_read<'a>(caller: &Caller, place: impl Into<Place<'a>>, folder: &'a str) -> bool {
    let place = place.into();
    caller.is_root() || place.holds(caller, &place.right(Operation::Read, folder), folder)
}

impl Location<'_> {
    /// Returns the API path at which the location's values are read.
    pub(crate) fn data_path(&self) -> String {
        api_path(self.mount, "data", self.path.as_ref().map_or("", |path| path.as_str()))
    }

    /// Whether a rule or a statement keeps the caller from reading a secret at or below this location. The
    /// location's own path counts even if it has no secret yet.
    pub fn is_any_denied(&self, ctx: &Context<'_>, caller: &Caller) -> Result<bool, Error> {
        if let Some(path) = &self.path {
            let found = Secret::find(ctx, self.mount, path.clone())?;
            if is_read_denied(caller, Place::new(self.mount, path, found.as_ref())) {
                return Ok(true);
            }
        }

        // Most callers have nothing that could deny them a secret, and then the folder need not be searched.
        let has_statements = caller.is_judged(self.mount.record.has_resource_policies);
        let may_match = |denial: &Grant| {
            let head = denial.pattern.head();
            head.starts_with(self.mount.path()) || self.mount.path().starts_with(head.as_str())
        };
        if !has_statements && !caller.acl().denials().any(may_match) {
            return Ok(false);
        }

        let found = self.each(ctx, None, |secret| {
            let is_denied = is_read_denied(caller, Place::from(&secret));
            Ok(if is_denied { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found.is_some())
    }
}

/// Whether a denial keeps the caller from reading the data. A denial that a more specific rule lifts does not count.
pub(crate) fn is_read_denied(caller: &Caller, place: Place<'_>) -> bool {
    !may_read(caller, place, "data") && place.denies(caller, &place.right(Operation::Read, "data"), "data")
}

/// Whether some request of the caller could read the data, even if it has to meet conditions.
pub(crate) fn could_read(caller: &Caller, secret: &Secret<'_>) -> bool {
    let place = Place::from(secret);
    let read = place.right(Operation::Read, "data");
    caller.decide(&read.access(), &place.scope(caller, &read, "data")).is_possible()
}

pub(crate) fn require_read(caller: &Caller, place: Place<'_>) -> Result<(), Error> {
    place.require(caller, &place.right(Operation::Read, "data"), "data")
}

pub(crate) fn require_delete(caller: &Caller, place: Place<'_>) -> Result<(), Error> {
    place.require(caller, &place.right(Operation::Delete, "metadata"), "metadata")
}

/// Requires the rights to copy a secret with its history to a free path.
pub(crate) fn require_copy(
    caller: &Caller,
    secret: &Secret<'_>,
    (mount, path): (&Mount, &SecretPath),
    now_ms: u64,
) -> Result<(), Error> {
    let source = Place::from(secret);
    let target = Place { mount, path, meta: None };
    let create = |folder| Right { creates: true, ..target.right(Operation::Write, folder) };
    require_read(caller, source)?;
    target.require(caller, &create("data"), "data")?;

    let is_in_place = source.mount.uuid() == mount.uuid() && source.path == path;
    // A secret that returns to its own path stays as hidden as it was, so it needs no further rights.
    if !mount.is_versioned() || is_in_place {
        return Ok(());
    }

    if source.meta.is_some_and(Meta::has_settings) {
        source.require(caller, &source.right(Operation::Read, "metadata"), "metadata")?;
        target.require(caller, &create("metadata"), "metadata")?;
    }

    // The resource policy is copied too, and could let the caller read what others write at the target later.
    if resource::has_policy(source.meta) {
        let request = SecretRequest {
            cloud: Some(Action::PutResourcePolicy.operation()),
            ..target.request(Operation::Write, "metadata")
        };
        let scope = target.scope_with(caller, |settings| resource::question(settings, mount, &request, None));
        // If the caller has statements, the question already demands `sudo` where ACL rules decide. So `sudo` is added
        // here only for callers without statements.
        caller.require(&create("metadata").with_sudo(!caller.is_judged(false)), &scope)?;
    }

    // The caller needs the right to undelete at the source. Otherwise they could undelete a version of the copy, and so
    // read a value that they cannot read at the source.
    if secret.stored_versions().iter().any(|number| !secret.is_readable(*number, now_ms)) {
        source.require(caller, &source.right(Operation::Write, "undelete"), "undelete")?;
    }
    Ok(())
}

/// Requires the right to use a registered rotator, which AWS's clients know as a Lambda function.
pub(crate) fn require_rotator(caller: &Caller, mount: &Mount, function: &str) -> Result<(), Error> {
    let scope = match caller.settings() {
        Some(settings) if caller.is_judged(false) => {
            let mut resource = resource::for_mount(settings, mount);
            resource.arn =
                Some(format!("arn:aws:lambda:{}:{}:function:{function}", resource.region, resource.account));
            Question { needs: Actions::of(&[Action::InvokeFunction]), resource, ..Question::default() }.into()
        }
        _ => resource::brief_scope(None),
    };
    caller.require(&Right::new(Operation::Read, api_path(mount, "rotators", function)), &scope)
}
