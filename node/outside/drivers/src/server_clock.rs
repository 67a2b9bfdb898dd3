//! The clock of another server. A server that hangs executes what it was sent later, when nobody waits for it any
//! more. So each change in PostgreSQL or MySQL carries the latest time, by this clock, at which it may begin.

use tokio::time::Instant;

pub struct ServerClock {
    /// The server's time at the moment `read`, in Unix seconds.
    unix_s: f64,
    read: Instant,
}

impl ServerClock {
    /// Parses the time that the server has just reported.
    ///
    /// # Errors
    /// The server's answer is not a number.
    pub fn read(unix_s: &str) -> Result<Self, String> {
        let unix_s = unix_s.parse().map_err(|_| "the server does not report its time".to_owned())?;
        Ok(Self { unix_s, read: Instant::now() })
    }

    /// Converts a later moment to the server's clock, in Unix seconds.
    pub fn at(&self, moment: Instant) -> f64 {
        self.unix_s + moment.saturating_duration_since(self.read).as_secs_f64()
    }
}
