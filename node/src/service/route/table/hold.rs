//! The hold on due work.

use conclave_core::hold::api::HoldRequest;
use conclave_kernel::operation::Operation::{Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

pub(super) const ROUTES: &[Route] = &[
    token(
        Action::Hold(HoldRequest::Read),
        &[Read],
        "sys/hold",
        Scope::Replicated,
        "Read whether due work is held, and how much of it waits.",
    ),
    token(
        Action::Hold(HoldRequest::Write),
        &[Write],
        "sys/hold",
        Scope::Replicated,
        "Hold the scheduled rotations of mounts that another server still rotates.",
    )
    .with_sudo(),
    token(
        Action::Hold(HoldRequest::Activate),
        &[Write],
        "sys/activate",
        Scope::Replicated,
        "End the hold: from now on this cluster revokes, rotates and backs up when that is due.",
    )
    .with_sudo(),
];
