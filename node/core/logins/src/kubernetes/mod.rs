//! `kubernetes`: logins of Kubernetes service accounts with their tokens. The cluster's API server
//! reviews each token (TokenReview), unless the mount is configured to verify signatures only.

mod access;
mod account;
mod config;
mod keys;
mod login;
mod review;
mod role;
mod schema;
#[cfg(test)]
mod tests;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::endpoint::{on, with_effects};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request};

use self::role::Role;
use crate::named;
use crate::outcome::LoginOutcome;
use crate::schema::{OLD_CIDRS, OLD_PERIOD, OLD_TTLS, OLD_USES, TOKEN};

pub struct Kubernetes;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login",
        "Log in with a service account's token.",
        &[with_effects(Write, |ctx, mount, request| {
            LoginOutcome::of(login::login(ctx, mount, request))?.complete(ctx, mount, request)
        })],
    )
    .unchecked_fields(&[schema::LOGIN])
    .open(),
    Endpoint::new(
        "config",
        "Read or change how to reach the Kubernetes cluster, and how tokens are verified.",
        &[
            on(Read, |ctx, mount, _| config::read(ctx, mount)),
            with_effects(Write, |ctx, mount, request| PlanOutcome::of(config::write(ctx, mount, request))),
        ],
    )
    .fields(&[schema::CONFIG]),
    Endpoint::new(
        "role",
        "List roles.",
        &[on(List, |ctx, mount, request| named::list::<Role>(ctx, mount, request.query))],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "role/{name}",
        "Create, read, update or delete a role.",
        &[
            on(Read, |ctx, mount, request| named::read(ctx, mount, request, |role: Role| role.show())),
            on(Write, |ctx, mount, request| role::write(ctx, mount, &named::in_path(request)?, request.body)),
            on(Delete, |ctx, mount, request| named::delete::<Role>(ctx, mount, &named::in_path(request)?)),
        ],
    )
    .fields(&[schema::ROLE, TOKEN, OLD_TTLS, OLD_PERIOD, OLD_CIDRS, OLD_USES]),
];

impl LoginMethod for Kubernetes {
    fn kind(&self) -> Method {
        Method::Kubernetes
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error> {
        named::each(ctx, mount, |name, role: Role| visit(LoginSubject::new(name, role.params)))
    }

    fn role_of(&self, _: &Context<'_>, _: &Mount, request: &Request<'_>) -> Result<Option<String>, Error> {
        Ok(named::in_field(request, "role"))
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        named::creates::<Role>(ctx, mount, "role/", path)
    }

    /// The settings of a token's role.
    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        _: &TokenEntry,
    ) -> Result<RenewalTerms, Error> {
        let (role, unchanged) = named::role_of_token::<Role>(ctx, origin)?;
        Ok(RenewalTerms { unchanged, params: role.params })
    }
}
