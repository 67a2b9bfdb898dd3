//! Posts a form to the provider, with the credentials of the mount's client.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::external_call::{ExternalRequest, Task};
use url::form_urlencoded::{Serializer, byte_serialize};
use zeroize::Zeroizing;

use super::config::Client;

impl Client {
    /// Builds a POST of the form `pairs` with the client's credentials. A public client sends only its ID.
    /// Any other sends its secret by Basic authentication if `secret_in_header`, and else in the form.
    pub(super) fn post(
        &self,
        url: &str,
        authorities: &str,
        pairs: &[(&str, &str)],
        secret_in_header: bool,
    ) -> ExternalRequest {
        let mut form = Serializer::new(String::new());
        form.extend_pairs(pairs);
        let mut request = ExternalRequest::new(url, authorities, Task::Get)
            .with_header("content-type", "application/x-www-form-urlencoded")
            .with_header("accept", "application/json");

        if self.secret.is_empty() {
            form.append_pair("client_id", &self.id);
        } else if secret_in_header {
            let escaped = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
            let pair = Zeroizing::new(format!("{}:{}", escaped(&self.id), escaped(&self.secret)));
            request =
                request.with_header("authorization", &format!("Basic {}", STANDARD.encode(pair.as_bytes())));
        } else {
            form.append_pair("client_id", &self.id).append_pair("client_secret", &self.secret);
        }

        ExternalRequest { task: Task::Post(form.finish().into_bytes().into()), ..request }
    }
}
