//! Invitations and reset links: for those who invite, and for the invited person.

use conclave_api::identity::EnrolmentRequest;
use conclave_api::teams::{
    AcceptedInvitation, InvitationCode, InvitationFilter, InvitationLink, InvitationSummary, Invitations,
    InviteRequest, OpenInvitation, ResetLink, ResetRequest,
};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::format::{GRANTS, TEAMS};
use conclave_teams::invitation::{self, InvitedPassword};

use crate::pipeline::decided::{Decided, envelope};
use crate::pipeline::plan::review::refuse_unknown_fields;
use crate::pipeline::route::Label::{Identity, Sys};
use crate::pipeline::route::row::Format::{Any, Since};
use crate::pipeline::route::row::{Route, route};
use crate::registry::RECORD_TYPES;

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Write], "sys/invitations", "Invite people, each with a link that works once.")
        .plan(Since(TEAMS), |ctx, request| invitation::create(ctx, &request.actor(), request.fields))
        .fields(&[InviteRequest::FIELDS])
        .returns::<Invitations<InvitationLink>>(),
    route(Sys, &[Read], "sys/invitations", "List the recent invitations that the caller manages.")
        .reply(|ctx, request| invitation::list(ctx, &request.actor(), request.fields))
        .parameters(&[InvitationFilter::FIELDS])
        .returns::<Invitations<InvitationSummary>>()
        .scanning(),
    route(Sys, &[Delete], "sys/invitations/{id}", "Revoke an invitation.")
        .plan(Since(TEAMS), |ctx, request| invitation::revoke(ctx, &request.actor(), request.captured)),
    route(
        Identity,
        &[Write],
        "identity/reset/{path}",
        "Revoke a person's password, second factors and tokens, and create a link with which they set new ones.",
    )
    .plan(Since(GRANTS), |ctx, request| {
        refuse_unknown_fields(request)?;
        invitation::reset(ctx, &request.actor(), request.captured, request.fields)
    })
    .fields(&[ResetRequest::FIELDS])
    .returns::<ResetLink>()
    .sudo()
    .scanning(),
    // The invitation's code authorizes the next two routes.
    route(Sys, &[Write], "sys/invitation/lookup", "Read an invitation, and get a new TOTP secret for it.")
        .legacy_anonymous(Any, |ctx, decision| {
            decision.admit_anonymous(ctx)?;
            Ok(envelope(invitation::look_up(ctx, RECORD_TYPES, decision.call.json()?)?))
        })
        .unchecked_fields(&[InvitationCode::FIELDS])
        .returns::<OpenInvitation>(),
    route(
        Sys,
        &[Write],
        "sys/invitation/accept",
        "Accept an invitation with a password and a second factor.",
    )
    .legacy_anonymous(Since(TEAMS), |ctx, decision| {
        decision.admit_anonymous(ctx)?;
        let hashed = decision.call.results.lock().password.clone();
        decision.with_fields(ctx, false, |ctx, body| {
            let outcome = invitation::accept(ctx, RECORD_TYPES, body, hashed.as_ref())?;
            Ok(Decided::of(outcome, decision.route.shape))
        })
    })
    .unchecked_fields(&[InvitationCode::FIELDS, InvitedPassword::FIELDS, EnrolmentRequest::FIELDS])
    .returns::<AcceptedInvitation>(),
];
