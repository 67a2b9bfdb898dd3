//! Reports a caller's rights to clients, in Vault's shapes.

use std::collections::BTreeMap;

use conclave_api::policy::{ResultantAcl, ResultantRule};
use conclave_kernel::event::TypePattern;
use conclave_kernel::{Mount, Operation};
use serde_json::Value;

use super::acl::{Acl, Grant};
use super::capability::Capability;
use super::constraint::Parameters;
use super::explain::owned;
use super::own_routes::{self, ANY, BUILT_IN, OwnRoute};
use super::path_set::PathSet;
use super::right::Right;

impl Acl {
    /// Whether anything below `folder` may be granted: a mount is hidden from callers that can reach
    /// nothing in it.
    pub fn reaches_below(&self, folder: &str) -> bool {
        let reaches = |grant: &Grant| {
            let grants = |grant: &Grant| !grant.capabilities.is_empty() && !grant.capabilities.denies();
            grants(grant)
                && grant.pattern.reaches_below(folder)
                && grant.extends_to(|only| only.reaches_below(folder))
                && grants(self.deciding_throughout(grant))
        };
        self.is_root() || self.grants_near([folder.trim_end_matches('/')]).any(reaches)
    }

    /// Whether the caller may receive events of this type about the secret at `path`. The right to read the
    /// secret suffices. As in Vault, a rule can also grant the events alone.
    pub fn may_subscribe(&self, path: &str, event_type: &str) -> bool {
        if self.bound.as_ref().is_some_and(|bound| !bound.may_subscribe(path, event_type)) {
            return false;
        }
        let Some(grant) = self.find(path, Operation::Read) else { return self.is_root() };
        let has = |capability| grant.capabilities.has(capability);
        let is_granted = |pattern: &TypePattern| pattern.matches(event_type);
        let subscribes = has(Capability::List) && has(Capability::Subscribe);
        has(Capability::Read) || (subscribes && grant.constraints.event_types.iter().any(is_granted))
    }

    /// Returns the routes that Vault or OpenBao lacks and that a wildcard grants. A route is left out if all
    /// paths of those servers with the same effect are granted too. `needs_sudo` returns `None` for a request
    /// that is not served.
    pub fn gained_routes<'m>(
        &self,
        mounts: impl Iterator<Item = &'m Mount>,
        needs_sudo: &dyn Fn(Operation, &str) -> Option<bool>,
    ) -> Vec<String> {
        let reached = mounts.filter(|mount| self.reaches_below(mount.path()));
        let mut gained = Vec::new();
        for (mount, rows) in
            reached.map(|mount| (mount.path(), own_routes::rows_for_mount(mount))).chain([("", BUILT_IN)])
        {
            for (name, rest, _) in rows {
                let name = name.replace("{name}", ANY);
                let below = name.clone() + &rest.replace("{name}", ANY).replace("{path}", ANY);
                let Some(route) = OwnRoute::find(rows, mount, &below, None) else { continue };
                let path = format!("{mount}{below}");

                let is_gained = |operation| {
                    let is_granted = |other: &String| self.could(&Right::new(operation, other));
                    let right = Right { own_route: Some(route.clone()), ..Right::new(operation, &path) };
                    let is_by_wildcard =
                        self.find(&path, operation).is_some_and(|grant| !route.is_named_by(&grant.pattern));
                    is_by_wildcard
                        && (route.counterparts.is_empty() || !route.counterparts.iter().all(is_granted))
                        && needs_sudo(operation, &path).is_some_and(|sudo| self.could(&right.with_sudo(sudo)))
                };
                let operations = [Operation::Read, Operation::List, Operation::Write, Operation::Delete];
                if operations.into_iter().any(is_gained) {
                    gained.push(format!("{mount}{name}"));
                }
            }
        }
        gained.dedup();
        gained
    }

    /// Whether `sudo` is granted at `path`.
    pub fn may_sudo(&self, path: &str) -> bool {
        let granted = || self.find(path, Operation::Write).map(|grant| grant.capabilities.effective());
        self.is_root() || granted().is_some_and(|granted| granted.has(Capability::Sudo))
    }

    /// Returns the capabilities at `path` in alphabetical order, for `sys/capabilities`. The result is `deny`
    /// alone if nothing is granted, and `root` alone for root. A path that ends in a slash is looked up as
    /// for a list.
    pub fn capabilities(&self, path: &str) -> Vec<&'static str> {
        if self.is_root() {
            return vec!["root"];
        }
        let relative = path.trim_start_matches('/');
        // A path without a trailing slash names a secret, so it is looked up as for a read.
        let operation = if relative.ends_with('/') { Operation::List } else { Operation::Read };
        self.find(relative, operation).map_or_else(|| vec![Capability::Deny.name()], capability_names)
    }

    /// Returns all rules for `sys/internal/ui/resultant-acl`, split into exact paths and globs. Rules with
    /// `+` are left out: the format has no place for them, and the user interfaces that ask do not know them.
    pub fn resultant(&self) -> ResultantAcl {
        if self.is_root() {
            return ResultantAcl { root: true, exact_paths: None, glob_paths: None };
        }

        let mut exact = BTreeMap::new();
        let mut glob = BTreeMap::new();
        self.each_grant(|grant| {
            if grant.pattern.wildcards() == 0 {
                let paths = if grant.pattern.is_glob() { &mut glob } else { &mut exact };
                paths.insert(grant.pattern.stem(), rule(self.deciding_throughout(grant)));
            }
        });
        ResultantAcl { root: false, exact_paths: Some(exact), glob_paths: Some(glob) }
    }

    /// Returns the rule that decides in place of `grant` at all of its paths, or else `grant` itself.
    pub(crate) fn deciding_throughout<'a>(&'a self, grant: &'a Grant) -> &'a Grant {
        let path = PathSet::new(&grant.pattern).example();
        let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
        let is_chosen =
            self.most_specific(&path, operation).is_some_and(|chosen| chosen.pattern == grant.pattern);
        let deciding = self.find(&path, operation).filter(|deciding| deciding.pattern.covers(&grant.pattern));
        deciding.filter(|_| is_chosen && grant.only_paths.is_none()).unwrap_or(grant)
    }
}

fn capability_names(grant: &Grant) -> Vec<&'static str> {
    let names = grant.capabilities.names();
    if names.is_empty() { vec![Capability::Deny.name()] } else { names }
}

fn rule(grant: &Grant) -> ResultantRule {
    let constraints = &grant.constraints;
    ResultantRule {
        capabilities: owned(capability_names(grant)),
        min_wrapping_ttl: constraints.wrap.min_s,
        max_wrapping_ttl: constraints.wrap.max_s,
        allowed_parameters: parameters(constraints.allowed.as_ref()),
        denied_parameters: parameters(constraints.denied.as_ref()),
        required_parameters: constraints.required.clone(),
        pagination_limit: constraints.list_limit,
        subscribe_event_types: constraints.event_types.iter().map(|kind| kind.text().to_owned()).collect(),
    }
}

fn parameters(parameters: Option<&Parameters>) -> BTreeMap<String, Vec<Value>> {
    parameters.into_iter().flatten().map(|(name, values)| (name.clone(), values.0.clone())).collect()
}

#[cfg(test)]
mod tests {
    use conclave_schema::Encode as _;
    use serde_json::json;

    use super::super::testing::acl;
    use super::*;

    #[test]
    fn capabilities_of_a_path_are_those_of_its_rule() {
        let acl = acl(&[
            "path \"a/*\" { policy = \"write\" } path \"a/b\" { policy = \"deny\" } path \"a/none\" {}",
            "path \"a/*\" { capabilities = [\"sudo\"] } path \"l\" { capabilities = [\"list\"] }",
        ]);
        for (path, expected) in [
            ("a/x", vec!["create", "delete", "list", "read", "sudo", "update"]),
            ("/a/x", vec!["create", "delete", "list", "read", "sudo", "update"]),
            ("a/b", vec!["deny"]),
            ("a/none", vec!["deny"]),
            ("b", vec!["deny"]),
            ("l", vec!["list"]),
            ("l/", vec!["list"]),
        ] {
            assert_eq!(acl.capabilities(path), expected, "{path}");
        }
        assert_eq!(Acl::root().capabilities("x"), ["root"]);
    }

    #[test]
    fn the_resultant_rules_have_the_shape_that_interfaces_read() {
        let acl = acl(&[r#"
            path "a" { capabilities = ["update"] allowed_parameters = { "x" = [1] } required_parameters = ["x"] }
            path "b/*" { capabilities = ["read"] min_wrapping_ttl = 5 max_wrapping_ttl = 60 denied_parameters = { "y" = [] } }
            path "c/+/d" { policy = "read" }
            path "d" { policy = "deny" }
        "#]);
        assert_eq!(
            acl.resultant().to_json(),
            json!({
                "root": false,
                "exact_paths": {
                    "a": {"capabilities": ["update"], "allowed_parameters": {"x": [1]}, "required_parameters": ["x"]},
                    "d": {"capabilities": ["deny"]},
                },
                "glob_paths": {
                    "b/": {
                        "capabilities": ["read"],
                        "min_wrapping_ttl": 5,
                        "max_wrapping_ttl": 60,
                        "denied_parameters": {"y": []},
                    },
                },
            })
        );
        assert_eq!(Acl::root().resultant().to_json(), json!({"root": true}));
    }
}
