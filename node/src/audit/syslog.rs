//! The `syslog` device: to the system's own daemon in the traditional local format, and to others in messages
//! of RFC 5424, over UDP (RFC 5426), TCP (RFC 6587, octet counting), TLS (RFC 5425) or a Unix socket.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use conclave_core::engine::time_text;
use conclave_runtime::clock::wall_clock_ms;

use super::sink::{Sink, each};
use super::wire::{Connection, Framed};
use crate::config::audit::{Endpoint, LOCAL_SYSLOG, Sender};

pub struct SyslogSink {
    connection: Connection,
    sender: Sender,
    /// The receiver is this system's daemon, which adds the time and the host, and does not parse RFC 5424.
    is_local: bool,
    node: String,
    process: u32,
}

/// The bytes that carry one line on a stream, and which part of it is a message of its own.
struct Carrier {
    bytes: Vec<u8>,
    message: Range<usize>,
}

impl SyslogSink {
    pub fn new(endpoint: Endpoint, sender: Sender, limit: Duration, node: &str) -> Self {
        Self {
            is_local: matches!(&endpoint, Endpoint::Unix(path) if path == Path::new(LOCAL_SYSLOG)),
            connection: Connection::new(endpoint, limit),
            sender,
            node: node.to_owned(),
            process: std::process::id(),
        }
    }

    fn carry(&self, line: &[u8], time: &str) -> Carrier {
        let line = line.trim_ascii_end();
        let Sender { tag, .. } = &self.sender;
        let (priority, process) = (self.sender.priority(), self.process);
        if self.is_local {
            let head = format!("<{priority}>{tag}[{process}]: ");
            return Carrier {
                message: 0..head.len() + line.len(),
                bytes: [head.as_bytes(), line, b"\n"].concat(),
            };
        }
        let head = format!("<{priority}>1 {time} {} {tag} {process} audit - ", self.node);
        let count = format!("{} ", head.len() + line.len());
        let bytes = [count.as_bytes(), head.as_bytes(), line].concat();
        Carrier { message: count.len()..bytes.len(), bytes }
    }
}

impl Sink for SyslogSink {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let time = time_text(wall_clock_ms());
        let carriers: Vec<_> = each(lines).map(|line| self.carry(line, &time)).collect();
        let framed: Vec<_> = carriers
            .iter()
            .map(|carrier| Framed {
                in_stream: &carrier.bytes,
                as_message: &carrier.bytes[carrier.message.clone()],
            })
            .collect();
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
