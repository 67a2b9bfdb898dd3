//! Access reviews: who may reach a path, what somebody may reach, which tokens they have, and how they leave.
//!
//! Results come from the same function that decides requests. They name users, roles, entities, groups and
//! tokens only where the caller may list these, and show rules only of policies that the caller may read.

pub mod assigned;
pub mod counters;
pub mod differences;
pub mod dry_run;
pub mod gains;
pub mod lifted;
pub mod lock_out;
pub mod moved;
pub mod offboard;
mod policy_set;
pub mod preview;
pub mod principal;
pub mod reach;
pub mod tokens;
pub mod who;

use conclave_api::policy::ExplainedRule;
use conclave_api::review::CitedRule;
use conclave_kernel::{Mount, MountTable, Operation};

pub use self::policy_set::PolicySet;
use crate::method::{LoginMethod, LoginMethods};
use crate::policy::explain::owned;
use crate::policy::iam::Cited;
use crate::policy::{Acl, Grant, Right, Source};

const GROUPS: &str = "identity/group/name/";

/// The inputs of a review: the caller's rights, and the mounts and login methods that have the users and
/// roles.
#[derive(Clone, Copy)]
pub struct Review<'a> {
    pub acl: &'a Acl,
    pub mounts: &'a MountTable,
    pub methods: LoginMethods,
}

impl<'a> Review<'a> {
    fn login_mounts(&self) -> impl Iterator<Item = (&'a Mount, &'static dyn LoginMethod)> {
        let methods = self.methods;
        self.mounts.iter().filter_map(move |mount| Some((mount, methods.of(mount)?)))
    }

    /// Finds the login mount at a path as people type it: with `auth/` or without.
    fn login_mount(&self, typed: &str) -> Result<&'a Mount, conclave_kernel::Error> {
        let path = typed.trim_matches('/');
        let path = format!("auth/{}", path.trim_prefix("auth/"));
        self.mounts.find(&path).ok_or_else(|| {
            conclave_kernel::Error::unknown_item(format!("no login method is mounted at {path:?}"))
        })
    }

    fn has_users(&self, mount_accessor: &str) -> bool {
        self.login_mounts()
            .any(|(mount, method)| mount.accessor() == mount_accessor && !method.kind().has_roles())
    }

    fn may_list(&self, folder: &str) -> bool {
        self.acl.could(&Right::new(Operation::List, folder))
    }

    fn may_list_tokens(&self) -> bool {
        self.acl.could(&Right::new(Operation::List, "auth/token/accessors/").with_sudo(true))
    }

    /// Cites a rule, or only the name of its policy if the caller may not read that policy.
    fn rule(&self, source: &Source) -> CitedRule {
        if self.acl.holds(&reading_policy(&source.policy)) {
            ExplainedRule::from(source).into()
        } else {
            CitedRule::only_policy(&source.policy)
        }
    }

    /// Like [`Review::rule`], for a statement.
    fn statement(&self, cited: &Cited<'_>) -> CitedRule {
        match cited.policy {
            Some(policy) if !self.acl.holds(&reading_policy(policy)) => CitedRule::only_policy(policy),
            _ => ExplainedRule::from(cited).into(),
        }
    }

    /// Whether a response may show the path of a grant: the caller must be allowed to read one of its
    /// policies.
    fn may_show(&self, grant: &Grant) -> bool {
        grant.sources.iter().any(|source| self.acl.holds(&reading_policy(&source.policy)))
    }
}

fn reading_policy(name: &str) -> Right {
    Right::new(Operation::Read, format!("sys/policies/acl/{name}"))
}
