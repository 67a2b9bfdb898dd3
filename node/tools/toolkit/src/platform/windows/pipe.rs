//! The pipe through which a child's output is masked. Windows' anonymous pipes can only be read by blocking, so
//! a thread reads them.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::windows::io::AsHandle as _;
use std::time::Duration;

use tokio::sync::mpsc::{Receiver, channel};

use crate::platform::masked_output::Source;

/// The size of a pipe's buffer, so that one read empties it.
const CHUNK_BYTES: usize = 64 * 1024;
/// The number of reads that drain the output. Three chunks can be under way: in the channel, in the thread, and in the
/// pipe. One more read shows whether the pipe is closed.
const LAST_READS: usize = 3 + 1;
/// How long the thread may take to hand over output that is there already.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(100);

pub struct Pipe(Receiver<Vec<u8>>);

pub struct Stream {
    file: File,
    /// Whether this is standard output, and leads to a console.
    is_console: bool,
}

impl Source for Pipe {
    type Target = Stream;

    fn targets() -> io::Result<(Stream, Option<Stream>)> {
        let file = File::from(io::stdout().as_handle().try_clone_to_owned()?);
        let stdout = Stream { is_console: file.is_terminal(), file };
        if stdout.is_console && io::stderr().is_terminal() {
            return Ok((stdout, None));
        }

        let file = File::from(io::stderr().as_handle().try_clone_to_owned()?);
        Ok((stdout, Some(Stream { file, is_console: false })))
    }

    fn write(target: &Stream, bytes: &[u8]) -> io::Result<usize> {
        // A console reads bytes in its own code page, but most programs write UTF-8 to a pipe. `io::stdout`
        // converts that.
        if target.is_console && str::from_utf8(bytes).is_ok() {
            let mut console = io::stdout().lock();
            console.write_all(bytes)?;
            console.flush()?;
            return Ok(bytes.len());
        }
        (&target.file).write(bytes)
    }

    fn open(mut reader: io::PipeReader) -> io::Result<Self> {
        let (sender, receiver) = channel(1);
        std::thread::Builder::new().spawn(move || {
            let mut chunk = vec![0; CHUNK_BYTES];
            while let Ok(count @ 1..) = reader.read(&mut chunk) {
                if sender.blocking_send(chunk[..count].to_vec()).is_err() {
                    break;
                }
            }
        })?;
        Ok(Self(receiver))
    }

    async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let chunk = self.0.recv().await.unwrap_or_default();
        buffer[..chunk.len()].copy_from_slice(&chunk);
        Ok(chunk.len())
    }

    async fn read_rest(&mut self, buffer: &mut [u8]) -> (usize, bool) {
        let mut total = 0;
        for _ in 0..LAST_READS {
            match tokio::time::timeout(HANDOVER_TIMEOUT, self.read(&mut buffer[total..])).await {
                Ok(Ok(0)) => return (total, true),
                Ok(Ok(count)) => total += count,
                Ok(Err(_)) | Err(_) => break,
            }
        }
        (total, false)
    }
}
