//! The clock of another server. A server that hangs carries out later what it was sent, when nobody waits for that any more: so each
//! change says by this clock until when it may begin.

use tokio::time::Instant;

pub struct ServerClock {
    /// Unix seconds.
    unix_s: f64,
    read: Instant,
}

impl ServerClock {
    /// # Errors
    /// The server's answer is no number.
    pub fn read(unix_s: &str) -> Result<Self, String> {
        let unix_s = unix_s.parse().map_err(|_| "the server does not tell its time".to_owned())?;
        Ok(Self { unix_s, read: Instant::now() })
    }

    /// A later moment by this clock, in Unix seconds.
    pub fn at(&self, moment: Instant) -> f64 {
        self.unix_s + moment.saturating_duration_since(self.read).as_secs_f64()
    }
}
