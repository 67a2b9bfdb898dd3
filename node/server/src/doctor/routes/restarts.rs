//! The findings about services that have not stayed up with new values ([`crate::cluster::restarts`]).

use conclave_kernel::finding::Finding;

use crate::cluster::Cluster;
use crate::routes::restarts::halted_roles;

pub async fn examine(cluster: &Cluster) -> Vec<Finding> {
    // Other findings say why a leader does not answer.
    let halted = halted_roles(cluster).await.unwrap_or_default();
    halted.into_iter().map(|(role, replicas)| finding(&role, replicas)).collect()
}

fn finding(role: &str, replicas: usize) -> Finding {
    let problem = format!(
        "A replica of the service with the role {role} did not stay up with new values. Replicas without them: {replicas}"
    );
    let remedy = "The replica's log has the error. Correct the change, or undo it with 'conclave key rollback KEY', and do \
        not revoke the earlier values before. If the values are right, restart the replicas yourself";
    Finding::new("restart-halted", problem, remedy).about(role)
}
