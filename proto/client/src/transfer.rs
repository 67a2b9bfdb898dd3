//! Streams large bodies: downloads and uploads of snapshots. Neither is retried or held in memory.

use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use tokio::fs::File;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use crate::address::{Address, EncodedPath};
use crate::answer::Answer;
use crate::attempt::Attempt;
use crate::client::Client;
use crate::error::Error;
use crate::intercept::Outgoing;
use crate::origin;
use crate::request::Method;

/// Time limit for a whole transfer. Single reads and writes have no limit, because a disk may be slow.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60 * 60);

impl Client {
    /// Writes the response's body to `sink` and returns its length in bytes. After an error the
    /// sink may contain a part of it.
    ///
    /// # Errors
    /// As [`Client::send`]. [`Error::File`]: the sink cannot be written.
    pub async fn download(&self, path: &str, sink: &mut (impl AsyncWrite + Unpin)) -> Result<u64, Error> {
        self.download_with_query(path, &[], sink).await
    }

    /// As [`Client::download`], with the parameters of a query.
    pub async fn download_with_query(
        &self,
        path: &str,
        query: &[(String, String)],
        sink: &mut (impl AsyncWrite + Unpin),
    ) -> Result<u64, Error> {
        let address = self.address_for_transfer().await;
        let attempt = transfer_attempt(address, false);
        let url = address.endpoint(&EncodedPath::parse(path)?, query);
        self.intercept(Outgoing::new(Method::Get, path, &url))?;

        let request = self.http.get(url).headers(self.headers.clone()).timeout(attempt.timeout);
        let mut response = self
            .reporting_waits(request.send())
            .await
            .map_err(|error| attempt.transport_failure(error).error)?;
        if !response.status().is_success() || origin::is_foreign_page(response.headers()) {
            return Err(refusal(&attempt, response).await);
        }

        let mut length_bytes = 0;
        while let Some(chunk) =
            response.chunk().await.map_err(|error| attempt.transport_failure(error).error)?
        {
            sink.write_all(&chunk).await?;
            length_bytes += chunk.len() as u64;
        }
        sink.flush().await?;
        Ok(length_bytes)
    }

    /// Sends a file as the body of a POST, once.
    pub async fn upload(&self, path: &str, file: File) -> Result<(), Error> {
        self.upload_with_query(path, &[], file).await.map(drop)
    }

    /// As [`Client::upload`], with the parameters of a query, and returns the answer.
    pub async fn upload_with_query(
        &self,
        path: &str,
        query: &[(String, String)],
        file: File,
    ) -> Result<Answer, Error> {
        let address = self.address_for_transfer().await;
        let attempt = transfer_attempt(address, true);
        let url = address.endpoint(&EncodedPath::parse(path)?, query);
        self.intercept(Outgoing { is_upload: true, ..Outgoing::new(Method::Post, path, &url) })?;

        let request = self
            .http
            .request(Method::Post.http(), url)
            .headers(self.headers.clone())
            .header(CONTENT_TYPE, "application/octet-stream")
            .timeout(attempt.timeout)
            .body(file);
        let response = self.reporting_waits(request.send()).await;
        let response = response.map_err(|error| attempt.transport_failure(error).error)?;
        attempt.read(response).await.map_err(|failure| failure.error)
    }

    async fn address_for_transfer(&self) -> &Address {
        &self.addresses[self.node_for_transfer().await]
    }

    /// Chooses a node that serves, because a transfer is not repeated at another one.
    pub(crate) async fn node_for_transfer(&self) -> usize {
        if self.addresses.len() > 1 && self.interceptor.is_none() {
            // If none serves, the transfer's own error says why.
            let _found = self.find_serving_node().await;
        }
        self.preferred_node()
    }
}

/// Describes the only attempt of a transfer.
fn transfer_attempt(address: &Address, changes: bool) -> Attempt<'_> {
    Attempt {
        address: address.as_str(),
        changes,
        any_status: false,
        requires_proof: false,
        idempotency_key: None,
        timeout: TRANSFER_TIMEOUT,
    }
}

/// The error for a response that is not the download.
async fn refusal(attempt: &Attempt<'_>, response: reqwest::Response) -> Error {
    match attempt.read(response).await {
        Ok(answer) => Error::Answer {
            address: attempt.address.to_owned(),
            reason: format!("unexpected status {}", answer.status()),
        },
        Err(failure) => failure.error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Reply, Server};

    #[tokio::test]
    async fn a_download_is_written_as_it_came() {
        let server = Server::start([Reply::json(200, "not json at all")]).await;
        let client = Client::builder().address(server.address()).build().unwrap();
        let mut sink = Vec::new();
        assert_eq!(client.download("sys/storage/raft/snapshot", &mut sink).await.unwrap(), 15);
        assert_eq!(sink, b"not json at all");
    }

    #[tokio::test]
    async fn a_refused_transfer_has_the_servers_error_message() {
        let no = || Reply::json(400, r#"{"errors":["not a snapshot"]}"#);
        let server = Server::start([no(), no()]).await;
        let client = Client::builder().address(server.address()).build().unwrap();
        let file = File::from_std(tempfile::tempfile().unwrap());
        let errors = [
            client.download("sys/storage/raft/snapshot", &mut Vec::new()).await.unwrap_err(),
            client.upload("sys/storage/raft/snapshot", file).await.unwrap_err(),
        ];
        for error in errors {
            assert_eq!((error.status(), error.to_string()), (Some(400), "not a snapshot".to_owned()));
        }
    }

    #[tokio::test]
    async fn an_upload_can_have_a_query_and_an_answer() {
        let server = Server::start([Reply::json(200, r#"{"data":{"secrets":2}}"#)]).await;
        let client = Client::builder().address(server.address()).build().unwrap();
        let file = File::from_std(tempfile::tempfile().unwrap());
        let answer = client.upload_with_query("part", &[("to".into(), "a&b".into())], file).await.unwrap();
        assert_eq!(answer.data()["secrets"], 2);
        assert_eq!(server.seen()[0].line, "POST /v1/part?to=a%26b HTTP/1.1");
    }

    #[tokio::test]
    async fn an_upload_sends_the_file() {
        let server = Server::start([Reply::json(204, "")]).await;
        let client = Client::builder().address(server.address()).build().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("snapshot");
        std::fs::write(&path, "snapshot bytes").unwrap();
        client.upload("sys/storage/raft/snapshot", File::open(&path).await.unwrap()).await.unwrap();
        assert!(server.seen()[0].raw.contains("snapshot bytes"));
    }
}
