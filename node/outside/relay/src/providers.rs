//! Keeps the checked addresses, the connections and the masks of the keys that were just used.
//!
//! A connection serves only one key. If a provider ever took the bytes of one request for a part of the next, no caller
//! would get at another's key that way.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_cloud::http::Client;
use conclave_drivers::outbound;
use conclave_kernel::Error;
use conclave_kernel::outbound::Outbound;
use conclave_proto::secret::Secret;
use conclave_scan::mask::KeyPatterns;
use parking_lot::Mutex;

use crate::Request;

const PROVIDERS_MAX: usize = 64;
/// How long a provider is kept. Its name is resolved again after that, and an unused key leaves the memory.
const LIFETIME: Duration = Duration::from_secs(60);

/// The oldest comes first.
#[derive(Default)]
pub(crate) struct Providers(Mutex<VecDeque<Arc<Provider>>>);

/// One host, as it is reached with one key.
pub(crate) struct Provider {
    pub client: Client,
    pub patterns: Arc<KeyPatterns>,
    placeholder: String,
    authority: String,
    key: Secret<String>,
    outbound: Outbound,
}

impl Provider {
    fn serves(&self, request: &Request) -> bool {
        self.placeholder == request.placeholder
            && self.authority == request.url.authority()
            && self.key.matches(request.key.expose().as_bytes())
            && self.outbound == request.outbound
    }
}

impl Providers {
    pub async fn find(self: &Arc<Self>, request: &Request) -> Result<Arc<Provider>, Error> {
        let kept = self.0.lock().iter().find(|provider| provider.serves(request)).cloned();
        if let Some(provider) = kept {
            return Ok(provider);
        }

        let authority = request.url.authority().to_owned();
        let client = outbound::client(&request.url, &request.outbound).await;
        let client = client
            .map_err(|error| Error::upstream(format!("nothing is sent to {authority}: {}", &*error)))?;
        let provider = Arc::new(Provider {
            client,
            patterns: Arc::new(KeyPatterns::new(request.key.expose().as_bytes())),
            placeholder: request.placeholder.clone(),
            authority,
            key: request.key.clone(),
            outbound: request.outbound.clone(),
        });

        self.keep(&provider);
        Ok(provider)
    }

    fn keep(self: &Arc<Self>, provider: &Arc<Provider>) {
        let mut kept = self.0.lock();
        if kept.len() == PROVIDERS_MAX {
            kept.pop_front();
        }
        kept.push_back(Arc::clone(provider));

        let providers = Arc::clone(self);
        let expiring = Arc::downgrade(provider);
        tokio::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            providers.0.lock().retain(|provider| !Weak::ptr_eq(&Arc::downgrade(provider), &expiring));
        });
    }
}
