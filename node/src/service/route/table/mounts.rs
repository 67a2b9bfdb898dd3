//! Mounts of secrets engines.

use conclave_kernel::operation::Operation::{Delete, Read, Write};

use super::super::{Action, Route, Scope};
use super::{open, token};

pub(super) const ROUTES: &[Route] = &[
    token(Action::ListMounts, &[Read], "sys/mounts", Scope::Replicated, "List all mounts."),
    token(Action::ReadMountTune, &[Read], "sys/mounts/*/tune", Scope::Replicated, "Read a mount's settings."),
    token(Action::TuneMount, &[Write], "sys/mounts/*/tune", Scope::Replicated, "Change a mount's settings."),
    token(Action::ReadMount, &[Read], "sys/mounts/*", Scope::Replicated, "Read a mount."),
    token(
        Action::EnableMount,
        &[Write],
        "sys/mounts/*",
        Scope::Replicated,
        "Enable a secrets engine at a path.",
    ),
    token(
        Action::ImportMount,
        &[Write],
        "sys/import/mounts/*",
        Scope::Replicated,
        "Enable a secrets engine or a login method with a given accessor.",
    )
    .with_sudo(),
    token(
        Action::ImportRoleId,
        &[Write],
        "sys/import/role-id/*",
        Scope::Replicated,
        "Set the ID of a role of an aws mount.",
    )
    .with_sudo(),
    token(
        Action::DisableMount,
        &[Delete],
        "sys/mounts/*",
        Scope::Replicated,
        "Disable a mount and destroy its secrets.",
    ),
    token(
        Action::RemountStatus,
        &[Read],
        "sys/remount/status/:id",
        Scope::Replicated,
        "Read the status of a remount.",
    ),
    token(Action::Remount, &[Write], "sys/remount", Scope::Replicated, "Move a mount to another path.")
        .with_sudo(),
    token(
        Action::VisibleMount,
        &[Read],
        "sys/internal/ui/mounts/*",
        Scope::Replicated,
        "Look up the mount that serves a path.",
    ),
    // Without a token this lists the mounts that are visible to all, as clients expect: the handler decides.
    open(
        Action::VisibleMounts,
        &[Read],
        "sys/internal/ui/mounts",
        Scope::Replicated,
        "List the mounts that are visible to the caller.",
    ),
];
