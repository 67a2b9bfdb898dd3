//! The warnings of `conclave project show` about services whose restarts are halted.

use conclave_api::restart::{HaltedRestart, HaltedRestarts, HaltedRestartsQuery, RESTARTS_PATH};
use conclave_api::teams::ProjectDetails;
use conclave_client::{Client, Request};

use super::api::ask;
use crate::command::common::pages::{cell, with_query};

pub async fn warnings(project: &ProjectDetails, client: &Client) -> Vec<String> {
    if project.services.is_empty() {
        return Vec::new();
    }

    let query = HaltedRestartsQuery { project: project.summary.name.clone() };
    let request = with_query(Request::get(RESTARTS_PATH), &query.to_body());
    let Some(HaltedRestarts { halted }) = ask(client, request).await else {
        return vec!["The cluster has not said whether the restart of a service is halted".to_owned()];
    };

    let describe = |HaltedRestart { service, environment, replicas }: &HaltedRestart| {
        format!(
            "A replica of {} in {} did not stay up with new values, so the restart is halted. Replicas without them: \
             {replicas}. The replica's log has the error. Correct the change, or undo it with 'conclave key rollback KEY'",
            cell(service),
            cell(environment)
        )
    };
    halted.iter().map(describe).collect()
}
