//! A long link without root: a TCP relay that passes all bytes on late.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

const CHUNK_BYTES: usize = 16 * 1024;
/// Chunks on their way in one direction.
const CHUNKS_MAX: usize = 1024;

#[derive(Clone)]
pub struct Link {
    round_trip: Duration,
    /// Each direction takes up to this percentage more or less time.
    jitter_percent: u8,
    is_broken: watch::Sender<bool>,
    carried_bytes: Arc<AtomicU64>,
}

impl Link {
    pub fn new(round_trip: Duration, jitter_percent: u8) -> Self {
        Self {
            round_trip,
            jitter_percent,
            is_broken: watch::Sender::new(false),
            carried_bytes: Arc::default(),
        }
    }

    /// Closes all connections, drops the bytes in transit, and closes new connections for the time of the
    /// outage.
    pub async fn break_for(&self, outage: Duration) {
        self.is_broken.send_replace(true);
        tokio::time::sleep(outage).await;
        self.is_broken.send_replace(false);
    }

    /// Returns the bytes that have arrived so far, in both directions.
    pub fn carried_bytes(&self) -> u64 {
        self.carried_bytes.load(Ordering::Relaxed)
    }

    /// Returns a port that leads to `port` over this link, until `tasks` is dropped.
    pub async fn relay(self, port: u16, tasks: &mut JoinSet<()>) -> anyhow::Result<u16> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let own = listener.local_addr()?.port();
        tasks.spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let (link, mut is_broken) = (self.clone(), self.is_broken.subscribe());
                tokio::spawn(async move {
                    tokio::select! {
                        _ = link.connect(near, port) => {}
                        _ = is_broken.wait_for(|is_broken| *is_broken) => {}
                    }
                });
            }
        });
        Ok(own)
    }

    async fn connect(&self, near: TcpStream, port: u16) -> std::io::Result<()> {
        // This is the time that TCP's handshake would take.
        tokio::time::sleep(self.round_trip).await;
        let far = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;

        let (near, far) = (near.into_split(), far.into_split());
        tokio::join!(self.carry(near.0, far.1), self.carry(far.0, near.1));
        Ok(())
    }

    /// Copies one direction of a connection, and delays each chunk by about half a round trip.
    async fn carry(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sender, mut chunks) = tokio::sync::mpsc::channel(CHUNKS_MAX);
        let read = async move {
            let (mut buffer, jitter) = (vec![0; CHUNK_BYTES], f64::from(self.jitter_percent) / 100.0);
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                let delay = (self.round_trip / 2).mul_f64(1.0 + rand::random_range(-jitter..=jitter));
                if sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_err() {
                    return;
                }
            }
        };

        let write = async move {
            while let Some((due, chunk)) = chunks.recv().await {
                tokio::time::sleep_until(due).await;
                if to.write_all(&chunk).await.is_err() {
                    return;
                }
                self.carried_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            }
        };

        tokio::join!(read, write);
    }
}
