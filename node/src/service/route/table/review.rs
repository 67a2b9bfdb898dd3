//! Access reviews, the tokens of a user or role, and offboarding.

use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, text};

use super::super::Label::{Identity, Policy, TokenLookup, TokenRevoke};
use super::super::row::Format::Any;
use super::super::row::{Route, route};
use super::{CURSOR, SORTED_PAGE};
use crate::service::plan::{access_review, review};

pub(super) const ROUTES: &[Route] = &[
    route(
        Policy,
        &[Read],
        "sys/access/who/{path}",
        "List the users, roles, groups, entities and tokens that may reach a path, and by which rules.",
    )
    .reply(access_review::who_reaches)
    .parameters(&[WHO, SORTED_PAGE])
    .scanning(),
    route(Policy, &[Read], "sys/access/of/{path}", "List all that a user, role, group or entity may reach.")
        .reply(access_review::access_of)
        .parameters(&[ACCESS_OF, SORTED_PAGE])
        .in_lower_case()
        .scanning(),
    route(
        Policy,
        &[Write],
        "sys/policies/dry-run/{path}",
        "List who would gain and who would lose what, if a policy had this text. Nothing is written.",
    )
    .reply(review::try_policy)
    .fields(&[DRY_RUN, SORTED_PAGE])
    .in_lower_case()
    .scanning(),
    route(TokenLookup, &[Read], "auth/token/search", "List all tokens, or those of a user, role or entity.")
        .reply(review::search_tokens)
        .parameters(&[TOKEN_FILTER, SORTED_PAGE])
        .sudo()
        .scanning(),
    route(
        TokenRevoke,
        &[Write],
        "auth/token/revoke-matching",
        "Revoke a batch of the tokens of a user, role or entity, with their child tokens.",
    )
    .plan(Any, review::revoke_tokens)
    .fields(&[TOKEN_FILTER, CURSOR])
    .sudo()
    .scanning(),
    route(
        Identity,
        &[Write],
        "identity/offboard/{path}",
        "End a person's logins, credentials and entity, and list what they have made for others and the secrets that they \
         could read.",
    )
    .plan(Any, review::offboard)
    .fields(&[OFFBOARD, SORTED_PAGE])
    .sudo()
    .in_lower_case()
    .scanning(),
];

const WHO: &[Field] = &[text("path", "An API path, or a secret as `kv get` takes it.")];
const ACCESS_OF: &[Field] = &[
    text("path", "The user, role, group or entity. The query's `path` limits `secrets` to a folder."),
    boolean("secrets", "Also list the secrets that they can read."),
];
const DRY_RUN: &[Field] = &[text("policy", "The rules that the policy would have.").required()];
const TOKEN_FILTER: &[Field] = &[
    text("user", "Only the tokens of this user."),
    text("role", "Only the tokens of this role."),
    text("entity", "Only the tokens of this entity, by name or ID."),
    text("mount", "Only the tokens from this auth mount."),
];
const OFFBOARD: &[Field] = &[
    boolean("dry_run", "Report what would end, and change nothing."),
    boolean(
        "revoke_created",
        "Also end the credentials that the person has made for others, and their grants in projects.",
    ),
    text("mount", "The auth mount of the user that is meant, if several have the name."),
];
