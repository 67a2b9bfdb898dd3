//! The caller of a request about projects.

use conclave_access::identity::Entity;
use conclave_access::policy::Acl;
use conclave_access::review::lock_out;
use conclave_access::token::Identified;
use conclave_faults::{Bug, planted};
use conclave_kernel::backend::RecordTypes;
use conclave_kernel::{Error, MountTable};

#[derive(Clone, Copy)]
pub struct Actor<'a> {
    pub caller: &'a Identified,
    /// The mount table as it was before the request.
    pub mounts: &'a MountTable,
    pub types: RecordTypes,
}

impl<'a> Actor<'a> {
    pub fn acl(&self) -> &'a Acl {
        self.caller.identity.acl()
    }

    pub fn entity(&self) -> Option<&'a Entity> {
        self.caller.resolved.as_deref().map(|resolved| &resolved.entity)
    }

    /// Returns the policies of the caller's token, entity and groups.
    pub fn policies(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.caller.entry.policies.iter().chain(self.caller.identity_policies()).map(String::as_str)
    }

    /// Whether the caller may write policies, and so can obtain every other right.
    pub fn is_administrator(&self) -> bool {
        lock_out::administers(self.acl(), self.policies())
    }

    /// Refuses a caller who is no administrator. `action` completes the message "only an administrator can".
    pub fn require_administrator(&self, action: &str) -> Result<(), Error> {
        match self.is_administrator() || planted::is(Bug::MaintainerUnlimited) {
            true => Ok(()),
            false => Err(Error::refused(format!("permission denied: only an administrator can {action}"))),
        }
    }
}
