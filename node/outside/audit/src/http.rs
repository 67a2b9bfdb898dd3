//! The `http` device, which sends lines in the body of a POST. The lines count as accepted once the server
//! answers with a success status. Until then they are sent again, unless the server refuses their content.

use std::io;
use std::time::Duration;

use conclave_cloud::http::{Client, DOCUMENT_BYTES_MAX, Method, Request, Settings, parse_url};
use conclave_tls::Verify;
use tokio::runtime::{Builder, Runtime};

use super::sink::Sink;
use crate::settings::{Authorities, DeviceHeaders};

/// The statuses after which the same lines would be refused again: "bad request", "content too large" and
/// "unprocessable content".
const REFUSALS: [u16; 3] = [400, 413, 422];
const MEDIA_TYPE: &str = "application/x-ndjson";

pub struct HttpSink {
    client: Client,
    /// The template of each request: everything but the body.
    request: Request,
    /// A separate runtime, so that the device and the API do not delay each other. Its thread notices when
    /// the server closes an idle connection.
    runtime: Runtime,
}

impl HttpSink {
    /// Creates a sink that posts to `url`. `headers` are added to each request.
    pub fn new(
        url: &str,
        authorities: Option<&Authorities>,
        headers: &DeviceHeaders,
        limit: Duration,
    ) -> io::Result<Self> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("audit-http").enable_all().build()?;
        let roots = authorities.map(Authorities::roots).transpose()?.unwrap_or_default();
        let tls = conclave_tls::client_config(Verify::Full(roots), None);
        let client = Client::new(tls, Settings::default()).map_err(io::Error::other)?;

        // The device repeats a write itself, and must learn of each failure: clients may be waiting.
        let mut request = Request::new("the server", Method::POST, parse_url(url).map_err(io::Error::other)?)
            .retries(0)
            .limit(limit)
            .answer_bytes_max(DOCUMENT_BYTES_MAX);
        if !headers.get().contains_key("content-type") {
            request = request.header("content-type", MEDIA_TYPE);
        }
        for (name, value) in headers.get() {
            request = request.header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
        Ok(Self { client, request, runtime })
    }
}

impl Sink for HttpSink {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let request = self.request.clone().body(lines.to_vec());
        let response = self.runtime.block_on(self.client.send(&request)).map_err(io::Error::other)?;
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
