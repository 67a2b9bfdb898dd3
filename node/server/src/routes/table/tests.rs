use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::Operation::{self, Delete, List, Patch, Read, Write};
use conclave_kernel::backend::endpoint;

use super::*;
use crate::pipeline::route::Callers;
use crate::telemetry::metrics::{OPERATION_LABELS, UNKNOWN_OPERATION};

fn pattern(operation: Operation, path: &str) -> Result<&'static str, u16> {
    TABLE.find(operation, path).map(|route| route.pattern).map_err(|failure| failure.status())
}

/// Each pattern with its operations.
fn selected(is_selected: fn(&Route) -> bool) -> Vec<String> {
    let mut lines = BTreeMap::new();
    for route in TABLE.rows().filter(|route| is_selected(route)) {
        let line = lines.entry(route.pattern).or_insert_with(|| route.pattern.to_owned());
        line.extend(route.operations.iter().map(|operation| format!(" {operation:?}")));
    }
    lines.into_values().collect()
}

#[test]
fn each_path_finds_its_route() {
    for (operation, path, expected, captured) in [
        (Read, "sys/mounts", "sys/mounts", ""),
        (Read, "sys/mounts/a/b", "sys/mounts/{path}", "a/b"),
        (Read, "sys/mounts/a/b/tune", "sys/mounts/{path}/tune", "a/b"),
        (Write, "sys/mounts/tune", "sys/mounts/{path}", "tune"),
        (Delete, "sys/mounts/a/tune", "sys/mounts/{path}", "a/tune"),
        (Read, "sys/internal/ui/mounts", "sys/internal/ui/mounts", ""),
        (Read, "sys/internal/ui/mounts/secret/x", "sys/internal/ui/mounts/{path}", "secret/x"),
        (Read, "sys/remount/status/1-2", "sys/remount/status/{id}", "1-2"),
        (Read, "identity/entity/name/ä/{b}", "identity/entity/name/{path}", "ä/{b}"),
        (Write, "auth/token/create/ci", "auth/token/create/{id}", "ci"),
        (Read, "sys/auth/a/b/tune", "sys/auth/{path}/tune", "a/b"),
        (List, "sys/leases/lookup/", "sys/leases/lookup", ""),
        (Write, "sys/leases/revoke/a/b", "sys/leases/revoke/{path}", "a/b"),
    ] {
        let route = TABLE.find(operation, path).unwrap();
        assert_eq!((route.pattern, route.capture(path)), (expected, Some(captured)), "{path}");
    }
    assert!(TABLE.find(Read, "secret/data/x").unwrap().is_engine());
    assert!(TABLE.find(List, "secret/metadata/").unwrap().is_engine());
    assert!(TABLE.find(Write, "auth/approle/login").unwrap().is_login_method());
    assert!(TABLE.find(List, "auth/tokens/users/").unwrap().is_login_method());
    assert_eq!(pattern(Write, "sys/leases/lookup/a"), Err(405));
    assert_eq!(pattern(Write, "sys/leases/revoke-prefix/"), Err(404));
}

#[test]
fn what_is_not_in_the_table_does_not_exist() {
    assert_eq!(pattern(Read, "sys/nothing"), Err(404));
    assert_eq!(pattern(Read, "sys/raw/x"), Err(404));
    assert_eq!(pattern(Write, "auth/token/nothing"), Err(404));
    assert_eq!(pattern(Write, "auth"), Err(404));
    assert_eq!(pattern(Write, "auth/token"), Err(404));
    assert_eq!(pattern(Patch, "auth/approle/login"), Err(405));
    assert_eq!(pattern(Read, "identity"), Err(404));
    assert_eq!(pattern(Read, "identity/oidc/nothing"), Err(404));
    assert_eq!(pattern(Read, "identity/entity/id/a/b"), Err(404));
    assert_eq!(pattern(Delete, "sys/health"), Err(405));
    assert_eq!(pattern(Read, "sys/remount/status/1/2"), Err(404));
}

#[test]
fn only_these_routes_need_no_token() {
    let expected = [
        "identity/oidc/.well-known/keys Read",
        "identity/oidc/.well-known/openid-configuration Read",
        "identity/oidc/provider/{path}/.well-known/keys Read",
        "identity/oidc/provider/{path}/.well-known/openid-configuration Read",
        "identity/oidc/provider/{path}/check Read",
        "identity/oidc/provider/{path}/token Write",
        "identity/oidc/provider/{path}/userinfo Read Write",
        "sys/check-share Write",
        "sys/cluster/address Read",
        "sys/cluster/admit/{name} Write",
        "sys/cluster/connection Read",
        "sys/cluster/create Write",
        "sys/cluster/create/confirm Write",
        "sys/cluster/handshake Read Write",
        "sys/cluster/join Write",
        "sys/decode-token Write",
        "sys/health Read",
        "sys/init Read Write",
        "sys/internal/ui/mounts Read",
        "sys/invitation/accept Write",
        "sys/invitation/lookup Write",
        "sys/leader Read",
        "sys/mfa/validate Write",
        "sys/recover-root/challenge Write",
        "sys/recover-root/promote Write",
        "sys/recover-root/token Write",
        "sys/seal-status Read",
        "sys/storage/raft/join Write",
        "sys/unseal Write",
        "sys/wrapping/lookup Read Write",
    ];
    assert_eq!(selected(Route::is_open), expected);
}

#[test]
fn only_these_routes_need_no_policy() {
    let expected = [
        "sys/access/assigned Read",
        "sys/environment Read",
        "sys/internal/path-help/{path} Read",
        "sys/internal/ui/mounts Read",
        "sys/internal/ui/mounts/{path} Read",
        "sys/key-files/place Write",
        "sys/key-files/read Write",
        "sys/key-files/write Write",
        "sys/narrow-tokens Read Write",
        "sys/narrow-tokens/revoke Write",
        "sys/previews Write",
        "sys/previews/remove Write",
        "sys/projects Read List",
        "sys/projects/{project}/activity Read",
        "sys/requests Read",
        "sys/restarts Read Write",
        "sys/rotations/{path} Read",
        "sys/secrets/fingerprints Read",
        "sys/teams Read List",
    ];
    assert_eq!(
        selected(|route| matches!(route.callers, Callers::AnyToken | Callers::OptionalToken)),
        expected
    );
}

const NEED_SUDO: &[&str] = &[
    "auth/token/accessors List",
    "auth/token/revoke-matching Write",
    "auth/token/revoke-orphan Write",
    "auth/token/search Read",
    "identity/import/entities Write",
    "identity/import/entity Write",
    "identity/import/entity-alias Write",
    "identity/import/entity-aliases Write",
    "identity/import/group Write",
    "identity/import/group-alias Write",
    "identity/import/group-aliases Write",
    "identity/import/groups Write",
    "identity/import/members Write",
    "identity/import/mfa-enforcement/{id} Write",
    "identity/import/mfa-method/{id} Write",
    "identity/import/mfa-secrets Write",
    "identity/import/offboarded Read",
    "identity/import/oidc-client/{name} Write",
    "identity/import/oidc-key/{name} Write",
    "identity/import/remove-member Write",
    "identity/offboard/{path} Write",
    "identity/reset/{path} Write",
    "sys/access-keys Write List",
    "sys/activate Write",
    "sys/alerts Read",
    "sys/alerts/receivers List",
    "sys/alerts/receivers/{name} Read Write Delete",
    "sys/alerts/receivers/{name}/test Write",
    "sys/alerts/rules List",
    "sys/alerts/rules/{name} Read Write Delete",
    "sys/alerts/silences List",
    "sys/alerts/silences/{name} Read Write Delete",
    "sys/alerts/webhook Read Write Delete",
    "sys/audit Read",
    "sys/audit-anchors Read",
    "sys/audit-query Write",
    "sys/audit/{id} Write Delete",
    "sys/auth/{path} Read Write Delete",
    "sys/auth/{path}/tune Read Write",
    "sys/clock/accept Write",
    "sys/cluster/barred Read",
    "sys/cluster/barred/{name} Write Delete",
    "sys/cluster/ca Read Write",
    "sys/cluster/join-token Write",
    "sys/cluster/leave Write",
    "sys/cluster/lost Read",
    "sys/cluster/lost-snapshot/{name} Read",
    "sys/cluster/lost/{name} Read Delete",
    "sys/cluster/moved/{name} Write",
    "sys/cluster/promote Write",
    "sys/cluster/recover Write",
    "sys/cluster/strict Read Write",
    "sys/cluster/switch Write",
    "sys/config/auditing/request-headers Read",
    "sys/config/auditing/request-headers/{name} Read Write Delete",
    "sys/config/cloud-apis Write",
    "sys/config/cors Read Write Delete",
    "sys/config/outbound Read Write Delete",
    "sys/doctor Read",
    "sys/failing Read",
    "sys/history/versions/{path} Delete",
    "sys/hold Write",
    "sys/import/aws-role/{path} Write",
    "sys/import/engines/{path} Write",
    "sys/import/journal List",
    "sys/import/journal/{name} Read Write Delete",
    "sys/import/journal/{name}/entries Write",
    "sys/import/journal/{name}/lookup Write",
    "sys/import/leases Write",
    "sys/import/leases/{path} Delete",
    "sys/import/login-crl/{path} Write",
    "sys/import/mounts/{path} Write",
    "sys/import/role-id/{path} Write",
    "sys/import/secret-ids Write",
    "sys/import/secrets Write",
    "sys/import/tokens Write",
    "sys/leaked Write",
    "sys/leases Read",
    "sys/leases/lookup List",
    "sys/leases/lookup/{path} List",
    "sys/leases/revoke-force/{path} Write",
    "sys/leases/revoke-prefix/{path} Write",
    "sys/leases/search Read",
    "sys/monitor Read",
    "sys/plugins/catalog/{path} List Read",
    "sys/protected/{path} Delete",
    "sys/remount Write",
    "sys/requests/webhook Read Write Delete",
    "sys/revoke-force/{path} Write",
    "sys/revoke-prefix/{path} Write",
    "sys/rotate Write",
    "sys/rotate/keyring Write",
    "sys/rotate/root Write",
    "sys/seal Write",
    "sys/seals Read",
    "sys/seals/add Write",
    "sys/seals/remove Write",
    "sys/secrets/find-value Write",
    "sys/step-down Write",
    "sys/storage/raft/demote Write",
    "sys/storage/raft/promote Write",
    "sys/storage/raft/remove-peer Write",
    "sys/storage/raft/snapshot-auto/config List",
    "sys/storage/raft/snapshot-auto/config/{name} Read Write Delete",
    "sys/storage/raft/snapshot-auto/start/{name} Write",
    "sys/storage/raft/snapshot-files Read",
    "sys/storage/raft/snapshot-undo Delete",
    "sys/trash/config Write",
];

#[test]
fn only_these_routes_need_sudo() {
    assert_eq!(selected(|route| route.sudo), NEED_SUDO);
}

#[test]
fn a_sealed_node_answers_only_about_itself() {
    let expected = [
        "sys/check-share Write",
        "sys/cluster/address Read",
        "sys/cluster/admit/{name} Write",
        "sys/cluster/connection Read",
        "sys/cluster/create Write",
        "sys/cluster/create/confirm Write",
        "sys/cluster/handshake Read Write",
        "sys/decode-token Write",
        "sys/health Read",
        "sys/init Read Write",
        "sys/leader Read",
        "sys/recover-root/challenge Write",
        "sys/recover-root/promote Write",
        "sys/recover-root/token Write",
        "sys/seal-status Read",
        "sys/storage/raft/join Write",
        "sys/unseal Write",
    ];
    assert_eq!(selected(Route::works_when_sealed), expected);
}

#[test]
fn only_polls_of_a_nodes_state_leave_no_record() {
    let expected = [
        "sys/cluster/address Read",
        "sys/cluster/connection Read",
        "sys/cluster/handshake Read Write",
        "sys/health Read",
        "sys/init Read",
        "sys/leader Read",
        "sys/seal-status Read",
    ];
    assert_eq!(selected(|route| !route.recorded), expected);
}

#[test]
fn only_a_backup_is_sent_without_the_bounds_of_other_bodies() {
    let expected = [
        "sys/storage/raft/snapshot Write",
        "sys/storage/raft/snapshot-dry-run Write",
        "sys/storage/raft/snapshot-force Write",
        "sys/storage/raft/snapshot-part/{path} Write",
    ];
    assert_eq!(selected(Route::takes_upload), expected);
    let path = "sys/storage/raft/snapshot";
    assert!(
        TABLE.takes_upload(Write, path)
            && !TABLE.takes_upload(Read, path)
            && !TABLE.takes_upload(Write, "sys/seal")
    );
}

#[test]
fn no_row_hides_another() {
    for route in TABLE.rows() {
        for operation in route.operations {
            let found = TABLE.find(*operation, &endpoint::example(route.pattern)).unwrap();
            assert!(std::ptr::eq(found, route), "{found:?} hides {route:?}");
        }
    }
}

#[test]
fn the_labels_of_routes_are_those_that_are_counted() {
    let all = TABLE.rows().chain([&ENGINE, &LOGIN_METHOD]);
    let labels = all.flat_map(|route| route.operations.iter().map(|operation| route.label.name(*operation)));
    assert_eq!(labels.chain([UNKNOWN_OPERATION]).collect::<BTreeSet<_>>(), BTreeSet::from(OPERATION_LABELS));
}

#[test]
fn changing_single_members_of_a_group_is_not_reported_as_ignored() {
    let known = TABLE.declared_body(TABLE.find(Write, "identity/group/name/team").unwrap()).unwrap().fields();
    assert!(known.has("add_member_entity_ids") && known.has("remove_member_entity_ids"));
}
