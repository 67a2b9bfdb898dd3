//! `POST sys/clock/accept`: an operator confirms that the clocks are right.

use conclave_kernel::time::time_text;
use conclave_schema::Response;

use crate::cluster::Cluster;
use crate::pipeline::Answer;
use crate::pipeline::envelope::Shape;
use crate::pipeline::write::AttemptError;

#[derive(Response)]
pub struct AcceptedClock {
    cluster_time: String,
    moved_seconds: u64,
}

pub async fn accept(cluster: &Cluster) -> Result<Answer<AcceptedClock>, AttemptError> {
    let moved_ms = cluster.accept_clocks().await?;
    let data = AcceptedClock { cluster_time: time_text(cluster.now_ms()), moved_seconds: moved_ms / 1_000 };
    Ok(Answer::data(&data, Shape::Envelope))
}
