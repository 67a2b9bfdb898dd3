//! Checks rights at other paths than that of the request: for routes that act on many paths, or name them.

use conclave_kernel::{Error, Operation};
use serde_json::Map;

use super::acl::{Acl, Grant};
use super::capability::Capability;
use super::decide::Access;
use super::iam::Question;

/// One operation at one path of the API.
#[derive(Clone)]
pub struct Right {
    pub operation: Operation,
    pub path: String,
    /// As [`Access::kept`].
    pub kept: Option<String>,
    pub creates: bool,
    pub needs_sudo: bool,
}

impl Right {
    pub fn new(operation: Operation, path: impl Into<String>) -> Self {
        Self { operation, path: path.into(), kept: None, creates: false, needs_sudo: false }
    }

    pub fn create(path: impl Into<String>) -> Self {
        Self { creates: true, ..Self::new(Operation::Write, path) }
    }

    #[must_use]
    pub fn with_sudo(self, needs_sudo: bool) -> Self {
        Self { needs_sudo, ..self }
    }

    /// As the ACL must grant it.
    pub(crate) fn for_acl(&self, question: &Question) -> Self {
        self.clone().with_sudo(self.needs_sudo || question.needs_sudo)
    }

    pub(super) fn with_access<T>(&self, decide: impl FnOnce(&Access<'_>) -> T) -> T {
        decide(&Access {
            operation: self.operation,
            path: &self.path,
            kept: self.kept.as_deref(),
            creates: self.creates,
            root_protected: self.needs_sudo,
            parameters: &Map::new(),
            wrap_ttl_s: None,
            list_limit: None,
        })
    }
}

impl Acl {
    /// Whether some request can use the right, and the rule that decides it.
    pub fn judge(&self, right: &Right) -> (bool, Option<&Grant>) {
        match right.with_access(|access| self.screen(access)) {
            Ok(grant) => (true, grant),
            Err(denial) => (false, denial.grant),
        }
    }

    /// Whether the right is granted without conditions. Those are about the request to that path, so another route cannot meet them.
    pub fn holds(&self, right: &Right) -> bool {
        let (is_granted, grant) = self.judge(right);
        is_granted && !grant.is_some_and(|grant| grant.constraints.restricts())
    }

    /// As [`Acl::holds`], with a refusal that names the right.
    pub fn require(&self, right: &Right) -> Result<(), Error> {
        if self.holds(right) {
            return Ok(());
        }
        let capability = Capability::needed(right.operation, right.creates).name();
        let sudo = if right.needs_sudo { " and sudo" } else { "" };
        let conditions =
            if self.judge(right).0 { ", without conditions on parameters or wrapping" } else { "" };
        Err(Error::refused(format!(
            "permission denied: this needs {capability}{sudo} on {}{conditions}",
            right.path
        )))
    }

    /// Whether lists would show the caller the names in `folder`, and the way to it: down from `top`, or from a folder that a rule
    /// spells out. Both end in a slash.
    pub fn may_browse(&self, top: &str, folder: &str) -> bool {
        let mut folder = folder;
        loop {
            match self.judge(&Right::new(Operation::List, folder)) {
                (false, _) => return false,
                (true, None) => return true,
                (true, Some(grant)) => {
                    let bare = folder.trim_end_matches('/');
                    if folder.len() <= top.len() || grant.pattern.head().starts_with(bare) {
                        return true;
                    }
                    folder = &folder[..bare.rfind('/').map_or(0, |slash| slash + 1)];
                }
            }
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
