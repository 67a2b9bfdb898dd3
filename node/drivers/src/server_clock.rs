//! The clock of another server. A server that hangs carries out later what it was sent, when nobody waits for that any more: so each
//! change says by this clock until when it may begin.

use tokio::time::Instant;

pub struct ServerClock {
    /// Unix seconds.
    told: f64,
    read: Instant,
}

impl ServerClock {
    /// # Errors
    /// An error message: the server did not tell its time.
    pub fn read(told: &str) -> Result<Self, String> {
        let told = told.parse().map_err(|_| "the server does not tell its time".to_owned())?;
        Ok(Self { told, read: Instant::now() })
    }

    /// A later moment by this clock, in Unix seconds.
    pub fn at(&self, moment: Instant) -> f64 {
        self.told + moment.saturating_duration_since(self.read).as_secs_f64()
    }
}
