//! What a node says about itself, the API's description, and tools.

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, choice, ignored, integer, secret, text, texts};
use conclave_kernel::{Context, Error, Plan, fields};
use conclave_keys::tools::{self, HASH_FIELDS, RANDOM_FIELDS, ToolRequest};
use serde_json::json;

use super::super::Label::{Status, Sys};
use super::super::row::Format::Any;
use super::super::row::{Route, Special, ready, route};
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::service::plan::Permitted;
use crate::service::sys::{
    config_state, doctor, host, init, loggers, metrics, monitor, openapi, path_help, plugins, status,
    subscribe, unseal, version_history,
};
use crate::service::{Answer, Call};

pub(super) const ROUTES: &[Route] = &[
    route(Status, &[Read], "sys/health", "Report the node's health as a status code.")
        .when_sealed(|service, call| ready(status::health(service, call)))
        .parameters(&[HEALTH])
        .unrecorded(),
    route(Status, &[Read], "sys/leader", "Report the cluster's leader.")
        .when_sealed(|service, _| ready(status::leader(service)))
        .unrecorded(),
    route(Status, &[Read], "sys/seal-status", "Report whether the node is sealed.")
        .when_sealed(|service, _| ready(Ok(status::seal_status(service))))
        .unrecorded(),
    route(Sys, &[Write], "sys/unseal", "Submit a key share to unseal this node.")
        .when_sealed(|service, call| Box::pin(unseal::unseal(service, call)))
        .unchecked_fields(&[UNSEAL]),
    route(Sys, &[Write], "sys/check-share", "Check that a key share is a current one, without using it.")
        .when_sealed(|service, call| Box::pin(unseal::check_share(service, call)))
        .unchecked_fields(&[CHECK_SHARE]),
    route(Sys, &[Read], "sys/init", "Report whether the node is initialized: it belongs to a cluster.")
        .when_sealed(|service, _| ready(Ok(init::status(service))))
        .unrecorded(),
    route(Sys, &[Write], "sys/init", "Initialize a new cluster with this node.")
        .when_sealed(|service, call| Box::pin(init::init(service, call)))
        .unchecked_fields(&[INIT]),
    route(Sys, &[Write], "sys/seal", "Seal this node.")
        .local(|_, cluster, _, _| ready(unseal::seal(cluster)))
        .no_fields()
        .sudo(),
    route(Sys, &[Read], "sys/events/subscribe/{path}", "Stream events about changed secrets.")
        .local(|_, cluster, call, path| ready(subscribe::subscribe(cluster, call, path)))
        .parameters(&[SUBSCRIBE])
        .raw_answer(),
    route(Sys, &[Read], "sys/host-info", "Report the CPU, memory and disk of the node's host.")
        .local(|service, _, _, _| Box::pin(host::host_info(service))),
    route(Sys, &[Read], "sys/doctor", "Find what would hurt, with the remedies.")
        .reply(|ctx, request| doctor::of_state(ctx, request.decision.cluster, request.caller, request.mounts))
        .middleware(|service, cluster, route, call| Box::pin(doctor::answer(service, cluster, route, call)))
        .special(Special::ListsMembers)
        .sudo()
        .scanning(),
    route(Sys, &[Read], "sys/monitor", "Stream the node's log.")
        .diagnostic(monitor::stream)
        .parameters(&[MONITOR])
        .raw_answer()
        .sudo(),
    route(Sys, &[Read, Write, Delete], "sys/loggers", "Read, set or reset the levels of the node's log.")
        .local(|_, _, call, _| ready(loggers::answer(call, "")))
        .unchecked_fields(&[LOGGERS]),
    route(
        Sys,
        &[Read, Write, Delete],
        "sys/loggers/{name}",
        "Read, set or reset the level of one part of the node's log.",
    )
    .local(|_, _, call, name| ready(loggers::answer(call, name)))
    .unchecked_fields(&[LOGGERS]),
    route(Sys, &[List], "sys/version-history", "List the releases that this node has run.")
        .local(|service, _, _, _| Box::pin(version_history::list(service.node().config.data_dir.clone())))
        .parameters(&[]),
    route(Sys, &[Read], "sys/plugins/catalog", "List the built-in login methods, databases and engines.")
        .reply(|_, _| plugins::all()),
    route(Sys, &[List], "sys/plugins/catalog/{path}", "List those of one type: auth, database or secret.")
        .reply(|_, request| plugins::list(request.captured))
        .sudo(),
    route(Sys, &[Read], "sys/plugins/catalog/{path}", "Describe one of them, by TYPE/NAME.")
        .reply(|_, request| plugins::read(request.captured))
        .sudo(),
    route(Sys, &[Write], "sys/decode-token", "Decode a generated root token with its one-time password.")
        .when_sealed(|_, call| ready(decode_token(call)))
        .unchecked_fields(&[DECODE_TOKEN]),
    route(Sys, &[Read], "sys/config/state/sanitized", "Report the node's settings, without secrets.")
        .diagnostic(|service, _| Ok(Answer::data(&config_state::sanitized(service.node()), Shape::Envelope))),
    route(Sys, &[Read], "sys/in-flight-req", "List the node's running requests.")
        .diagnostic(|service, _| Ok(Answer::bare(200, &service.in_flight.list()))),
    route(Sys, &[Read], "sys/replication/status", "Report that there is no replication to other clusters.")
        .diagnostic(|_, _| Ok(Answer::data(&json!({ "mode": "disabled" }), Shape::Envelope))),
    route(Sys, &[Read], "sys/metrics", "Report the node's metrics.")
        .diagnostic(metrics::all)
        .special(Special::Metrics)
        .parameters(&[METRICS])
        .raw_answer(),
    route(Sys, &[Read], "sys/internal/specs/openapi", "Return the OpenAPI description of this API.")
        .reply(|_, request| openapi::answer(&request.call.query))
        .parameters(&[openapi::PARAMETERS])
        .shape(Shape::Bare),
    // The help that `?help=1` behind any path asks for.
    route(Sys, &[Read], "sys/internal/path-help/{path}", "Return the help for a path.")
        .any_token(|table, caller, path| path_help::answer(table, caller.acl(), path))
        .shape(Shape::Bare),
    route(Sys, &[Write], "sys/tools/random", RANDOM)
        .plan(Any, |ctx, request| tool(ctx, request, ToolRequest::Random))
        .fields(&[RANDOM_FIELDS]),
    route(Sys, &[Write], "sys/tools/random/{path}", RANDOM)
        .plan(Any, |ctx, request| tool(ctx, request, ToolRequest::Random))
        .fields(&[RANDOM_FIELDS])
        .parameters(&[RANDOM_PATH]),
    route(Sys, &[Write], "sys/tools/hash", HASH)
        .plan(Any, |ctx, request| tool(ctx, request, ToolRequest::Hash))
        .fields(&[HASH_FIELDS]),
    route(Sys, &[Write], "sys/tools/hash/{path}", HASH)
        .plan(Any, |ctx, request| tool(ctx, request, ToolRequest::Hash))
        .fields(&[HASH_FIELDS])
        .parameters(&[HASH_PATH]),
];

const RANDOM: &str = "Generate random bytes.";
const HASH: &str = "Hash the data in the request.";

const HEALTH: &[Field] = &[
    boolean("standbyok", "A follower that serves answers with the leader's status code."),
    integer("activecode", "The status code of the leader. Default: 200."),
    integer("standbycode", "The status code of a follower. Default: 429."),
    integer("haunhealthycode", "The status code of an unsealed node that cannot serve. Default: 474."),
    integer("stalecode", "The status code of a node that serves only stale reads. Default: a follower's."),
    integer("sealedcode", "The status code of a sealed or starting node. Default: 503."),
    integer("uninitcode", "The status code of a node without a cluster. Default: 501."),
    integer("removedcode", "The status code of a node that was removed. Default: 530."),
];
const UNSEAL: &[Field] = &[
    secret("key", "One key share. Needed unless `reset` is set."),
    boolean("reset", "Forget the shares that this node has got so far."),
    ignored("migrate"),
];
const CHECK_SHARE: &[Field] = &[secret("key", "The key share to check.").required()];
const INIT: &[Field] = &[
    integer("secret_shares", "The number of key shares to make."),
    integer("secret_threshold", "How many shares unseal the cluster."),
    texts("pgp_keys", "One public PGP key for each share, to encrypt it with."),
    integer("recovery_shares", "With an automatic seal: the number of recovery keys to make."),
    integer("recovery_threshold", "With an automatic seal: how many recovery keys are a quorum."),
    texts("recovery_pgp_keys", "One public PGP key for each recovery key, to encrypt it with."),
    text("root_token_pgp_key", "A public PGP key to encrypt the root token with."),
    boolean("peer_unseal", "Unsealed members unseal those that restart. Default: true."),
];
const SUBSCRIBE: &[Field] = &[
    text("path", "The event types, such as `kv*`. The query's `path` limits events to a secret or folder."),
    text("since", "Resume after the event with this ID, or after this `X-Conclave-Index`."),
];
const MONITOR: &[Field] = &[
    choice("log_level", "trace debug info warn error", "The least severe level to send. Default: `info`."),
    choice("log_format", "standard json", "The format of the lines. Default: `standard`."),
];
const LOGGERS: &[Field] =
    &[choice("level", "trace debug info warn error", "The least severe level to write.").required()];
const DECODE_TOKEN: &[Field] = &[
    secret("encoded_token", "The result of generating a root token.").required(),
    secret("otp", "The one-time password of that attempt.").required(),
];
const METRICS: &[Field] =
    &[choice("format", "prometheus", "Answer in Prometheus's text format instead of JSON.")];
const RANDOM_PATH: &[Field] =
    &[text("path", "The number of bytes, a source (`platform`, `seal`, `all`), or SOURCE/BYTES.")];
const HASH_PATH: &[Field] = &[text("path", "The algorithm, in place of the field.")];

fn tool(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: ToolRequest) -> Result<Plan, Error> {
    tools::handle(ctx, kind, request.captured, request.fields)
}

fn decode_token(call: &Call) -> Result<Answer, Failure> {
    let body = call.json()?;
    let (encoded, otp) = (fields::text(body, "encoded_token")?, fields::text(body, "otp")?);
    let token = conclave_cli::decode_root_token(&encoded.unwrap_or_default(), &otp.unwrap_or_default());
    Ok(Answer::data(&json!({ "token": token.map_err(Failure::invalid)? }), Shape::Envelope))
}
