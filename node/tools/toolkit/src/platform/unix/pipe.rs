//! The pipe through which a child's output is masked.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

use crate::platform::masked_output::Source;

pub struct Pipe(Receiver);

impl Source for Pipe {
    type Target = File;

    fn targets() -> io::Result<(File, Option<File>)> {
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let identity = |file: &File| file.metadata().map(|found| (found.dev(), found.ino()));
        let is_shared = identity(&stdout)? == identity(&stderr)?;
        Ok((stdout, if is_shared { None } else { Some(stderr) }))
    }

    fn write(mut target: &File, bytes: &[u8]) -> io::Result<usize> {
        target.write(bytes)
    }

    fn open(reader: io::PipeReader) -> io::Result<Self> {
        Receiver::from_owned_fd(reader.into()).map(Self)
    }

    async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).await
    }

    async fn read_rest(&mut self, buffer: &mut [u8]) -> (usize, bool) {
        // These reads do not block.
        let count = rustix::io::read(&self.0, buffer).unwrap_or(0);
        let is_closed = rustix::io::read(&self.0, &mut [0_u8; 1][..]) == Ok(0);
        (count, is_closed)
    }
}
