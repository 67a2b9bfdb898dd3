//! Adds `to_rotate` to the report of `identity/offboard`. It needs the audit logs, which a plan cannot read.

use std::sync::Arc;

use conclave_api::review::{OffboardReport, OffboardRequest};
use conclave_api::system::{AuditQueryRequest, AuditQueryResponse, AuditSummaryRow};
use conclave_kernel::{Error, Operation, Query, Reply};
use conclave_runtime::blocking::run_blocking;
use conclave_schema::Response;
use tokio::time::Instant;

use super::audit_query::SEARCH_TIME;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Call, Route, Service};

const READS_INCOMPLETE: &str =
    "The audit logs could not be searched in full, so this person may have read more secrets";

pub async fn answer(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Answer, Failure> {
    // This checks the caller's rights, so it comes before the body is parsed.
    let planned = service.write(cluster, route, call, None).await?;
    // For a relayed request, the leader has done the rest.
    if planned.status != 200 || call.is_relayed() || !OffboardRequest::parse(call.json()?)?.to_rotate {
        return Ok(planned);
    }

    let index = planned.index;
    let (mut report, mut warnings) = run_blocking(|| decode::<OffboardReport>(planned))?;
    let mut reads = Vec::new();
    if !call.json()?.contains_key("after") {
        let name = route.capture(&call.path).unwrap_or_default();
        let queries = report.belongings.person.read_queries(name);
        if !collect_reads(service, call, queries, &mut reads).await {
            warnings.push(READS_INCOMPLETE.to_owned());
        }
    }

    Ok(run_blocking(move || {
        report.to_rotate = Some(report.exposures(&reads));
        Answer {
            index,
            ..Answer::from_reply(Reply { warnings, ..Reply::of(&report).erase_type() }, Shape::Envelope, None)
        }
    }))
}

/// Runs `queries` and adds their rows to `reads`. Returns whether the audit logs were searched in full.
async fn collect_reads(
    service: &Arc<Service>,
    call: &Call,
    queries: Vec<AuditQueryRequest>,
    reads: &mut Vec<AuditSummaryRow>,
) -> bool {
    let deadline = Instant::now() + SEARCH_TIME;
    let mut is_complete = true;
    for query in queries {
        if Instant::now() >= deadline {
            return false;
        }
        let Ok(response) = search(service, call, &query).await else { return false };
        is_complete &= response.lacking.is_empty() && !response.found.truncated;
        run_blocking(|| reads.extend(response.found.summary.unwrap_or_default()));
    }
    is_complete
}

/// Searches the audit logs with a request in the caller's name, so that policies, rate limits and the audit
/// log treat it like any other search.
async fn search(
    service: &Arc<Service>,
    call: &Call,
    query: &AuditQueryRequest,
) -> Result<AuditQueryResponse, Failure> {
    let request_id = uuid::Uuid::new_v4().to_string();
    let mut search = Call::new(Operation::Write, "sys/audit-query".to_owned(), Query::default(), request_id)?;
    search.headers.token = call.headers.token.clone();
    search.headers.sent = call.headers.sent.clone();
    search.client = call.client;
    search.certificates = call.certificates.clone();
    search.body = query.to_body().to_string().into();

    // Check the rights first, without a request: a refusal would raise alerts, though the caller has tried
    // nothing forbidden.
    let cluster = service.cluster()?;
    if !service.is_allowed(&cluster, &search).await {
        return Err(Error::Denied.into());
    }

    let answer = service.answer(&mut search).await;
    let (response, _warnings) = run_blocking(|| decode(answer))?;
    Ok(response)
}

/// Returns the data and the warnings of an answer.
fn decode<T: Response>(answer: Answer) -> Result<(T, Vec<String>), Failure> {
    let reply = answer.into_reply()?;
    let data = reply.data.as_deref().map_or(&[][..], Vec::as_slice);
    let json = serde_json::from_slice(data).map_err(Failure::internal)?;
    Ok((T::from_json(&json).map_err(Failure::internal)?, reply.warnings))
}
