//! Passes on the output of a child through pipes, and masks the secrets in it.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use conclave_scan::mask::{Filter, Patterns};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The most that a pipe holds on Linux, so that one read empties it.
const PIPE_BYTES_MAX: usize = 1 << 20;
/// How long other processes may go on writing after the child has exited.
const GRACE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(5);

pub struct MaskedOutput {
    copies: Vec<JoinHandle<io::Result<()>>>,
    has_exited: watch::Sender<bool>,
    /// Whether some output could not be written.
    pub is_incomplete: bool,
}

impl MaskedOutput {
    /// Redirects the output of `command`. The caller must drop `command` once it has started, because it
    /// keeps the pipes open.
    pub fn attach(command: &mut Command, patterns: Patterns) -> io::Result<Self> {
        let patterns = Arc::new(patterns);
        let mut output =
            Self { copies: Vec::new(), has_exited: watch::Sender::new(false), is_incomplete: false };
        let stdout = duplicate(io::stdout().as_fd())?;
        let stderr = duplicate(io::stderr().as_fd())?;

        // If both streams lead to the same place, they share a pipe, so that their order stays.
        let identity = |file: &File| file.metadata().map(|found| (found.dev(), found.ino()));
        let is_shared = identity(&stdout)? == identity(&stderr)?;
        let first = output.open_pipe(stdout, &patterns)?;
        let second = if is_shared { first.try_clone()? } else { output.open_pipe(stderr, &patterns)? };
        command.stdout(first).stderr(second);
        Ok(output)
    }

    fn open_pipe(&mut self, target: File, patterns: &Arc<Patterns>) -> io::Result<io::PipeWriter> {
        let (reader, writer) = io::pipe()?;
        let source = Receiver::from_owned_fd(reader.into())?;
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

            // If the reader has gone, the child has got SIGPIPE for its next write, as it would without a mask.
            if let Err(error) = copied
                && error.kind() != io::ErrorKind::BrokenPipe
            {
                self.is_incomplete = true;
                let _unwritable = writeln!(io::stderr(), "cannot pass on the command's output: {error}");
            }
        }
    }
}

fn duplicate(stream: BorrowedFd<'_>) -> io::Result<File> {
    stream.try_clone_to_owned().map(File::from)
}

/// Copies until the pipe is closed, or the child has been gone for [`GRACE`].
async fn copy(
    mut source: Receiver,
    mut filter: Filter,
    target: Arc<File>,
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
            return write(&target, filter.finish()).await;
        }
        write(&target, filter.push(&buffer[..count])).await?;
    }

    // A slow reader may have left some of the child's own output in the pipe. These reads do not block.
    let count = rustix::io::read(&source, &mut buffer[..]).unwrap_or(0);
    let is_closed = rustix::io::read(&source, &mut [0_u8; 1][..]) == Ok(0);
    let mut rest = filter.push(&buffer[..count]);
    rest.extend(filter.finish());
    write(&target, rest).await?;

    if !is_closed {
        let warning = "Warning: the command has left a process running, which cannot print any more. Redirect its output";
        let _unwritable = writeln!(io::stderr(), "{warning}");
    }
    Ok(())
}

/// Writes on another thread, so that signals are forwarded while the reader is slow.
async fn write(target: &Arc<File>, bytes: Vec<u8>) -> io::Result<()> {
    let target = Arc::clone(target);
    let write_all = move || {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            match (&*target).write(rest) {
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
