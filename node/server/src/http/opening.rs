//! Reads the first bytes of a connection before it is served, because they say which HTTP version it speaks.
//!
//! hyper would wait for these bytes for ever. Here they can be awaited under a timeout, and are then handed to
//! hyper in front of the rest of the stream.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use super::activity::Activity;

/// The preface of every HTTP/2 connection. No HTTP/1.1 request begins with it.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Parts up to this total size are joined and written as one, because copying them costs less than a vectored
/// write.
const JOINED_BYTES_MAX: usize = 1536;

/// A stream whose first bytes have been looked at.
pub struct Opened<S> {
    first: Bytes,
    rest: S,
    activity: Arc<Activity>,
}

impl<S: AsyncRead + Unpin> Opened<S> {
    /// Reads until the version is certain, or the client has closed.
    pub async fn read(mut stream: S) -> io::Result<Self> {
        let mut first = BytesMut::with_capacity(PREFACE.len());
        while first.len() < PREFACE.len() && PREFACE.starts_with(&first) {
            let missing = (PREFACE.len() - first.len()) as u64;
            if (&mut stream).take(missing).read_buf(&mut first).await? == 0 {
                break;
            }
        }
        Ok(Self { first: first.freeze(), rest: stream, activity: Arc::default() })
    }

    pub fn is_http2(&self) -> bool {
        self.first == PREFACE
    }

    /// Notifies `activity` whenever bytes arrive.
    pub fn reporting_to(self, activity: &Arc<Activity>) -> Self {
        Self { activity: Arc::clone(activity), ..self }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Opened<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            let before = buffer.filled().len();
            let read = Pin::new(&mut self.rest).poll_read(context, buffer);
            if buffer.filled().len() > before {
                self.activity.note_received_bytes();
            }
            return read;
        }

        self.activity.note_received_bytes();
        let length = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first[..length]);
        self.first.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Opened<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.rest).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.rest.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = parts.iter().map(|part| part.len()).sum();
        if length > JOINED_BYTES_MAX {
            return Pin::new(&mut self.rest).poll_write_vectored(context, parts);
        }

        let mut joined = [0; JOINED_BYTES_MAX];
        let mut at = 0;
        for part in parts {
            joined[at..][..part.len()].copy_from_slice(part);
            at += part.len();
        }
        Pin::new(&mut self.rest).poll_write(context, &joined[..length])
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn nothing_is_lost_whichever_version_it_is_and_however_it_is_cut() {
        for text in
            [&b"PUT /v1/x HTTP/1.1\r\n\r\n"[..], b"PRI", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nframes", b""]
        {
            for cut in 0..=text.len() {
                let (mut client, server) = tokio::io::duplex(64);
                let opening = tokio::spawn(Opened::read(server));
                client.write_all(&text[..cut]).await.unwrap();
                tokio::task::yield_now().await;
                client.write_all(&text[cut..]).await.unwrap();
                drop(client);
                let mut back = Vec::new();
                opening.await.unwrap().unwrap().read_to_end(&mut back).await.unwrap();
                assert_eq!(back, text, "cut at {cut}");
            }
        }
    }
}
