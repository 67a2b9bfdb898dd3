//! The `socket` device: lines as they are, over TCP, TLS, UDP or a Unix socket.

use std::io;
use std::time::Duration;

use super::sink::{Sink, split_lines};
use super::wire::{Connection, Framed};
use crate::settings::Endpoint;

pub struct SocketSink {
    connection: Connection,
}

impl SocketSink {
    pub fn new(endpoint: Endpoint, limit: Duration) -> Self {
        Self { connection: Connection::new(endpoint, limit) }
    }
}

impl Sink for SocketSink {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let framed: Vec<_> =
            split_lines(lines).map(|line| Framed { in_stream: line, as_message: line }).collect();
        self.connection.send(&framed)
    }

    fn may_take_later(&mut self, error: &io::Error) -> bool {
        self.connection.may_send_later(error)
    }

    fn is_unsettled(&self) -> bool {
        self.connection.is_unsettled()
    }

    fn settle(&mut self) -> io::Result<()> {
        self.connection.settle()
    }

    fn reopen(&mut self) -> io::Result<()> {
        self.connection.close();
        Ok(())
    }
}
