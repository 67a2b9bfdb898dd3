//! The routes that Vault or OpenBao lacks, each with its *counterparts*: the paths of those servers that have
//! the same effect.
//!
//! The author of a policy may not know these routes. So if such a route is granted only by a wildcard, a rule
//! that restricts one of its counterparts restricts the route too. Routes that check the rights to each object
//! themselves, as those of history and trash do, need no counterpart. The server's `routes/table/denial_tests.rs` fails
//! for a new route until its author has decided which kind it is.

use conclave_kernel::backend::endpoint::capture;
use conclave_kernel::{Mount, MountTable};

use super::pattern::Pattern;

/// Stands for a name that the path does not give. Only wildcards match it.
pub(super) const ANY: &str = "+";

/// A route's name, the rest of its pattern, and its counterparts. In a counterpart, `{}` is the pattern's
/// variable, `{user}` is the caller's login name, and a trailing slash means a list.
pub(super) type Row = (&'static str, &'static str, &'static [&'static str]);

const BELOW: &str = "/{path}";
const NAME: &str = "/{name}";
const PASSWORD: &str = "change-password";
const USE: &str = "use";
const REMOVE_PEER: &[&str] = &["sys/storage/raft/remove-peer"];
const SNAPSHOT: &[&str] = &["sys/storage/raft/snapshot"];

/// The routes outside mounts. The first row that matches a path applies.
pub(super) const BUILT_IN: &[Row] = &[
    ("auth/token/revoke-matching", "", &["auth/token/revoke-accessor"]),
    ("auth/token/search", "", &["auth/token/accessors/", "auth/token/lookup-accessor"]),
    ("identity/import", "/oidc-client/{name}", &["identity/oidc/client/{}"]),
    ("identity/import", "/entities", &[]),
    ("identity/import", NAME, &["identity/{}"]),
    (
        "identity/offboard",
        BELOW,
        &["identity/entity/id/{}", "identity/entity/name/{}", "auth/token/revoke-accessor"],
    ),
    ("identity/person", "", &["identity/lookup/entity", "identity/entity"]),
    ("identity/reset", BELOW, &["identity/mfa/method/totp/admin-destroy", "auth/token/revoke-accessor"]),
    ("sys/access", "/who/{path}", &[]),
    ("sys/access-keys", "", &["auth/token/create"]),
    ("sys/access-keys", NAME, &["auth/token/revoke-accessor"]),
    ("sys/activate", "", &[]),
    ("sys/alerts", "", &["sys/audit"]),
    ("sys/alerts", BELOW, &["sys/audit/+"]),
    ("sys/audit-anchors", "", &["sys/audit"]),
    ("sys/audit-query", "", &["sys/audit/+"]),
    ("sys/clock", "/accept", &[]),
    ("sys/cluster", "/members", &["sys/storage/raft/configuration"]),
    ("sys/cluster", "/switch", &["sys/step-down", "sys/storage/raft/remove-peer"]),
    ("sys/cluster", "/join-token", &["sys/storage/raft/join", "sys/storage/raft/remove-peer"]),
    ("sys/cluster", "/lost/{path}", SNAPSHOT),
    ("sys/cluster", "/lost-snapshot/{path}", SNAPSHOT),
    ("sys/cluster", BELOW, REMOVE_PEER),
    ("sys/config/cloud-apis", "", &[]),
    ("sys/config/outbound", "", &[]),
    ("sys/doctor", "", &[]),
    ("sys/failing", "", &["sys/leases/lookup/"]),
    ("sys/generate-root-token", NAME, &["sys/generate-root/{}"]),
    ("sys/history", "/rollback/{path}", &[]),
    ("sys/hold", "", &[]),
    ("sys/import", "/mounts/auth/{path}", &["sys/auth/{}"]),
    ("sys/import", "/mounts/{path}", &["sys/mounts/{}"]),
    ("sys/import", "/role-id/{path}", &["{}"]),
    ("sys/import", "/tokens", &[]),
    ("sys/invitations", "", &[]),
    ("sys/leases/search", "", &["sys/leases/lookup/", "sys/leases/lookup"]),
    ("sys/leaked", "", &["auth/token/lookup-accessor", "auth/token/revoke-accessor"]),
    ("sys/memberships", BELOW, &["identity/entity/id/+"]),
    ("sys/policies/dry-run", BELOW, &[]),
    ("sys/previews", "", &["sys/policies/acl/+"]),
    ("sys/previews", "/remove", &["sys/policies/acl/+"]),
    ("sys/projects", BELOW, &["sys/policies/acl/+", "identity/group/id/+"]),
    ("sys/protected", BELOW, &[]),
    ("sys/quotas/lease-count", BELOW, &[]),
    ("sys/rekey-recovery-key", NAME, &["sys/rotate/recovery/{}"]),
    ("sys/renew", BELOW, &["sys/leases/renew/{}"]),
    ("sys/requests", "/webhook", &[]),
    ("sys/revoke", BELOW, &["sys/leases/revoke/{}"]),
    ("sys/revoke-force", BELOW, &["sys/leases/revoke-force/{}"]),
    ("sys/revoke-prefix", BELOW, &["sys/leases/revoke-prefix/{}"]),
    ("sys/rotate/keyring", BELOW, &["sys/rotate/{}"]),
    ("sys/rotate/recovery", "/backup", &["sys/rekey/recovery-key-backup"]),
    ("sys/rotate/recovery", NAME, &["sys/rekey-recovery-key/{}"]),
    ("sys/rotate/root", "", &["sys/rotate", "sys/rekey/init"]),
    ("sys/rotate/root", NAME, &["sys/rekey/{}"]),
    ("sys/seals", BELOW, &["sys/rekey/init"]),
    ("sys/secrets", "/find-value", &[]),
    ("sys/static-seal", NAME, &["sys/rekey/{}"]),
    ("sys/storage/raft/demote", "", REMOVE_PEER),
    ("sys/storage/raft/promote", "", REMOVE_PEER),
    ("sys/storage/raft/snapshot-auto", BELOW, SNAPSHOT),
    ("sys/storage/raft/snapshot-dry-run", "", SNAPSHOT),
    ("sys/storage/raft/snapshot-files", "", SNAPSHOT),
    ("sys/storage/raft/snapshot-local", BELOW, SNAPSHOT),
    ("sys/storage/raft/snapshot-part", BELOW, SNAPSHOT),
    ("sys/storage/raft/snapshot-undo", "", SNAPSHOT),
    ("sys/teams", BELOW, &["identity/group/id/+"]),
    ("sys/trash", "/restore/{path}", &[]),
];

/// Returns the own routes of a mount's engine, with paths relative to the mount.
pub(super) fn rows_for_mount(mount: &Mount) -> &'static [Row] {
    match mount.engine_type() {
        _ if mount.is_versioned() => &[
            ("confirm-rotation", BELOW, &["data/{}"]),
            ("consumers", BELOW, &["data/{}"]),
            ("detailed-metadata", BELOW, &["metadata/{}/"]),
            ("import", BELOW, &["data/{}", "metadata/{}", "destroy/{}"]),
            ("rotate", BELOW, &["data/{}"]),
            ("rotation", BELOW, &["data/{}"]),
            ("rotators", BELOW, &["config"]),
            (USE, BELOW, &["data/{}"]),
        ],
        "database" => &[
            ("confirm-rotation", NAME, &["rotate-role/{}"]),
            ("consumers", NAME, &["static-creds/{}"]),
            ("reconcile", NAME, &["config/{}"]),
            ("reload", NAME, &["reset/+"]),
        ],
        "pki" => &[
            ("acme/mgmt", BELOW, &["config/acme"]),
            ("certs/detailed", "", &["certs/"]),
            ("certs/search", "", &["certs/", "certs/revoked/"]),
            ("expiring", "", &["certs/"]),
        ],
        "ssh" => &[
            ("cert", NAME, &[]),
            ("certs", "", &[]),
            ("config/issuers", "", &["config/ca"]),
            ("issuer", NAME, &["config/ca"]),
            ("issuers", BELOW, &["config/ca"]),
            ("revoke", "", &[]),
            ("trust", "", &[]),
        ],
        "transit" => &[
            ("derive-key", NAME, &["keys/{}"]),
            ("keys/{name}/soft-delete", "", &["keys/{}"]),
            ("keys/{name}/soft-delete-restore", "", &["keys/{}", "restore/{}"]),
        ],
        "userpass" => &[(PASSWORD, "", &["users/{user}/password"]), ("second-factor", "", &[])],
        _ => &[],
    }
}

/// One of Conclave's own routes, as matched by a request's path.
#[derive(Debug, Clone)]
pub struct OwnRoute {
    name: &'static str,
    /// The index of the path's segment in which the name ends.
    position: usize,
    pub(super) counterparts: Vec<String>,
}

impl OwnRoute {
    /// Finds the own route that `path` matches below a mount. `user` is the caller's login name, if it is
    /// known.
    pub fn below_mount(table: &MountTable, path: &str, user: Option<&str>) -> Option<Self> {
        let (mount, rest) = table.resolve(path)?;
        Self::find(rows_for_mount(mount), mount.path(), rest, user)
    }

    /// Finds the own route that `path` matches outside mounts.
    pub fn built_in(path: &str) -> Option<Self> {
        let is_built_in =
            path.starts_with("sys/") || path.starts_with("identity/") || path.starts_with("auth/token/");
        if is_built_in { Self::find(BUILT_IN, "", path, None) } else { None }
    }

    pub(super) fn find(rows: &[Row], mount: &str, path: &str, user: Option<&str>) -> Option<Self> {
        rows.iter().find_map(|&(name, rest, counterparts)| {
            let variable =
                if rest.is_empty() { capture(name, path)? } else { capture(rest, path.strip_prefix(name)?)? };
            let filled = counterparts.iter().map(|pattern| {
                let pattern = pattern.replace("{user}", user.unwrap_or(ANY));
                [mount, &pattern.replace(if variable.is_empty() { "/{}" } else { "{}" }, variable)].concat()
            });
            let position = mount.matches('/').count() + name.matches('/').count();
            Some(Self { name, position, counterparts: filled.collect() })
        })
    }

    /// If this route uses the guarded keys of a secret, returns the API path at which that secret is read.
    pub(super) fn guarded_secret(&self) -> Option<&str> {
        if self.name == USE { self.counterparts.first().map(String::as_str) } else { None }
    }

    /// Whether a pattern spells out the route's name, which shows that its author meant this route.
    pub(super) fn is_named_by(&self, pattern: &Pattern) -> bool {
        let stem = pattern.stem();
        // `issuer*` names `issuers` too.
        let spelled = stem.split('/').nth(self.position).map(|word| word.trim_end_matches('s'));
        let own = self.name.rsplit('/').next().map(|word| word.trim_end_matches('s'));

        // A wildcard rule for `change-password` does not count: it is the default policy's rule for all
        // mounts, which no operator has written.
        pattern.is_exact() || (spelled == own && self.name != PASSWORD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_import_of_a_mount_counts_as_enabling_it() {
        for (path, counterpart) in [("team/kv", "sys/mounts/team/kv"), ("auth/staff", "sys/auth/staff")] {
            let route = OwnRoute::built_in(&format!("sys/import/mounts/{path}")).unwrap();
            assert_eq!(route.counterparts, [counterpart]);
        }
    }
}
