//! The `syslog` device: to the system's own daemon in the traditional local format, and to others in messages
//! of RFC 5424, over UDP (RFC 5426), TCP (RFC 6587, octet counting), TLS (RFC 5425) or a Unix socket.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ms;

use super::sink::{Sink, split_lines};
use super::wire::{Connection, Framed};
use crate::settings::{Endpoint, LOCAL_SYSLOG, SyslogSender};

pub struct SyslogSink {
    connection: Connection,
    sender: SyslogSender,
    /// Whether the receiver is this system's daemon, which adds the time and the host, and does not parse RFC
    /// 5424.
    is_local: bool,
    node: String,
    process: u32,
}

/// One framed line. A stream carries all of `bytes`, and a datagram only the range `message`.
struct Frame {
    bytes: Vec<u8>,
    message: Range<usize>,
}

impl SyslogSink {
    pub fn new(endpoint: Endpoint, sender: SyslogSender, limit: Duration, node: &str) -> Self {
        Self {
            is_local: matches!(&endpoint, Endpoint::Unix(path) if path == Path::new(LOCAL_SYSLOG)),
            connection: Connection::new(endpoint, limit),
            sender,
            node: node.to_owned(),
            process: std::process::id(),
        }
    }

    /// Wraps a line in a syslog message. In a stream, a local message ends with a newline, and any other message
    /// follows its length.
    fn frame_line(&self, line: &[u8], time: &str) -> Frame {
        let line = line.trim_ascii_end();
        let SyslogSender { tag, .. } = &self.sender;
        let priority = self.sender.priority();
        let process = self.process;

        if self.is_local {
            let head = format!("<{priority}>{tag}[{process}]: ");
            return Frame {
                message: 0..head.len() + line.len(),
                bytes: [head.as_bytes(), line, b"\n"].concat(),
            };
        }

        let head = format!("<{priority}>1 {time} {} {tag} {process} audit - ", self.node);
        let count = format!("{} ", head.len() + line.len());
        let bytes = [count.as_bytes(), head.as_bytes(), line].concat();
        Frame { message: count.len()..bytes.len(), bytes }
    }
}

impl Sink for SyslogSink {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let time = time_text(wall_clock_ms());
        let frames: Vec<_> = split_lines(lines).map(|line| self.frame_line(line, &time)).collect();
        let framed: Vec<_> = frames
            .iter()
            .map(|frame| Framed { in_stream: &frame.bytes, as_message: &frame.bytes[frame.message.clone()] })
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
