//! The `http` device: lines in the body of a POST. They are accepted once the server answers with a success
//! status; until then they are sent again, unless the server refuses their content.

use std::io;
use std::time::Duration;

use conclave_drivers::outbound::{ANSWER_BYTES_MAX, Outbound, Settings, Trust};
use reqwest::Method;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use tokio::runtime::{Builder, Runtime};

use super::sink::Sink;
use crate::settings::{Authorities, DeviceHeaders};

/// "Bad request", "content too large", "unprocessable content": the same lines would be refused again.
const REFUSALS: [u16; 3] = [400, 413, 422];
const MEDIA_TYPE: HeaderValue = HeaderValue::from_static("application/x-ndjson");

pub struct HttpSink {
    url: String,
    headers: HeaderMap,
    outbound: Outbound,
    /// A runtime of its own, so that the device and the API do not delay each other. Its thread notices when
    /// the other side closes an idle connection.
    runtime: Runtime,
}

impl HttpSink {
    /// `sent`: headers that go along with the records.
    pub fn new(
        url: &str,
        authorities: Option<&Authorities>,
        sent: &DeviceHeaders,
        limit: Duration,
    ) -> io::Result<Self> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("audit-http").enable_all().build()?;
        let pem = authorities.map(Authorities::read).transpose()?;
        let trust = match &pem {
            None => Trust::Nobody,
            Some(pem) => pem.as_deref().map_or(Trust::System, Trust::Authorities),
        };
        let outbound = Outbound::new(&Settings { trust, limit, redirects_max: 0 })?;
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, MEDIA_TYPE)]);
        // A configured header replaces the one of the same name.
        headers.extend(sent.get().clone());
        Ok(Self { url: url.to_owned(), headers, outbound, runtime })
    }
}

impl Sink for HttpSink {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let headers = self.headers.clone();
        let asked = self.outbound.send(Method::POST, &self.url, headers, lines.to_vec(), ANSWER_BYTES_MAX);
        let response = self.runtime.block_on(asked)?;
        if response.is_success() {
            return Ok(());
        }
        let is_refusal = REFUSALS.contains(&response.status);
        let kind = if is_refusal { io::ErrorKind::InvalidInput } else { io::ErrorKind::Other };
        Err(io::Error::new(kind, format!("it answered with status {}", response.status)))
    }

    fn may_take_later(&mut self, error: &io::Error) -> bool {
        error.kind() != io::ErrorKind::InvalidInput
    }
}
