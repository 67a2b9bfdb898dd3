//! `conclave identity offboard`: revokes a person's logins and credentials, and lists the secrets to rotate.
//!
//! ```text
//! dry run  ->  confirmation  ->  offboard, step by step  ->  search the audit logs
//! ```
//!
//! The dry run always comes first, because the further pages of secrets that the person could read cannot be fetched once the
//! person is removed. The audit logs are searched last, so that the search does not delay the revocation and misses no read.
//!
//! `-format=json` prints the answer of the dry run, with parts of the later answers copied into it as the server has sent them.

use std::collections::BTreeSet;

use clap::Args;
use conclave_api::review::{Belongings, OffboardReport, OffboardRequest};
use conclave_api::system::{AuditQueryRequest, AuditQueryResponse, AuditSummaryRow};
use conclave_client::{Answer, Client, Method, Request};
use conclave_schema::{Encode as _, Response};
use conclave_toolkit::failure::{CODE_LOCAL, Failure};
use serde_json::{Value, json};

use super::{belongings, rotation};
use crate::command::audit::query;
use crate::command::common::lock_out::{self, Guard};
use crate::command::common::pages::{Pages, items, time_cell};
use crate::command::trimmed;
use crate::output::Report;
use crate::question;
use crate::terminal::{self, Progress};

/// The status by which the server says that it has locked the person out, and has more to remove.
const STATUS_UNFINISHED: u16 = 202;

#[derive(Args)]
pub struct Offboard {
    /// The name of a user, an alias or an entity, or the ID of an entity
    name: String,
    /// The person's login method, if NAME matches several people
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
    /// Also revoke what the person created for others: orphan tokens, keys, secret IDs,
    /// certificates and passwords, and the members, groups, services and shares that they added to
    /// projects
    #[arg(long)]
    revoke_created: bool,
    /// Only show what would be revoked, and the keys to replace. After an offboarding: those that are left
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation, even if the person is the last administrator
    #[arg(long)]
    yes: bool,
}

impl Offboard {
    fn path(&self) -> String {
        format!("identity/offboard/{}", trimmed(&self.name))
    }

    fn request(&self) -> OffboardRequest {
        OffboardRequest {
            dry_run: false,
            revoke_created: self.revoke_created,
            mount: self.mount.clone(),
            to_rotate: false,
            read_secrets: Vec::new(),
        }
    }
}

pub async fn run(args: Offboard, client: &Client) -> Result<Report, Failure> {
    let mut answer = dry_run(&args, client).await?;
    if !args.dry_run {
        let preview = OffboardReport::from_json(&answer.data)?;
        let mut question = vec![belongings::describe_revoked(&preview)];
        question.extend(answer.warnings.iter().map(|warning| format!("{}\n", terminal::printable(warning))));
        question.push("Revoke all of this permanently?".to_owned());
        question::double_check(&question.join("\n"), args.yes)?;
        let last_step = offboard(&args, client).await?;
        merge_last_step(&mut answer.data, last_step.data())?;
    }
    let mut report = OffboardReport::from_json(&answer.data)?;

    let person = &report.belongings.person;
    let caller = person.entity_id.as_deref().unwrap_or(trimmed(&args.name));
    let searched = search_reads(&mut answer, person.read_queries(caller), client).await;
    let reads = searched.unwrap_or_else(|failure| {
        // A failed search is only a warning, because the offboarding does not depend on it.
        answer.warnings.push(format!("What this person has read is not known. {failure}"));
        Reads::default()
    });
    answer.warnings.extend(belongings::unknown_makers_warning(&report.belongings, caller));

    if let Err(failure) = add_keys_of_reads(&args, client, &mut report, &reads.rows).await {
        answer
            .warnings
            .push(format!("The keys of some secrets that this person has read are not known. {failure}"));
    }
    let exposures = report.exposures(&reads.rows);
    answer.data["to_rotate"] = exposures.to_json();

    let mut sections = match &report.offboarded_time {
        Some(time) if args.dry_run && !args.revoke_created && report.belongings.held.total == 0 => {
            let name = terminal::printable(trimmed(&args.name));
            vec![format!("{name} was offboarded at {}. This is what is left to do:\n", time_cell(time))]
        }
        _ => vec![headline(&args), belongings::describe_revoked(&report)],
    };
    if !args.revoke_created {
        sections.extend(belongings::describe_remaining(&report.belongings));
    }
    sections.push(rotation::describe(&report, &exposures));
    sections.extend(reads.coverage);
    Ok(answer.report(sections.join("\n")))
}

/// Asks for the keys of the secrets that only the audit logs know the person to have read.
async fn add_keys_of_reads(
    args: &Offboard,
    client: &Client,
    report: &mut OffboardReport,
    reads: &[AuditSummaryRow],
) -> Result<(), Failure> {
    let Some(keys) = &mut report.keys else { return Ok(()) };
    let paths = reads.iter().map(|row| &row.access.path).filter(|path| !keys.contains_key(*path));
    let read_secrets = Vec::from_iter(BTreeSet::from_iter(paths.cloned()));
    if read_secrets.is_empty() {
        return Ok(());
    }

    let request = OffboardRequest { dry_run: true, revoke_created: false, read_secrets, ..args.request() };
    let answer = client.send(Request::post(args.path(), request.to_body()).long_running()).await?;
    keys.extend(OffboardReport::from_json(answer.data())?.keys.into_iter().flatten());
    Ok(())
}

fn headline(args: &Offboard) -> String {
    let name = terminal::printable(trimmed(&args.name));
    if args.dry_run {
        format!("Nothing was changed: this is a dry run. Offboarding {name} would revoke:\n")
    } else {
        format!("Success! Offboarded {name}. This was revoked:\n")
    }
}

async fn dry_run(args: &Offboard, client: &Client) -> Result<Pages, Failure> {
    let request = OffboardRequest { dry_run: true, ..args.request() };
    Pages::ask(client, (Method::Post, &args.path()), request.to_body(), "could_read").await
}

/// Repeats the request until nothing is left. Returns the last answer.
async fn offboard(args: &Offboard, client: &Client) -> Result<Answer, Failure> {
    let guard = Guard { yes: args.yes };
    let mut progress = Some(Progress::start("Offboarding"));
    let mut body = args.request().to_body();
    // The dry run has listed the secrets, so the smallest page will do.
    body["limit"] = 1.into();

    loop {
        let request = Request::post(args.path(), body.clone()).long_running();
        let answer = guard.send_during(client, request, &mut progress).await.map_err(with_retry_hint)?;
        lock_out::pass_on_warning(&answer);
        if answer.status() != STATUS_UNFINISHED {
            return Ok(answer);
        }
    }
}

fn with_retry_hint(failure: Failure) -> Failure {
    match failure.code() {
        CODE_LOCAL => failure,
        _ => failure.with_hint("The person may be locked out already: repeat the command to finish"),
    }
}

/// Copies the last step's lists into the dry run's `output`. The last step knows of credentials that were
/// made since the dry run, but not of those that earlier steps have revoked. So the longer list is kept.
fn merge_last_step(output: &mut Value, last_step: &Value) -> Result<(), Failure> {
    let before = Belongings::from_json(output)?;
    let after = Belongings::from_json(last_step)?;

    let mut copy = |member: &str| output[member] = last_step[member].clone();
    if after.held.total >= before.held.total {
        copy("held");
    }
    if after.created.total >= before.created.total {
        copy("created");
    }
    copy("blocked_by");
    // The person may have written secrets while the question was open.
    for (path, reason) in last_step["knows"].as_object().into_iter().flatten() {
        output["knows"][path] = reason.clone();
    }
    if last_step["keys"].is_object() {
        output["keys"] = last_step["keys"].clone();
    }
    output["dry_run"] = false.into();
    Ok(())
}

/// The secrets that the person has read, according to the audit logs.
#[derive(Default)]
struct Reads {
    rows: Vec<AuditSummaryRow>,
    /// Which logs were searched, as text.
    coverage: Option<String>,
}

/// Searches the audit logs for the secrets that the person has read. Also adds the fields `has_read` and
/// `audit`, and the search's warnings, to `output`. After a failure, `has_read` stays null.
async fn search_reads(
    output: &mut Pages,
    queries: Vec<AuditQueryRequest>,
    client: &Client,
) -> Result<Reads, Failure> {
    let mut rows = Vec::new();
    let mut seen = BTreeSet::new();
    let mut coverage = None;
    output.data["has_read"] = Value::Null;
    for request in queries {
        let found = query::ask(client, &request.to_body()).await?;
        // Drop repeated rows. While the entity exists, a query for any one of its IDs finds the reads under all its IDs.
        rows.extend(items(&found["summary"]).iter().filter(|row| seen.insert(row.to_string())).cloned());

        let (searched, warnings) = query::answer_coverage(&AuditQueryResponse::from_json(&found)?);
        coverage = Some(searched);
        output.warnings.extend(warnings);
        output.data["audit"] = json!({ "nodes": found["nodes"], "lacking": found["lacking"] });
    }
    output.warnings.sort();
    output.warnings.dedup();

    let has_read = Value::Array(rows);
    let reads = Reads { rows: Vec::from_json(&has_read)?, coverage };
    output.data["has_read"] = has_read;
    Ok(reads)
}
