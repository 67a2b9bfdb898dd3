//! What a node does with its data while Raft does not run: it reports on the data, or recovers the cluster from it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_proto::peer::{DataSummary, Epoch, Recovery};
use conclave_runtime::clock::wall_clock_ms;
use conclave_storage::recover::{make_sole_voter, newest_membership};
use conclave_storage::{Opened, marker};
use conclave_system::doctor::shown;
use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::parting::when_released;
use super::{Bootstrap, Node, open_store};
use crate::cluster::history;
use crate::failure::StartError;
use crate::raft::roster::epoch::{self, NUMBER_MAX, first_term};
use crate::raft::{Services, server};
use crate::recovery::loss::{Data, LOSS_FILE, Loss};

impl Node {
    /// Starts telling the other nodes which data this node has, while it waits to be readmitted. The reports
    /// end when Raft starts again.
    pub async fn begin_reporting(&self, loss: &Loss) -> Result<(), StartError> {
        let mut bootstrap = self.lock_bootstrap().await;
        if self.cluster().is_some() {
            return Ok(());
        }

        // Reading the data needs the directory's lock, so the lock is released and then taken again.
        let mut data = None;
        if loss.is_outdated() && matches!(bootstrap.storage, Some(Data::Kept(_))) {
            bootstrap.storage = None;
            match self.summarize_kept_data().await {
                Ok(summary) => data = summary,
                Err(error) => {
                    tracing::warn!(%error, "this node's data cannot be compared with that of the others")
                }
            }
            self.keep_data(&mut bootstrap).await?;
        }
        self.comparisons.report_withdrawn(data);

        let reporter = self.peer_service.get().ok_or(StartError::Again)?;
        let services = Services::of_withdrawn_node(reporter.clone());
        let stop = CancellationToken::new();
        bootstrap.reporting = Some(stop.clone().drop_guard());
        match &self.environment {
            Some(given) => given.transport.serve(services, stop.cancelled_owned().boxed()),
            None => {
                let listener = self.cluster_listener()?;
                let listener = listener
                    .set_nonblocking(true)
                    .and_then(|()| tokio::net::TcpListener::from_std(listener))
                    .map_err(|error| StartError::Raft(error.into()))?;
                tokio::spawn(server::serve(
                    listener,
                    Arc::clone(&self.tls),
                    services,
                    Handle::current(),
                    stop,
                ));
            }
        }
        Ok(())
    }

    /// Makes this node the only voter of an epoch above `after`, and starts it. The other members stay
    /// listed, so that they can rejoin. Does nothing unless the node still has the Raft ID `node_id`.
    ///
    /// If a loss is returned, the node has met a reason to withdraw at that start.
    ///
    /// # Errors
    /// [`StartError`]: the node cannot go on.
    pub async fn recover_cluster(
        self: &Arc<Self>,
        node_id: u64,
        after: Epoch,
    ) -> Result<Option<Loss>, StartError> {
        let mut bootstrap = self.lock_bootstrap().await;
        if self.tls.peer()?.node_id != node_id {
            return Ok(None);
        }
        if after.number >= NUMBER_MAX {
            let advice = "the cluster has used up its epochs: run 'conclave doctor -data-dir=DIR'";
            return Err(StartError::Fault(advice.to_owned()));
        }

        self.stop_cluster().await;
        *bootstrap = Bootstrap::default();

        // The new epoch must begin later than `after`, whatever this node's clock says.
        let opened = self.open_when_released().await?;
        let now_ms = self.environment.as_ref().map_or_else(wall_clock_ms, |given| (given.clock)());
        let began_ms = now_ms.max(after.began_ms + 1);
        self.begin_epoch(&opened, Epoch { began_ms, number: after.number + 1, founder: node_id })?;
        drop(opened);

        bootstrap.storage = Some(Data::Open(self.open_when_released().await?));
        self.must_join_anew.store(false, Ordering::Relaxed);
        self.formation.pending.lock().take();
        match self.start_cluster(&mut bootstrap).await {
            Err(StartError::Rejected(rejection)) => self.stand_down(&mut bootstrap, rejection).await,
            started => {
                self.rejoining.store(None);
                started.map(|_| None)
            }
        }
    }

    /// Writes the new epoch and its first entry. After a crash between two of the steps, the node finds that
    /// it cannot serve, and recovers the cluster again.
    fn begin_epoch(&self, opened: &Opened, epoch: Epoch) -> Result<(), StartError> {
        let data_dir = &self.config.data_dir;
        let cut_index = opened.log.last().map_or(0, |last| last.index());
        let time_ms = opened.reader.applied_time_ms();
        tracing::error!(
            data_of = shown(time_ms),
            "this node has the newest data, and the cluster is recovered from it. Later writes and \
             revocations may be lost: see 'conclave doctor'"
        );

        let recovery = Recovery { cut_index, time_ms };
        epoch::begin_by_recovery(data_dir, epoch, Some(recovery)).map_err(StartError::Rejoining)?;

        let membership = newest_membership(opened)?;
        let members = membership.membership().nodes().map(|(node_id, node)| (*node_id, node.clone()));
        make_sole_voter(opened, epoch.founder, members.collect(), first_term(epoch.number))?;

        marker::remove(&data_dir.join(LOSS_FILE)).map_err(StartError::Rejoining)
    }

    async fn summarize_kept_data(&self) -> Result<Option<DataSummary>, StartError> {
        let opened = self.open_when_released().await?;
        let record = epoch::record_at(&self.config.data_dir).map_err(StartError::Rejoining)?;
        let membership = newest_membership(&opened)?;
        Ok(history::summarize(&opened.reader, &opened.log.reader(), membership.membership(), &record)?)
    }

    async fn open_when_released(&self) -> Result<Box<Opened>, StartError> {
        when_released(|| Ok(open_store(&self.config, self.environment.as_ref())?)).await
    }
}
