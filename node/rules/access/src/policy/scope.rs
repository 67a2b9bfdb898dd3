//! The facts about a path that statements in IAM's language need. Every decision takes such a scope.
//!
//! A scope only states facts about the path. The decision itself concludes whether statements can be skipped,
//! and denies the request if the facts do not suffice. So code that forgets to look up a secret cannot miss a
//! `Deny`.
//!
//! A scope is made from a [`ResolvedPath`] or from a stored secret. So no decision is made by mistake for the
//! path that a secret had before a rename.

use conclave_kernel::ResolvedPath;

use super::acl::Acl;
use super::iam::Question;

/// No engine can be mounted below these.
const BUILT_IN: [&str; 4] = ["sys", "auth", "identity", "cubbyhole"];

/// What is known about a path. The default is that nothing was looked up, which suffices only for root and
/// for the built-in paths, such as `sys/`.
#[derive(Default)]
pub struct Scope(Knowledge);

#[derive(Default)]
enum Knowledge {
    #[default]
    Nothing,
    /// The path is in no key-value mount.
    NoSecret,
    NoResourcePolicy,
    Question(Box<Question>),
}

/// For questions about the rules alone.
pub(super) static NO_SECRET: Scope = Scope(Knowledge::NoSecret);

impl Scope {
    /// Builds the scope of `path` from the mount table alone, which is enough for most requests.
    pub fn from_path(path: &ResolvedPath<'_>) -> Self {
        Self(match path.kv_mount() {
            None => Knowledge::NoSecret,
            Some(mount) if mount.record.has_resource_policies => Knowledge::Nothing,
            Some(_) => Knowledge::NoResourcePolicy,
        })
    }

    /// Builds the scope of a secret from the stored text of its resource policy, which is empty if it has
    /// none.
    pub fn from_resource_policy(text: &str) -> Self {
        Self(if text.is_empty() { Knowledge::NoResourcePolicy } else { Knowledge::Nothing })
    }

    /// Whether a decision about `path` for the holder of `acl` needs no further facts.
    pub fn suffices(&self, acl: &Acl, path: &str) -> bool {
        acl.is_root()
            || match self.0 {
                Knowledge::Nothing => path.split('/').next().is_some_and(|first| BUILT_IN.contains(&first)),
                Knowledge::NoResourcePolicy => !acl.has_statements(),
                Knowledge::NoSecret | Knowledge::Question(_) => true,
            }
    }

    pub(crate) fn question(&self) -> Option<&Question> {
        match &self.0 {
            Knowledge::Question(question) => Some(question),
            _ => None,
        }
    }
}

impl From<Question> for Scope {
    fn from(question: Question) -> Self {
        Self(Knowledge::Question(Box::new(question)))
    }
}
