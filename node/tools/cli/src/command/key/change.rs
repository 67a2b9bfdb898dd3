//! Writes or proposes a change of keys. The server merges it into the current versions, so concurrent changes lose nothing.

use clap::Args;
use conclave_api::teams::{
    ChangeOutcome, ChangeRequest, ChangeResult, EditRequest, ProjectSummary, ResolvedEnvironment,
    SECRET_ITSELF,
};
use conclave_client::{Answer, Client, ErrorCode};
use conclave_schema::OneOf;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::scope::Scope;
use crate::command::project::api::{ask, summary_request};
use crate::command::project::proposal;
use crate::command::project::setup::has_name;
use crate::output::Report;
use crate::question::{CANCELLED, Person};

/// Maximum number of attempts at a secret that requires check-and-set. In each round one of the secret's
/// concurrent writers succeeds, so this allows for about as many writers.
const ATTEMPTS_MAX: usize = 20;

#[derive(Args, Clone, Default, PartialEq)]
pub struct ChangeFlags {
    /// Ask for approval instead of writing
    #[arg(long, requires = "reason")]
    propose: bool,
    /// The reason, for the approvers. With this flag, a change that needs approval becomes a
    /// proposal
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Break-glass: write at once, without approval. This raises an alert
    #[arg(long, requires = "reason", conflicts_with = "propose")]
    emergency: bool,
}

#[derive(Args)]
pub struct Change {
    #[command(flatten)]
    pub flags: ChangeFlags,
    /// Only show which keys would change
    #[arg(long)]
    pub dry_run: bool,
}

impl Change {
    /// Writes or proposes `edits`. If the server requires check-and-set or reports a conflict, tries again
    /// with the current versions.
    pub async fn apply(self, scope: &Scope, edits: Vec<EditRequest<'_>>) -> Result<Report, Failure> {
        Ok(self.apply_with_outcome(scope, edits).await?.0)
    }

    /// Like [`Self::apply`], and also returns whether the edits were written.
    pub async fn apply_with_outcome(
        mut self,
        scope: &Scope,
        mut edits: Vec<EditRequest<'_>>,
    ) -> Result<(Report, OneOf<ChangeOutcome>), Failure> {
        let mut uses_cas = false;

        // Most changes need no preview, because the names have told whether they need approval.
        let needs_approval = scope.layout().await?.resolved.needs_approval;
        if !self.dry_run && (!needs_approval || self.flags.reason.is_some()) {
            match self.send(scope, &edits, Some(needs_approval)).await {
                Err(failure) if may_pass_after_preview(&failure) => uses_cas = is_about_versions(&failure),
                outcome => {
                    return outcome.map(|(answer, result, diff)| {
                        (proposal::report(&answer, &result, &diff), result.outcome)
                    });
                }
            }
        }

        for _ in 1..ATTEMPTS_MAX {
            match self.attempt(scope, &mut edits, uses_cas).await {
                Err(failure) if is_about_versions(&failure) => uses_cas = true,
                outcome => return outcome,
            }
        }
        self.attempt(scope, &mut edits, uses_cas).await
    }

    /// Previews the edits, asks for a reason if they need approval, and then writes or proposes them.
    async fn attempt(
        &mut self,
        scope: &Scope,
        edits: &mut [EditRequest<'_>],
        uses_cas: bool,
    ) -> Result<(Report, OneOf<ChangeOutcome>), Failure> {
        // A dry run tells what would change, and whether that needs approval.
        edits.iter_mut().for_each(|edit| edit.base_version = None);
        let (answer, preview, diff) = self.send(scope, edits, None).await?;
        if self.dry_run || preview.changes.is_empty() {
            return Ok((proposal::report(&answer, &preview, &diff), preview.outcome));
        }

        if preview.needs_approval && self.flags.reason.is_none() {
            let problem = why_not_written(&scope.client, &scope.layout().await?.resolved).await;
            self.flags.reason = Some(ask_for_reason(&problem, &diff)?);
        }

        // For check-and-set, each edit names the version that the dry run has seen.
        if uses_cas {
            for edit in edits.iter_mut() {
                let secret = edit.secret.as_deref().filter(|name| *name != SECRET_ITSELF).unwrap_or_default();
                let row = preview.changes.iter().find(|row| row.edit.secret == secret);
                edit.base_version = row.map(|row| row.edit.base_version);
            }
        }

        let (answer, result, diff) = self.send(scope, edits, Some(preview.needs_approval)).await?;
        Ok((proposal::report(&answer, &result, &diff), result.outcome))
    }

    /// Sends the edits, and returns the response with its diff as text. While it is not known whether they need
    /// approval, that is a dry run.
    async fn send(
        &self,
        scope: &Scope,
        edits: &[EditRequest<'_>],
        needs_approval: Option<bool>,
    ) -> Result<(Answer, ChangeResult, String), Failure> {
        let client = &scope.client;
        let ResolvedEnvironment { project, environment, .. } = &scope.layout().await?.resolved;
        let changes: Value = edits.iter().map(EditRequest::to_body).collect();
        let mut request = ChangeRequest {
            environment: environment.clone(),
            changes: Some(&changes),
            force: client.is_forced(),
            dry_run: needs_approval.is_none(),
            ..ChangeRequest::default()
        };
        if let Some(needs_approval) = needs_approval {
            let ChangeFlags { propose, reason, emergency } = self.flags.clone();
            request.propose = (propose || (needs_approval && !emergency)).into();
            request.emergency = emergency;
            request.reason = reason.unwrap_or_default().into();
        }

        let (answer, result) = proposal::send(client, project, &request).await?;
        let diff = proposal::diff(client, &result.changes, None, false).await?;
        Ok((answer, result, diff))
    }
}

fn is_about_versions(failure: &Failure) -> bool {
    matches!(failure.refusal(), Some(ErrorCode::CasRequired | ErrorCode::CasMismatch))
}

/// Whether a refused change may only lack its versions or an approval.
fn may_pass_after_preview(failure: &Failure) -> bool {
    failure
        .refusal()
        .is_some_and(|code| !matches!(code, ErrorCode::ForceRequired | ErrorCode::LocksOutServices))
}

/// Says why a change can only be proposed: the caller's role cannot write to the environment, or the change needs approval.
async fn why_not_written(client: &Client, resolved: &ResolvedEnvironment) -> String {
    if let Some(summary) = ask::<ProjectSummary>(client, summary_request(&resolved.project)).await
        && let Some(environment) = summary
            .environments
            .iter()
            .find(|one| has_name(&one.name, &one.former_names, &resolved.environment))
    {
        if let Some(role) = summary.role.as_deref()
            && (role == "viewer" || (role == "developer" && environment.production))
        {
            return format!("A {role} cannot write to {}", resolved.shown());
        }
        if !environment.approve_changes {
            return format!("You may not write this secret of {} without approval", resolved.shown());
        }
    }
    format!("This change of {} needs approval", resolved.shown())
}

fn ask_for_reason(problem: &str, diff: &str) -> Result<String, Failure> {
    let Some(person) = Person::at_standard_input() else {
        return Err(Failure::refused(format!(
            "{problem}, so nothing was written. To propose the change, repeat the command with -propose -reason=TEXT"
        )));
    };

    let prompt = format!("{diff}\n{problem}. To propose the change, give a reason (an empty line cancels): ");
    let reason = person.answer(&prompt)?;
    if reason.is_empty() {
        return Err(Failure::local(CANCELLED));
    }
    Ok(reason)
}
