//! Answers the request for an environment. It reads many secrets, and leaves the traces that a read of each would.

use conclave_api::teams::{EnvironmentQuery, ResolvedEnvironment, ServiceEnvironment};
use conclave_kernel::{Context, Operation, Reply};
use conclave_kv::references::Rights;
use conclave_schema::Either;
use conclave_teams::project::narrow_tokens;
use conclave_teams::project::resolution::{self, Denial, Resolution};
use conclave_teams::service::{own_environment, own_service};

use super::system::Authenticated;
use crate::failure::Failure;

type EnvironmentReply = Reply<Either<ServiceEnvironment, ResolvedEnvironment>>;

pub(crate) fn read_environment(
    ctx: &mut Context<'_>,
    request: &Authenticated<'_>,
) -> Result<EnvironmentReply, Failure> {
    let Authenticated { decision, mounts, .. } = *request;
    let mut query = EnvironmentQuery::parse(&decision.call.query.fields())?;
    if query.resolve.is_empty() {
        return Ok(into_either(own_environment(ctx, &request.actor())?));
    }

    narrow_tokens::complete_query(ctx, &request.caller.entry, &mut query)?;
    let rights = Rights { caller: request.rights(ctx)?, table: mounts };
    let service = own_service(ctx, &request.actor())?;
    match resolution::resolve(ctx, decision.view, &rights, service.as_ref(), &query)? {
        Resolution::Resolved { reply, reads, mark } => {
            for (mount, path) in reads.iter().filter_map(|read| mounts.resolve(&read.path)) {
                decision.cluster.last_reads.note(mount.uuid(), path, ctx.now_ms);
            }
            // The guard must know of this service before the next change.
            if let Some((mount_uuid, mark)) = mark {
                decision.cluster.last_reads.note(&mount_uuid, &mark, ctx.now_ms);
                decision.cluster.last_reads.urgent.notify_one();
            }
            Ok(into_either(*reply))
        }
        Resolution::Denied(denial) => {
            let Denial { secret, api_path, error } = *denial;
            if let Some(trace) = decision.trace {
                trace.refuse_secret(&secret);
            }
            Err(match error {
                Some(error) => error.into(),
                None => {
                    Failure::NotAllowed { operation: Operation::Read, path: api_path.into(), advice: None }
                }
            })
        }
    }
}

fn into_either<T>(reply: Reply<T>) -> EnvironmentReply {
    Reply {
        data: reply.data,
        headers: reply.headers,
        renamed_paths: reply.renamed_paths,
        ..Reply::empty(reply.status)
    }
}
