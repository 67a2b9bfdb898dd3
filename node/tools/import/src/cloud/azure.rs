//! Reads the secrets of an Azure key vault.

use std::collections::BTreeMap;

use conclave_cloud::Variables;
use conclave_cloud::azure::{self, Chain, Cloud};
use conclave_cloud::http::{Request, Tls, below};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use url::Url;

use super::source::{
    Options, Secret, Store, Version, ask, last_segment, pages, secure_url, text_map, unix_ms,
};
use crate::error::ImportError;
use crate::json::lenient;

const SERVER: &str = "Azure Key Vault";
const API_VERSION: &str = "api-version=7.4";

/// A secret or one of its versions, as it is listed or read. Only a read has the value.
#[derive(Default, Response)]
pub struct SecretItem {
    /// The item's URL, which ends in the secret's name or the version's ID.
    id: String,
    value: Option<String>,
    #[api(rename = "contentType")]
    content_type: Option<String>,
    tags: Value,
    attributes: Attributes,
    /// Whether the secret belongs to a certificate.
    managed: bool,
}

/// The state of a secret or version. Times are in Unix seconds.
#[derive(Default, Response)]
struct Attributes {
    enabled: Option<bool>,
    created: Value,
    nbf: Option<i64>,
    exp: Option<i64>,
}

impl SecretItem {
    fn is_enabled(&self) -> bool {
        self.attributes.enabled != Some(false)
    }
}

pub struct KeyVault {
    url: Url,
    tls: Tls,
    token: Option<String>,
    chain: Chain,
}

impl KeyVault {
    pub fn new(options: Options) -> Result<Self, Failure> {
        let url = secure_url(options.from.as_deref().ok_or_else(|| {
            Failure::usage(
                "the key vault is missing: conclave import azure -from=https://NAME.vault.azure.net",
            )
        })?)?;

        let mut clouds = ["AzureUSGovernmentCloud", "AzureChinaCloud"].into_iter().filter_map(Cloud::named);
        let cloud = clouds.find(|cloud| url.domain().is_some_and(|host| host.ends_with(cloud.vault_domain)));
        let cloud = cloud.unwrap_or(Cloud::PUBLIC);

        let identity = azure::Options {
            cloud,
            resource: format!("https://{}", cloud.vault_domain),
            method: None,
            tenant_id: None,
            client_id: None,
            client_secret: None,
            resource_id: None,
        };
        let tls = options.tls().unwrap_or_default();
        let chain = Chain::new(identity, Variables::of_process());
        Ok(Self { url, tls, token: options.token, chain })
    }

    fn api_url(&self, path: &[&str]) -> Url {
        let mut url = below(&self.url, path.iter().copied());
        url.set_query(Some(API_VERSION));
        url
    }

    async fn get(&self, url: Url) -> Result<Value, ImportError> {
        ask(SERVER, "/error/code", self.chain.forget(), async || {
            let request = Request::get(SERVER, url.clone()).tls(self.tls.clone());
            Ok(match &self.token {
                Some(token) => request.bearer(token),
                None => request.bearer(self.chain.token().await?.expose()),
            })
        })
        .await
    }

    /// Returns all items of a list.
    async fn all(&self, path: &[&str]) -> Result<Vec<SecretItem>, ImportError> {
        pages(("value", "nextLink"), async |next| {
            let mut url = self.api_url(path);
            // Only the link's query is used, so that the token goes to no other server.
            if let Some((_, query)) = next.and_then(|link| link.split_once('?')) {
                url.set_query(Some(query));
            }
            self.get(url).await
        })
        .await
    }
}

impl Store for KeyVault {
    type Entry = SecretItem;

    fn shown(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    async fn list(&self) -> Result<BTreeMap<String, SecretItem>, ImportError> {
        let listed = self.all(&["secrets"]).await?;
        Ok(listed.into_iter().map(|entry| (last_segment(&entry.id).to_owned(), entry)).collect())
    }

    async fn describe(&self, name: &str, entry: &SecretItem) -> Result<Secret, ImportError> {
        let mut secret = Secret { tags: text_map(&entry.tags), ..Secret::default() };
        let listed = self.all(&["secrets", name, "versions"]).await?;
        for version in &listed {
            let properties = json!({
                "content_type": version.content_type,
                "nbf": version.attributes.nbf,
                "exp": version.attributes.exp,
                "tags": text_map(&version.tags),
            });
            secret.versions.push(Version {
                id: last_segment(&version.id).to_owned(),
                created_ms: unix_ms(&version.attributes.created),
                is_unavailable: !version.is_enabled(),
                settings: [("azure", properties)].into(),
                ..Version::default()
            });
        }

        // Azure's times are whole seconds, so they may not show which version is the newest. On a tie, ask
        // for the current version.
        let newest_ms = secret.versions.iter().map(|version| version.created_ms).max();
        let is_tied =
            secret.versions.iter().filter(|version| Some(version.created_ms) == newest_ms).count() > 1;
        let current = if is_tied && entry.is_enabled() {
            lenient(&self.get(self.api_url(&["secrets", name])).await?)
        } else {
            SecretItem::default()
        };
        let is_current = |version: &Version| match last_segment(&current.id) {
            "" => version.is_unavailable && !entry.is_enabled(),
            id => version.id == id,
        };
        for version in &mut secret.versions {
            version.rank = is_current(version).then_some(0);
        }

        secret.created_ms =
            secret.versions.iter().map(|version| version.created_ms).min().unwrap_or_default();
        secret.note_disabled(listed.iter().filter(|version| !version.is_enabled()).count());
        if entry.managed {
            secret.left.push("the certificate that it belongs to: nothing renews it here".to_owned());
        }
        Ok(secret)
    }

    async fn read_value(&self, name: &str, _: &SecretItem, version: &mut Version) -> Result<(), ImportError> {
        let answer = self.get(self.api_url(&["secrets", name, &version.id])).await?;
        version.text = lenient::<SecretItem>(&answer).value;
        Ok(())
    }
}
