//! Reads Google Secret Manager.

use std::collections::BTreeMap;

use conclave_cloud::Variables;
use conclave_cloud::google::Chain;
use conclave_cloud::http::{self, Request, Tls, below};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use url::Url;

use super::source::{
    Options, Secret, Store, Version, ask, last_segment, pages, secure_url, text_map, unix_ms,
};
use crate::error::ImportError;
use crate::json::lenient;

const SERVER: &str = "Google Secret Manager";
const PAGE_ITEMS: &str = "250";

#[derive(Response)]
pub struct ListedSecret {
    name: String,
    #[api(rename = "createTime")]
    created: Value,
    labels: Value,
    annotations: Value,
    /// The number of the version that each alias stands for. Google writes its 64-bit numbers as strings.
    #[api(rename = "versionAliases")]
    aliases: BTreeMap<String, Option<String>>,
    #[api(rename = "expireTime")]
    expiry: Value,
    rotation: Value,
    topics: Value,
}

#[derive(Response)]
struct ListedVersion {
    name: String,
    #[api(rename = "createTime")]
    created: Value,
    state: String,
}

#[derive(Response)]
struct Payload {
    data: String,
}

pub struct SecretManager {
    /// The URL of the project, or of its region.
    parent: Url,
    tls: Tls,
    token: Option<String>,
    chain: Chain,
}

impl SecretManager {
    pub fn new(options: Options, project: Option<String>) -> Result<Self, Failure> {
        let variables = Variables::of_process();
        let project = project.or_else(|| variables.get("GOOGLE_CLOUD_PROJECT"));
        let project = project
            .ok_or_else(|| Failure::usage("the project is missing: set -project or GOOGLE_CLOUD_PROJECT"))?;

        // The region is validated because it becomes part of a host name.
        if http::code(options.region.clone()) != options.region {
            return Err(Failure::usage("-region must be a region of Google Cloud, such as europe-west3"));
        }
        let url = secure_url(&match (&options.from, &options.region) {
            (Some(from), _) => from.clone(),
            (None, Some(region)) => format!("https://secretmanager.{region}.rep.googleapis.com"),
            (None, None) => "https://secretmanager.googleapis.com".to_owned(),
        })?;

        let location = options.region.iter().flat_map(|region| ["locations", region]);
        let parent = below(&url, ["v1", "projects", &project].into_iter().chain(location));
        let tls = options.tls().unwrap_or_default();
        Ok(Self { parent, tls, token: options.token, chain: Chain::new(None, variables) })
    }

    async fn get(&self, url: Url) -> Result<Value, ImportError> {
        ask(SERVER, "/error/status", self.chain.forget(), async || {
            let request = Request::get(SERVER, url.clone()).tls(self.tls.clone());
            Ok(match &self.token {
                Some(token) => request.bearer(token),
                None => request.bearer(self.chain.token().await?.expose()),
            })
        })
        .await
    }

    /// Returns all items of a list. The last segment of `path` is also the member of each page that has the
    /// items.
    async fn all<T: Response>(&self, path: &[&str]) -> Result<Vec<T>, ImportError> {
        pages((path.last().copied().unwrap_or_default(), "nextPageToken"), async |next| {
            let mut url = below(&self.parent, path.iter().copied());
            url.query_pairs_mut()
                .append_pair("pageSize", PAGE_ITEMS)
                .extend_pairs(next.map(|next| ("pageToken", next)));
            self.get(url).await
        })
        .await
    }
}

impl Store for SecretManager {
    type Entry = ListedSecret;

    fn shown(&self) -> String {
        self.parent.to_string()
    }

    async fn list(&self) -> Result<BTreeMap<String, ListedSecret>, ImportError> {
        let listed = self.all::<ListedSecret>(&["secrets"]).await?;
        Ok(listed.into_iter().map(|entry| (last_segment(&entry.name).to_owned(), entry)).collect())
    }

    async fn describe(&self, name: &str, entry: &ListedSecret) -> Result<Secret, ImportError> {
        let mut secret = Secret {
            created_ms: unix_ms(&entry.created),
            tags: text_map(&entry.labels),
            settings: [("gcp", json!({ "annotations": text_map(&entry.annotations) }))].into(),
            ..Secret::default()
        };

        let listed = self.all::<ListedVersion>(&["secrets", name, "versions"]).await?;
        for version in &listed {
            let number = last_segment(&version.name);
            let aliases = entry.aliases.iter().filter(|(_, target)| target.as_deref() == Some(number));
            secret.versions.push(Version {
                number: number.parse().unwrap_or_default(),
                created_ms: unix_ms(&version.created),
                labels: aliases.map(|(alias, _)| alias.clone()).collect(),
                is_unavailable: version.state != "ENABLED",
                ..Version::default()
            });
        }

        secret.note_disabled(listed.iter().filter(|version| version.state == "DISABLED").count());
        for (feature, left) in [
            (&entry.expiry, "its expiry: delete the secret here when its time is over"),
            (&entry.rotation, "its rotation schedule: configure a rotation here"),
            (&entry.topics, "its Pub/Sub topics: subscribe to this cluster's events"),
        ] {
            if !feature.is_null() {
                secret.left.push(left.to_owned());
            }
        }
        Ok(secret)
    }

    async fn read_value(
        &self,
        name: &str,
        _: &ListedSecret,
        version: &mut Version,
    ) -> Result<(), ImportError> {
        let url = below(&self.parent, ["secrets", name, "versions", &format!("{}:access", version.number)]);
        let answer = self.get(url).await?;
        // Google omits empty fields.
        version.base64 = answer.get("payload").map(|payload| lenient::<Payload>(payload).data);
        Ok(())
    }
}
