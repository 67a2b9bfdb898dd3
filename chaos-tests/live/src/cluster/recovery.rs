//! Plays the operator of a cluster that does not start, who runs the command that `doctor` prints.

use anyhow::Context as _;
use serde_json::Value;
use tokio::process::Command;

use super::{Cluster, Health, name};

impl Cluster {
    /// Stops all nodes, and has `doctor` examine them. Returns whether it found that they need a recovery.
    pub async fn recover_as_advised(&self) -> anyhow::Result<bool> {
        self.stop().await?;
        let mut doctor = Command::new(&self.program);
        doctor.args(["doctor", "-format=json"]);
        doctor.args((0..self.nodes()).map(|node| format!("-data-dir={}", self.data(node).display())));
        let output = doctor.output().await?;
        if output.status.success() {
            return Ok(false);
        }

        let report: Value = serde_json::from_slice(&output.stdout)
            .with_context(|| format!("doctor: {}", String::from_utf8_lossy(&output.stderr)))?;
        let advice = &report["recovery"];
        let chosen = (0..self.nodes()).find(|node| advice["node"] == name(*node));
        let (chosen, line) = chosen
            .zip(advice["command"].as_str())
            .with_context(|| format!("doctor has no advice: {report}"))?;

        // The advice is a shell command. `$0` makes it run the server under test.
        let line = line.replacen("conclave", "\"$0\"", 1);
        let output = Command::new("sh").args(["-c", &line]).arg(&self.program).output().await?;
        anyhow::ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));

        self.start(chosen, None)?;
        self.await_health(chosen, |health| health == Health::Sealed).await?;
        self.unseal(chosen).await?;
        self.await_health(chosen, Health::serves).await?;
        for node in (0..self.nodes()).filter(|node| *node != chosen) {
            self.join_again(node).await?;
            self.await_health(node, Health::serves).await?;
        }
        Ok(true)
    }
}
