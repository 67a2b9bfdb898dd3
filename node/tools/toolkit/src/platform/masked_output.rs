//! Passes on the output of a child through pipes, and masks the secrets in it.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use conclave_scan::mask::{Filter, Patterns};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The most that a pipe holds on Linux, so that one read empties it.
const PIPE_BYTES_MAX: usize = 1 << 20;
/// How long other processes may go on writing after the child has exited.
const GRACE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The reading end of a pipe, and the streams to which its content is passed on.
pub trait Source: Sized + Send + 'static {
    type Target: Send + Sync + 'static;

    /// Returns this process's standard output, and its standard error unless that leads to the same place.
    fn targets() -> io::Result<(Self::Target, Option<Self::Target>)>;

    /// Writes some of the bytes, and returns their number. It may block.
    fn write(target: &Self::Target, bytes: &[u8]) -> io::Result<usize>;

    fn open(reader: io::PipeReader) -> io::Result<Self>;

    /// Waits for output. Returns 0 when the pipe is closed. No output is lost if this is cancelled.
    fn read(&mut self, buffer: &mut [u8]) -> impl Future<Output = io::Result<usize>> + Send;

    /// Reads what is in the pipe, without waiting for more. Also returns whether the pipe is closed.
    fn read_rest(&mut self, buffer: &mut [u8]) -> impl Future<Output = (usize, bool)> + Send;
}

pub struct MaskedOutput {
    copies: Vec<JoinHandle<io::Result<()>>>,
    has_exited: watch::Sender<bool>,
    /// Whether some output could not be written.
    pub is_incomplete: bool,
}

impl MaskedOutput {
    /// Redirects the output of `command`. The caller must drop `command` once it has started, because it
    /// keeps the pipes open.
    pub fn attach<S: Source>(command: &mut Command, patterns: Patterns) -> io::Result<Self> {
        let patterns = Arc::new(patterns);
        let mut output =
            Self { copies: Vec::new(), has_exited: watch::Sender::new(false), is_incomplete: false };

        // If both streams lead to the same place, they share a pipe, so that their lines stay in order.
        let (stdout, stderr) = S::targets()?;
        let first = output.open_pipe::<S>(stdout, &patterns)?;
        let second = match stderr {
            Some(stderr) => output.open_pipe::<S>(stderr, &patterns)?,
            None => first.try_clone()?,
        };
        command.stdout(first).stderr(second);
        Ok(output)
    }

    fn open_pipe<S: Source>(
        &mut self,
        target: S::Target,
        patterns: &Arc<Patterns>,
    ) -> io::Result<io::PipeWriter> {
        let (reader, writer) = io::pipe()?;
        let source = S::open(reader)?;
        let filter = Filter::new(Arc::clone(patterns));
        self.copies.push(tokio::spawn(copy(source, filter, Arc::new(target), self.has_exited.subscribe())));
        Ok(writer)
    }

    /// Passes on the rest of the output of a child that has exited. It may be cancelled and called again.
    pub async fn finish(&mut self) {
        self.has_exited.send_replace(true);
        while let Some(task) = self.copies.last_mut() {
            let copied = task.await.unwrap_or_else(|error| Err(io::Error::other(error)));
            self.copies.pop();

            // A broken pipe is not reported, because the child's next write gets SIGPIPE, as it would without a mask.
            if let Err(error) = copied
                && error.kind() != io::ErrorKind::BrokenPipe
            {
                self.is_incomplete = true;
                let _unwritable = writeln!(io::stderr(), "cannot pass on the command's output: {error}");
            }
        }
    }
}

/// Copies until the pipe is closed, or the child has been gone for [`GRACE`].
async fn copy<S: Source>(
    mut source: S,
    mut filter: Filter,
    target: Arc<S::Target>,
    mut has_exited: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut buffer = vec![0; PIPE_BYTES_MAX];
    let mut grace_over = std::pin::pin!(async move {
        let _is_dropped = has_exited.wait_for(|has_exited| *has_exited).await.is_err();
        tokio::time::sleep(GRACE).await;
    });

    loop {
        let count = tokio::select! {
            biased;
            () = &mut grace_over => break,
            count = source.read(&mut buffer) => count?,
        };
        if count == 0 {
            return write::<S>(&target, filter.finish()).await;
        }
        write::<S>(&target, filter.push(&buffer[..count])).await?;
    }

    // A slow reader may have left some of the child's own output in the pipe.
    let (count, is_closed) = source.read_rest(&mut buffer).await;
    let mut rest = filter.push(&buffer[..count]);
    rest.extend(filter.finish());
    write::<S>(&target, rest).await?;

    if !is_closed {
        let warning = "Warning: the command has left a process running, which cannot print any more. Redirect its output";
        let _unwritable = writeln!(io::stderr(), "{warning}");
    }
    Ok(())
}

/// Writes on another thread, so that signals are forwarded while the reader is slow.
async fn write<S: Source>(target: &Arc<S::Target>, bytes: Vec<u8>) -> io::Result<()> {
    let target = Arc::clone(target);
    let write_all = move || {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            match S::write(&target, rest) {
                Ok(count) => rest = &rest[count..],
                // Another process may have made the stream non-blocking.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) =>
                {
                    std::thread::sleep(RETRY_PAUSE);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    };
    tokio::task::spawn_blocking(write_all).await.map_err(io::Error::other)?
}
