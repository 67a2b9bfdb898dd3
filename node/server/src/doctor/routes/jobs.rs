//! The findings about periodic jobs that keep failing ([`crate::telemetry::jobs`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_kernel::finding::{Finding, shown};

use super::ANSWER_TIMEOUT;
use crate::cluster::Cluster;
use crate::pipeline::Service;
use crate::pipeline::question::Question;
use crate::routes::questions::ask_members;
use crate::telemetry::jobs::{JobFailure, JobStatus};

/// Replaces the node's name in the label of a leader's job, so that the job keeps its label after an election.
const LEADER: &str = "the leader";

/// What the members know of their jobs. A job's label is its node and its name, such as "n1: making backups".
#[derive(Default)]
pub struct JobSurvey {
    /// The findings, by the labels of their jobs.
    pub failing: BTreeMap<String, Finding>,
    /// The labels of the jobs that have no finding, but are not known to work either.
    unproven: BTreeSet<String>,
    /// The nodes that have not answered.
    silent: Vec<String>,
}

impl JobSurvey {
    pub async fn take(service: &Arc<Service>, cluster: &Cluster) -> Self {
        let mut survey = Self::default();
        let leader = cluster.leader().map(|leader| cluster.membership.name(leader));
        for (node, answer) in ask_members(service, cluster, &Question::Jobs, ANSWER_TIMEOUT).await {
            match answer.ok().and_then(|answer| serde_json::from_value::<Vec<JobStatus>>(answer).ok()) {
                Some(statuses) => {
                    for status in statuses {
                        survey.add(&node, status);
                    }
                }
                // Other findings say why a member does not answer.
                None if leader.as_ref() == Some(&node) => survey.silent.extend([node, LEADER.to_owned()]),
                None => survey.silent.push(node),
            }
        }
        survey
    }

    fn add(&mut self, node: &str, JobStatus { name, is_leaders, failure }: JobStatus) {
        let label = label(if is_leaders { LEADER } else { node }, &name);
        let Some(JobFailure { since_ms, error }) = failure else {
            self.unproven.insert(label);
            return;
        };

        let problem = format!("The job '{name}' has been failing since {}: {error}", shown(since_ms));
        let remedy = "Fix the cause. The node retries the job by itself";
        let finding =
            Finding { nodes: vec![node.to_owned()], ..Finding::new("job-failing", problem, remedy) };
        self.failing.insert(label, finding);
    }

    /// Whether a job without a finding is known to work. A node that is down or has just restarted proves nothing.
    pub fn works(&self, job_label: &str) -> bool {
        let is_silent = self.silent.iter().any(|node| job_label.starts_with(&label(node, "")));
        !is_silent && !self.unproven.contains(job_label)
    }
}

fn label(node: &str, job: &str) -> String {
    format!("{node}: {job}")
}
