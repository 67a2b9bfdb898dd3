//! Checks rights at other paths than that of the request: for routes that act on many paths, or name them.

use conclave_kernel::{Error, Operation};

use super::access::Access;
use super::acl::Acl;
use super::own_routes::OwnRoute;
use super::scope::{NO_SECRET, Scope};
use super::verdict::{self, Verdict};

/// One operation at one path of the API.
#[derive(Clone)]
pub struct Right {
    pub operation: Operation,
    pub path: String,
    /// See [`Access::canonical_path`].
    pub canonical_path: Option<String>,
    pub own_route: Option<OwnRoute>,
    pub creates: bool,
    pub needs_sudo: bool,
}

impl Right {
    pub fn new(operation: Operation, path: impl Into<String>) -> Self {
        Self {
            operation,
            path: path.into(),
            canonical_path: None,
            own_route: None,
            creates: false,
            needs_sudo: false,
        }
    }

    pub fn create(path: impl Into<String>) -> Self {
        Self { creates: true, ..Self::new(Operation::Write, path) }
    }

    #[must_use]
    pub fn with_sudo(self, needs_sudo: bool) -> Self {
        Self { needs_sudo, ..self }
    }

    /// Returns an access that stands for any request with this right. Its parameters are unknown: a rule's
    /// conditions are about requests to this path, so a request to another route cannot meet them.
    pub fn access(&self) -> Access<'_> {
        Access {
            canonical_path: self.canonical_path.as_deref(),
            own_route: self.own_route.as_ref(),
            creates: self.creates,
            root_protected: self.needs_sudo,
            parameters: None,
            ..Access::new(self.operation, &self.path)
        }
    }

    /// Turns a verdict that does not allow this right into an error that names the right.
    pub(super) fn require(&self, verdict: &Verdict<'_>, scope: &Scope) -> Result<(), Error> {
        if verdict.is_allowed() {
            return Ok(());
        }

        let capability = verdict.needed.name();
        let path = &self.path;
        let sudo = if verdict.needs_sudo { " and sudo" } else { "" };
        let needs = match scope.question() {
            _ if verdict.fails_by_conditions() => {
                format!("{capability}{sudo} on {path}, without conditions on parameters or wrapping")
            }
            // Only a caller who could look the secret up learns that a statement is about it.
            Some(question) if verdict.is_by_rule() => {
                format!("{} on {path}, and a statement denies that", question.needs.names().join(", "))
            }
            _ => format!("{capability}{sudo} on {path}"),
        };
        Err(Error::refused(format!("permission denied: this needs {needs}")))
    }
}

/// These checks use only the path rules, and no IAM statements. Use them for paths that are not key-value
/// secrets, or for additional rights that a permitted request needs. None of them gives a permit.
impl Acl {
    fn by_rules<'a>(&'a self, right: &'a Right) -> Verdict<'a> {
        verdict::decide(self, None, &right.access(), &NO_SECRET)
    }

    /// Whether some request can use the right.
    pub fn could(&self, right: &Right) -> bool {
        self.by_rules(right).is_possible()
    }

    /// Whether the right is granted without conditions.
    pub fn holds(&self, right: &Right) -> bool {
        self.by_rules(right).is_allowed()
    }

    /// Like [`Acl::holds`], but returns an error that names the right.
    pub fn require(&self, right: &Right) -> Result<(), Error> {
        right.require(&self.by_rules(right), &NO_SECRET)
    }

    /// Whether a rule denies the right or sets conditions for it. If so, an IAM action cannot imply the right.
    pub fn restricts(&self, right: &Right) -> bool {
        self.denies(&right.path, right.operation) || self.by_rules(right).conditions.is_err()
    }

    /// Whether the caller may list `folder` and each folder that leads to it, starting at `top` or at a
    /// folder that a rule spells out. Both arguments end in a slash.
    pub fn may_browse(&self, top: &str, folder: &str) -> bool {
        let mut folder = folder;
        loop {
            let right = Right::new(Operation::List, folder);
            let verdict = self.by_rules(&right);
            if !verdict.is_possible() {
                return false;
            }
            // Only root is allowed without a rule.
            let Some(grant) = verdict.grant else { return true };

            let bare = folder.trim_end_matches('/');
            if folder.len() <= top.len() || grant.pattern.head().starts_with(bare) {
                return true;
            }
            folder = &folder[..bare.rfind('/').map_or(0, |slash| slash + 1)];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::acl;
    use super::*;

    #[test]
    fn a_folder_is_browsed_only_if_lists_lead_to_it() {
        let acl = acl(&[r#"
            path "kv/metadata/team/*" { capabilities = ["list"] }
            path "kv/metadata/team/hr/" { capabilities = ["deny"] }
            path "kv/metadata/+/public/*" { capabilities = ["list"] }
        "#]);
        for (folder, expected) in [
            ("", false),
            ("team/", true),
            ("team/a/b/", true),
            ("team/hr/", false),
            ("team/hr/pay/", false),
            ("merger/public/", false),
        ] {
            assert_eq!(
                acl.may_browse("kv/metadata/", &format!("kv/metadata/{folder}")),
                expected,
                "{folder}"
            );
        }
        assert!(Acl::root().may_browse("kv/metadata/", "kv/metadata/a/"));
    }

    #[test]
    fn a_right_with_conditions_is_not_held_for_another_route() {
        let acl = acl(&[r#"
            path "a" { capabilities = ["read"] }
            path "b" { capabilities = ["read"] max_wrapping_ttl = 60 }
            path "c" { capabilities = ["create"] denied_parameters = { "x" = [] } }
        "#]);
        assert!(acl.holds(&Right::new(Operation::Read, "a")));
        for right in [Right::new(Operation::Read, "b"), Right::create("c")] {
            assert!(acl.require(&right).unwrap_err().to_string().contains("without conditions"));
        }
        assert_eq!(
            acl.require(&Right::create("a")).unwrap_err().to_string(),
            "permission denied: this needs create on a"
        );
    }
}
