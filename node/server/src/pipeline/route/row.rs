//! One row of the route table, and how it is written:
//!
//! ```text
//! route(label, operations, pattern, summary)    what a client asks for
//!     .with_payload(&handler)                   who decides it: without this step there is no `Route`
//!     .parameters(..).sudo()                    the rest, named as in the rows of engines
//! ```
//!
//! A row differs from an engine's `Endpoint` in what its handler gets: it may need the node, which the rules do not know.
//!
//! The row's body and response follow from the handler's signature. The form also says who may call the route
//! ([`Callers`]), and where the handler runs ([`Place`]):
//!
//! | form | the handler takes | and returns |
//! |---|---|---|
//! | `on` | `ctx, &Permitted` | `Reply<T>`, `Plan<T>` or `PlanOutcome<T>` |
//! | `personal` | `ctx, &Actor`, the query's fields | `Reply<T>` or `Plan<T>` |
//! | `any_token` | `&MountTable, &Caller`, the path's variable part | `Reply<T>` |
//! | `filtered` | `ctx, &Actor, &Caller`, the path's variable part, the query's fields | `Reply<T>` |
//! | `authenticated` | `ctx, &Authenticated` | `Reply<T>` |
//! | `anonymous` | `ctx, &Decision` | `Decided<T>` |
//! | `when_sealed` | `&Arc<Service>, &Call` | a boxed future of `Answer<T>` |
//! | `diagnostic` | `&Service, &Call` | `Answer<T>` |
//! | `local` | `&Arc<Service>, &Arc<Cluster>, &Call`, the path's variable part | a boxed future of `Answer<T>` |
//! | `at_leader` | `&Node, &Arc<Cluster>, &Call`, the path's variable part | a boxed future of `Answer<T>` |
//!
//! An answer without an envelope is an `Answer<Bare<T>>`.
//!
//! A handler that reads the body takes it as its last argument, and its row uses `with_payload` in place of `on`, or
//! else the form whose name ends in `_with_payload`. The argument is a `Payload<'_, Request>`, or a [`LazyPayload`] if
//! the pipeline has not parsed the body as JSON by then. A write without a payload declares an empty body.
//!
//! `on` and `with_payload` accept an `Error` or a `Failure`. A closure that ends in `Ok(..)` does not say which, so
//! such a handler is a named function.

use std::sync::Arc;

use conclave_access::policy::Caller;
use conclave_kernel::backend::endpoint::{AnyFunction, typed};
use conclave_kernel::backend::schema::{Body, Fields, Groups, PAGE};
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, PlanOutcome, Planned, Reply};
use conclave_schema::payload::{Contents, Payload};
use conclave_schema::response::{ReplyData, Response, Schema, Undeclared};
use conclave_system::seal::ceremony::{self, Step};
use conclave_teams::Actor;
use futures::future::BoxFuture;
use serde_json::{Map, Value};

use super::Label;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::node::Node;
use crate::pipeline::answer::AnswerData;
use crate::pipeline::decided::Decided;
use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::{Authenticated, Decision, Permitted};
use crate::pipeline::write::AttemptError;
use crate::pipeline::{Answer, Call, LazyPayload, Service};

/// One row of the route table: some operations at one path, and how requests for them are handled.
pub struct Route {
    pub operations: &'static [Operation],
    /// The path, in the syntax of an endpoint's pattern. If it has several variable parts, the last one is
    /// captured.
    pub pattern: &'static str,
    /// One line for the API's description and for `?help=1`.
    pub summary: &'static str,
    pub body: Body,
    /// The request's parameters. A parameter that the pattern names is in the path, and the others are in the
    /// query.
    pub parameters: Fields,
    /// The `data` of a successful answer.
    pub response: Option<&'static Schema>,
    /// For the API's description: the handler sends that `data` without an envelope.
    pub has_bare_answer: bool,
    /// The shape of the replies that are decided from the state. The other handlers make whole answers.
    pub shape: Shape,
    /// For the API's description: a successful answer is not always one JSON document.
    pub has_raw_answer: bool,
    /// Policies must grant `sudo` as well: where OpenBao requires it, and for all that adds or removes a node.
    pub sudo: bool,
    /// The variable part is a name that is kept in lower case, so policies are asked about that spelling too.
    pub lower_case: bool,
    /// Whether requests are written to the audit log. Polls of a node's state need no token, and would only
    /// fill the log.
    pub recorded: bool,
    /// Whether the audit record has the data of a successful response. Data that holds no secret, grows with the
    /// company and is polled would push everything else out of the log.
    pub records_data: bool,
    /// Whether a request reads very many records. If so, it is decided away from the threads that answer, on
    /// a view that does not change.
    pub scans: bool,
    pub(crate) label: Label,
    pub(crate) callers: Callers,
    pub(crate) place: Place,
    /// A function that wraps the plain read or write at the node that was asked. It must call one of them itself.
    pub(crate) middleware: Option<MiddlewareFn>,
    pub(crate) special: Option<Special>,
}

/// Who may call a route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callers {
    /// Nothing is checked: the answer is public, or the request has credentials of its own.
    Anybody,
    /// Like `AnyToken`, but a request without a token gets the public part of the answer.
    OptionalToken,
    /// A token is needed, but no policy. The request is about the caller's own affairs, or the handler checks the
    /// rights to each object itself.
    AnyToken,
    /// The token's policies must allow the request. Below a mount, an endpoint may be open all the same.
    Policy,
    /// Like `Policy`, but a client without a token may submit a key share instead.
    PolicyOrKeyShare,
    /// Like `Policy`, for diagnostics. These are needed most when the node has no leader, so it then checks the
    /// token against its own state.
    PolicyAllowingStale,
    /// Like `Policy`, for the ways to get a leader. A disconnected node checks the token against its own state,
    /// however old that is.
    PolicyDuringOutage,
}

/// Where a route's handler runs, with that handler.
#[derive(Clone, Copy)]
pub(crate) enum Place {
    /// Any node plans the request on the replicated state.
    Replicated(Planner),
    /// This node answers, once it is unsealed.
    Node(AnyFunction, CallLocal),
    /// This node answers, even while it is sealed. A sealed node cannot check a token.
    NodeEvenSealed(AnyFunction, CallWhenSealed),
    /// The leader acts on the cluster itself.
    Leader(AnyFunction, CallLeader),
}

/// A handler that plans on the replicated state. Its argument proves what has been checked.
#[derive(Clone, Copy)]
pub(crate) enum Planner {
    /// The mount's engine decides, by its own endpoints.
    Engine,
    /// The mount's login method decides, by its own endpoints. The method also says which requests are
    /// logins, which need no token.
    LoginMethod,
    /// A step of a key ceremony.
    Ceremony(Step, ceremony::Form),
    Permitted(AnyFunction, CallPermitted),
    Authenticated(AnyFunction, CallAuthenticated),
    Anonymous(AnyFunction, CallAnonymous),
}

// Each of these calls a handler's function, and erases the type of its reply. A `&str` is the variable part of the
// path.
type CallPermitted = fn(AnyFunction, &mut Context<'_>, &Permitted<'_>) -> Result<PlanOutcome, Failure>;
type CallAuthenticated = fn(AnyFunction, &mut Context<'_>, &Authenticated<'_>) -> Result<Decided, Failure>;
type CallAnonymous = fn(AnyFunction, &mut Context<'_>, &Decision<'_>) -> Result<Decided, Failure>;
type CallWhenSealed = for<'a> fn(AnyFunction, &'a Arc<Service>, &'a Call) -> Answering<'a>;
type CallLocal =
    for<'a> fn(AnyFunction, &'a Arc<Service>, &'a Arc<Cluster>, &'a Call, &'a str) -> Answering<'a>;
type CallLeader = for<'a> fn(
    AnyFunction,
    &'a Node,
    &'a Arc<Cluster>,
    &'a Call,
    &'a str,
) -> Answering<'a, Undeclared, AttemptError>;

pub(crate) type Answering<'a, T = Undeclared, E = Failure> = BoxFuture<'a, Result<Answer<T>, E>>;
type MiddlewareFn = for<'a> fn(&'a Arc<Service>, &'a Arc<Cluster>, &'static Route, &'a Call) -> Answering<'a>;

/// The routes that a step of the pipeline treats differently, before or after their handler.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Special {
    /// Some requests for the metrics need no token, and get no audit records.
    Metrics,
    /// Operators need the list of members when most nodes are lost. So a disconnected node answers from its own
    /// state and marks the answer as stale, even if the client has not asked for a stale read.
    ListsMembers,
    /// Without a token, the route lists the mounts that are visible to all.
    ListsVisibleMounts,
    /// The route reports the keys in memory, so these are refreshed first.
    ShowsKeyring,
    /// The handler reads only the page that was asked for.
    PagesItself,
    /// A caller without a valid token has most likely shown a used wrapping token, and is told so.
    SpendsWrappingToken,
    /// A refusal counts as a failed login.
    CompletesLogin,
    /// The route's clients expect warnings, so it sends a body with them where other routes answer 204.
    WritesPolicy,
    /// A new role needs the capability `create`.
    WritesTokenRole,
    /// The route warns of the role's tokens, which stay valid.
    DeletesTokenRole,
    /// The route's plan depends on all leases below a path.
    RevokesByPrefix,
    /// A node that is behind relays the request in spite of its middleware, because locking a person out must
    /// not wait.
    Offboards,
}

/// A row that has no handler yet.
pub(crate) struct Unhandled {
    label: Label,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
}

pub(crate) const fn route(
    label: Label,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Unhandled {
    Unhandled { label, operations, pattern, summary }
}

/// One method for each signature of a handler.
impl Unhandled {
    pub const fn on<F, R, E>(self, function: &'static F) -> Route
    where
        F: Fn(&mut Context<'_>, &Permitted<'_>) -> Result<R, E> + Send + Sync,
        R: Planned,
        E: Into<Failure>,
    {
        let caller: CallPermitted =
            |function, ctx, request| typed::<F>(function)(ctx, request).map(R::into_outcome).map_err(E::into);
        self.planned(Callers::Policy, Planner::Permitted(function, caller), None, R::RESPONSE)
    }

    pub const fn with_payload<F, P, R, E>(self, function: &'static F) -> Route
    where
        F: Fn(&mut Context<'_>, &Permitted<'_>, Payload<'_, P>) -> Result<R, E> + Send + Sync,
        P: Contents,
        R: Planned,
        E: Into<Failure>,
    {
        let caller: CallPermitted = |function, ctx, request| {
            let planned = typed::<F>(function)(ctx, request, Payload::new(request.fields));
            planned.map(R::into_outcome).map_err(E::into)
        };
        self.planned(Callers::Policy, Planner::Permitted(function, caller), Some(P::BODY), R::RESPONSE)
    }

    pub const fn any_token<F, T>(self, function: &'static F) -> Route
    where
        F: Fn(&MountTable, &Caller, &str) -> Result<Reply<T>, Failure> + Send + Sync,
        T: ReplyData,
    {
        let caller: CallAuthenticated = |function, ctx, request| {
            let reply =
                typed::<F>(function)(request.mounts, request.rights(ctx)?, request.decision.captured())?;
            Ok(request.answer(reply.erase_type()))
        };
        self.planned(Callers::AnyToken, Planner::Authenticated(function, caller), None, T::DECLARED)
    }

    pub const fn personal<F, R, T>(self, function: &'static F) -> Route
    where
        F: Fn(&mut Context<'_>, &Actor<'_>, &Map<String, Value>) -> Result<R, Error> + Send + Sync,
        R: Into<Plan<T>>,
        T: ReplyData,
    {
        let caller: CallAuthenticated = |function, ctx, request| {
            request.plan_with_fields(ctx, |ctx, query| {
                let plan: Plan<T> = typed::<F>(function)(ctx, &request.actor(), query)?.into();
                Ok(plan.erase_type())
            })
        };
        self.planned(Callers::AnyToken, Planner::Authenticated(function, caller), None, T::DECLARED)
    }

    pub const fn personal_with_payload<F, P, T>(self, function: &'static F) -> Route
    where
        F: Fn(&mut Context<'_>, &Actor<'_>, Payload<'_, P>) -> Result<Plan<T>, Error> + Send + Sync,
        P: Contents,
        T: ReplyData,
    {
        let caller: CallAuthenticated = |function, ctx, request| {
            request.plan_with_fields(ctx, |ctx, body| {
                typed::<F>(function)(ctx, &request.actor(), Payload::new(body)).map(Plan::erase_type)
            })
        };
        self.planned(Callers::AnyToken, Planner::Authenticated(function, caller), Some(P::BODY), T::DECLARED)
    }

    pub const fn filtered<F, T>(self, function: &'static F) -> Route
    where
        F: Fn(&Context<'_>, &Actor<'_>, &Caller, &str, &Map<String, Value>) -> Result<Reply<T>, Error>
            + Send
            + Sync,
        T: ReplyData,
    {
        let caller: CallAuthenticated = |function, ctx, request| {
            let rights = request.rights(ctx)?;
            let query = request.decision.call.query.fields();
            let reply =
                typed::<F>(function)(ctx, &request.actor(), rights, request.decision.captured(), &query)?;
            Ok(request.answer(reply.erase_type()))
        };
        self.planned(Callers::AnyToken, Planner::Authenticated(function, caller), None, T::DECLARED)
    }

    pub const fn authenticated<F, T>(self, function: &'static F) -> Route
    where
        F: Fn(&mut Context<'_>, &Authenticated<'_>) -> Result<Reply<T>, Failure> + Send + Sync,
        T: ReplyData,
    {
        let caller: CallAuthenticated =
            |function, ctx, request| Ok(request.answer(typed::<F>(function)(ctx, request)?.erase_type()));
        self.planned(Callers::AnyToken, Planner::Authenticated(function, caller), None, T::DECLARED)
    }

    pub const fn anonymous<F, T>(self, function: &'static F) -> Route
    where
        F: Fn(&mut Context<'_>, &Decision<'_>) -> Result<Decided<T>, Failure> + Send + Sync,
        T: ReplyData,
    {
        let caller: CallAnonymous =
            |function, ctx, decision| typed::<F>(function)(ctx, decision).map(Decided::erase_type);
        self.planned(Callers::Anybody, Planner::Anonymous(function, caller), None, T::DECLARED)
    }

    pub const fn anonymous_with_payload<F, P, T>(self, function: &'static F) -> Route
    where
        F: Fn(&mut Context<'_>, &Decision<'_>, LazyPayload<'_, P>) -> Result<Decided<T>, Failure>
            + Send
            + Sync,
        P: Contents,
        T: ReplyData,
    {
        let caller: CallAnonymous = |function, ctx, decision| {
            typed::<F>(function)(ctx, decision, LazyPayload::new(decision.call)).map(Decided::erase_type)
        };
        self.planned(Callers::Anybody, Planner::Anonymous(function, caller), Some(P::BODY), T::DECLARED)
    }

    pub const fn when_sealed<F, T>(self, function: &'static F) -> Route
    where
        F: for<'a> Fn(&'a Arc<Service>, &'a Call) -> Answering<'a, T> + Send + Sync,
        T: AnswerData + 'static,
    {
        let caller: CallWhenSealed =
            |function, service, call| erase_type(typed::<F>(function)(service, call));
        self.answering::<T>(Callers::Anybody, Place::NodeEvenSealed(function, caller), None)
    }

    pub const fn when_sealed_with_payload<F, P, T>(self, function: &'static F) -> Route
    where
        F: for<'a> Fn(&'a Arc<Service>, &'a Call, LazyPayload<'a, P>) -> Answering<'a, T> + Send + Sync,
        P: Contents,
        T: AnswerData + 'static,
    {
        let caller: CallWhenSealed =
            |function, service, call| erase_type(typed::<F>(function)(service, call, LazyPayload::new(call)));
        self.answering::<T>(Callers::Anybody, Place::NodeEvenSealed(function, caller), Some(P::BODY))
    }

    pub const fn diagnostic<F, T>(self, function: &'static F) -> Route
    where
        F: Fn(&Service, &Call) -> Result<Answer<T>, Failure> + Send + Sync,
        T: AnswerData,
    {
        let caller: CallLocal = |function, service, _, call, _| {
            ready(typed::<F>(function)(service, call).map(Answer::erase_type))
        };
        self.answering::<T>(Callers::PolicyAllowingStale, Place::Node(function, caller), None)
    }

    pub const fn local<F, T>(self, function: &'static F) -> Route
    where
        F: for<'a> Fn(&'a Arc<Service>, &'a Arc<Cluster>, &'a Call, &'a str) -> Answering<'a, T>
            + Send
            + Sync,
        T: AnswerData + 'static,
    {
        let caller: CallLocal = |function, service, cluster, call, name| {
            erase_type(typed::<F>(function)(service, cluster, call, name))
        };
        self.answering::<T>(Callers::Policy, Place::Node(function, caller), None)
    }

    pub const fn local_with_payload<F, P, T>(self, function: &'static F) -> Route
    where
        F: for<'a> Fn(
            &'a Arc<Service>,
            &'a Arc<Cluster>,
            &'a Call,
            &'a str,
            LazyPayload<'a, P>,
        ) -> Answering<'a, T>,
        F: Send + Sync,
        P: Contents,
        T: AnswerData + 'static,
    {
        let caller: CallLocal = |function, service, cluster, call, name| {
            erase_type(typed::<F>(function)(service, cluster, call, name, LazyPayload::new(call)))
        };
        self.answering::<T>(Callers::Policy, Place::Node(function, caller), Some(P::BODY))
    }

    pub const fn at_leader<F, T>(self, function: &'static F) -> Route
    where
        F: for<'a> Fn(&'a Node, &'a Arc<Cluster>, &'a Call, &'a str) -> Answering<'a, T, AttemptError>
            + Send
            + Sync,
        T: AnswerData + 'static,
    {
        let caller: CallLeader =
            |function, node, cluster, call, name| erase_type(typed::<F>(function)(node, cluster, call, name));
        self.answering::<T>(Callers::Policy, Place::Leader(function, caller), None)
    }

    pub const fn at_leader_with_payload<F, P, T>(self, function: &'static F) -> Route
    where
        F: for<'a> Fn(
            &'a Node,
            &'a Arc<Cluster>,
            &'a Call,
            &'a str,
            LazyPayload<'a, P>,
        ) -> Answering<'a, T, AttemptError>,
        F: Send + Sync,
        P: Contents,
        T: AnswerData + 'static,
    {
        let caller: CallLeader = |function, node, cluster, call, name| {
            erase_type(typed::<F>(function)(node, cluster, call, name, LazyPayload::new(call)))
        };
        self.answering::<T>(Callers::Policy, Place::Leader(function, caller), Some(P::BODY))
    }

    /// Makes the row a step of a key ceremony. The step's handler names the body and the response.
    pub const fn step(self, step: Step, form: ceremony::Form) -> Route {
        let payload = if has_write(self.operations) { Some(step.body()) } else { None };
        self.planned(
            Callers::PolicyOrKeyShare,
            Planner::Ceremony(step, form),
            payload,
            Some(step.response(form)),
        )
    }

    /// Makes the row of all paths below the mounts of one kind, whose endpoints declare bodies and responses.
    pub const fn below_mount(self, planner: Planner) -> Route {
        self.handled(Callers::Policy, Place::Replicated(planner))
    }

    /// Makes the row of a handler that plans on the replicated state.
    const fn planned(
        self,
        callers: Callers,
        planner: Planner,
        payload: Option<Body>,
        response: Option<&'static Schema>,
    ) -> Route {
        self.declare(callers, Place::Replicated(planner), payload, response)
    }

    /// Makes the row of a handler that makes a whole `Answer<T>`.
    const fn answering<T: AnswerData>(self, callers: Callers, place: Place, payload: Option<Body>) -> Route {
        Route { has_bare_answer: T::IS_BARE, ..self.declare(callers, place, payload, T::RESPONSE) }
    }

    /// Makes the row of a handler whose signature names `payload` and `response`.
    const fn declare(
        self,
        callers: Callers,
        place: Place,
        payload: Option<Body>,
        response: Option<&'static Schema>,
    ) -> Route {
        let body = match payload {
            Some(body) => body,
            None if has_write(self.operations) => Body::Empty,
            None => Body::Undeclared,
        };
        Route { body, response, ..self.handled(callers, place) }
    }

    /// Makes a row with default settings, and without a declared body or response.
    const fn handled(self, callers: Callers, place: Place) -> Route {
        let Self { label, operations, pattern, summary } = self;
        Route {
            operations,
            pattern,
            summary,
            body: Body::Undeclared,
            // Lists that are decided from the state come in pages. Any other list overrides this.
            parameters: if matches!(operations, [.., Operation::List]) {
                Fields(&[PAGE])
            } else {
                Fields::NONE
            },
            response: None,
            has_bare_answer: false,
            shape: Shape::Envelope,
            has_raw_answer: false,
            sudo: false,
            lower_case: false,
            recorded: true,
            records_data: true,
            scans: false,
            label,
            callers,
            place,
            middleware: None,
            special: None,
        }
    }
}

const fn has_write(mut operations: &[Operation]) -> bool {
    while let [operation, later @ ..] = operations {
        if matches!(operation, Operation::Write | Operation::Patch) {
            return true;
        }
        operations = later;
    }
    false
}

impl Route {
    /// Leaves the fields that the payload does not declare to the handler. Otherwise the server warns of them.
    pub(crate) const fn allow_unknown_fields(self) -> Self {
        Self { body: self.body.unchecked(), ..self }
    }

    pub(crate) const fn upload(self) -> Self {
        Self { body: Body::Raw("application/octet-stream"), ..self }
    }

    pub(crate) const fn parameters(self, groups: Groups) -> Self {
        Self { parameters: Fields(groups), ..self }
    }

    /// Declares the response of a route whose middleware makes it, from a reply that the handler does not declare.
    pub(crate) const fn middleware_returns<T: Response>(self) -> Self {
        Self { response: Some(T::SCHEMA), ..self }
    }

    pub(crate) const fn shape(self, shape: Shape) -> Self {
        Self { shape, ..self }
    }

    pub(crate) const fn raw_answer(self) -> Self {
        Self { has_raw_answer: true, ..self }
    }

    pub(crate) const fn open(self) -> Self {
        assert!(matches!(self.place, Place::Leader(..)), "use `anonymous` or `when_sealed`");
        Self { callers: Callers::Anybody, ..self }
    }

    pub(crate) const fn token_optional(self) -> Self {
        assert!(matches!(self.callers, Callers::AnyToken), "the route needs a policy, or no token");
        Self { callers: Callers::OptionalToken, ..self }
    }

    pub(crate) const fn ends_outage(self) -> Self {
        assert!(matches!(self.place, Place::Node(..)), "only this node can answer without a leader");
        Self { callers: Callers::PolicyDuringOutage, ..self }
    }

    pub(crate) const fn sudo(self) -> Self {
        Self { sudo: true, ..self }
    }

    pub(crate) const fn in_lower_case(self) -> Self {
        Self { lower_case: true, ..self }
    }

    pub(crate) const fn unrecorded(self) -> Self {
        Self { recorded: false, ..self }
    }

    pub(crate) const fn without_recorded_data(self) -> Self {
        Self { records_data: false, ..self }
    }

    pub(crate) const fn scanning(self) -> Self {
        Self { scans: true, ..self }
    }

    pub(crate) const fn middleware(self, middleware: MiddlewareFn) -> Self {
        Self { middleware: Some(middleware), ..self }
    }

    pub(crate) const fn special(self, special: Special) -> Self {
        assert!(self.special.is_none(), "a second one would replace the first");
        Self { special: Some(special), ..self }
    }
}

/// Wraps a finished answer in a future, for a synchronous handler in a place that expects an asynchronous
/// one.
pub(crate) fn ready<'a, T: 'a>(answer: Result<Answer<T>, Failure>) -> Answering<'a, T> {
    Box::pin(std::future::ready(answer))
}

/// Erases the type of the answer that a future yields.
fn erase_type<'a, T: 'a, E: 'a>(answering: Answering<'a, T, E>) -> Answering<'a, Undeclared, E> {
    Box::pin(async move { answering.await.map(Answer::erase_type) })
}
