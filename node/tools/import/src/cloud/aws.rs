//! Reads AWS Secrets Manager.

use std::collections::BTreeMap;

use conclave_client::Client;
use conclave_cloud::Variables;
use conclave_cloud::aws::{self, Chain};
use conclave_cloud::http::{Request, Tls};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};
use url::Url;

use super::source::{Options, Secret, Store, Version, ask, pages, secure_url, unix_ms};
use crate::error::ImportError;
use crate::json::{Texts, lenient};

const SERVER: &str = "AWS Secrets Manager";
const SERVICE: &str = "secretsmanager";
/// The labels that order versions with the same creation time, oldest first.
const STAGES: [&str; 3] = ["AWSPREVIOUS", "AWSCURRENT", "AWSPENDING"];
const PAGE_ITEMS: u32 = 100;

#[derive(Response)]
pub struct ListedSecret {
    #[api(rename = "Name")]
    name: String,
    #[api(rename = "ARN")]
    arn: Option<String>,
    #[api(rename = "Description")]
    description: String,
    #[api(rename = "Tags")]
    tags: Vec<Tag>,
    #[api(rename = "CreatedDate")]
    created: Value,
    #[api(rename = "DeletedDate")]
    deleted: Value,
    #[api(rename = "RotationEnabled")]
    is_rotated: bool,
}

#[derive(Response)]
struct Tag {
    #[api(rename = "Key")]
    key: String,
    #[api(rename = "Value")]
    value: String,
}

#[derive(Response)]
struct ListedVersion {
    #[api(rename = "VersionId")]
    id: String,
    #[api(rename = "CreatedDate")]
    created: Value,
    #[api(rename = "VersionStages")]
    stages: Texts,
}

#[derive(Response)]
struct SecretValue {
    #[api(rename = "CreatedDate")]
    created: Option<Value>,
    #[api(rename = "SecretString")]
    text: Option<String>,
    #[api(rename = "SecretBinary")]
    base64: Option<String>,
}

#[derive(Response)]
struct ResourcePolicy {
    #[api(rename = "ResourcePolicy")]
    text: String,
}

pub struct SecretsManager {
    url: Url,
    region: String,
    tls: Tls,
    chain: Chain,
    /// Whether a secret is imported although its resource policy denies access.
    drops_denials: bool,
}

impl SecretsManager {
    pub async fn new(options: Options, target: &Client) -> Result<Self, Failure> {
        let variables = Variables::of_process();
        let tls = options.tls().unwrap_or_else(|| aws::tls(&variables));
        let configured_endpoint = aws::endpoint("SECRETS_MANAGER", &variables);
        let chain = Chain::new(
            aws::Options { region: options.region.clone(), ..Default::default() },
            variables.clone(),
        );

        // There is no default region, because the wrong region would seem to have no secrets.
        let region = match options.region {
            Some(region) => region,
            None => chain
                .region()
                .await
                .ok_or_else(|| Failure::usage("the region is missing: set -region or AWS_REGION"))?,
        };
        let region = aws::checked_region(Some(region))?;

        let usual = || format!("https://{}/", aws::host(SERVICE, &region, &variables));
        let url = secure_url(&options.from.clone().or(configured_endpoint).unwrap_or_else(usual))?;
        let is_source =
            |address: &&str| Url::parse(address).is_ok_and(|address| address.origin() == url.origin());
        if options.from.is_none() && target.addresses().iter().any(is_source) {
            return Err(Failure::usage(
                "the AWS_* variables lead to this cluster: set those of the AWS account, and unset AWS_ENDPOINT_URL \
                 and AWS_ENDPOINT_URL_SECRETS_MANAGER",
            ));
        }
        Ok(Self { url, region, tls, chain, drops_denials: target.is_forced() })
    }

    async fn call(&self, action: &str, body: &Value) -> Result<Value, ImportError> {
        let asked = ask(SERVER, "/__type", self.chain.forget(), async || {
            let request =
                Request::post(SERVER, self.url.clone(), "application/x-amz-json-1.1", body.to_string())
                    .header("x-amz-target", &format!("{SERVICE}.{action}"))
                    .tls(self.tls.clone());
            Ok(self.chain.credentials().await?.signed(SERVICE, &self.region, request))
        });
        asked.await.map_err(|error| match error {
            ImportError::Item(message) => ImportError::item(format!("{message} to {action}")),
            fatal => fatal,
        })
    }

    /// Returns all items of a list. `items` is the member of each page that has them.
    async fn all<T: Response>(&self, action: &str, items: &str, body: &Value) -> Result<Vec<T>, ImportError> {
        pages((items, "NextToken"), async |next| {
            let mut body = body.clone();
            body["MaxResults"] = PAGE_ITEMS.into();
            if let Some(next) = next {
                body["NextToken"] = next.into();
            }
            self.call(action, &body).await
        })
        .await
    }

    /// Returns the report's lines for the secret's features in AWS that are not imported.
    async fn features_left(&self, entry: &ListedSecret) -> Result<Vec<String>, ImportError> {
        let mut left = Vec::new();
        if entry.is_rotated {
            left.push(
                "its rotation, which continues there: cancel it, import again, and use RotateSecret here"
                    .to_owned(),
            );
        }
        match self.call("GetResourcePolicy", &json!({ "SecretId": entry.arn })).await {
            Ok(answer) if lenient::<ResourcePolicy>(&answer).text.is_empty() => {}
            Ok(answer) if !self.drops_denials && denies(&lenient::<ResourcePolicy>(&answer).text) => {
                return Err(ImportError::item(
                    "its resource policy denies access, which this cluster would not: write that restriction here as a \
                     policy, and import this secret with -force",
                ));
            }
            Ok(_) => left.push(
                "its resource policy: write it here with PutResourcePolicy, above all if it denies"
                    .to_owned(),
            ),
            Err(ImportError::Item(message)) => {
                left.push(format!("its resource policy, if it has one: {message}"))
            }
            Err(fatal) => return Err(fatal),
        }
        Ok(left)
    }
}

/// Whether a policy has a statement that denies. AWS takes one statement, or a list of them.
fn denies(policy: &str) -> bool {
    let policy: Value = serde_json::from_str(policy).unwrap_or_default();
    let statements = &policy["Statement"];
    statements.as_array().into_iter().flatten().chain([statements]).any(|one| one["Effect"] == "Deny")
}

impl Store for SecretsManager {
    type Entry = ListedSecret;

    fn shown(&self) -> String {
        format!("{} ({})", self.url.origin().ascii_serialization(), self.region)
    }

    async fn list(&self) -> Result<BTreeMap<String, ListedSecret>, ImportError> {
        let listed = self.all::<ListedSecret>("ListSecrets", "SecretList", &json!({})).await?;
        let kept = listed.into_iter().filter(|entry| entry.deleted.is_null());
        // This cluster's AWS API keeps the name `/a/b/` at the path `~/a/b/~`.
        let tilde = |is_needed: bool| if is_needed { "~" } else { "" };
        let path = |name: &str| [tilde(name.starts_with('/')), name, tilde(name.ends_with('/'))].concat();
        Ok(kept.map(|entry| (path(&entry.name), entry)).collect())
    }

    async fn describe(&self, _: &str, entry: &ListedSecret) -> Result<Secret, ImportError> {
        let arn = entry.arn.as_deref().unwrap_or_default();
        let request = json!({ "SecretId": arn, "IncludeDeprecated": true });
        let mut versions = Vec::new();
        for listed in self.all::<ListedVersion>("ListSecretVersionIds", "Versions", &request).await? {
            versions.push(Version {
                id: listed.id,
                created_ms: unix_ms(&listed.created),
                rank: STAGES.iter().position(|stage| listed.stages.has(stage)),
                // The labels are taken from the list, so that all are from the same moment.
                labels: listed.stages.0,
                ..Version::default()
            });
        }

        Ok(Secret {
            created_ms: unix_ms(&entry.created),
            description: entry.description.clone(),
            arn_suffix: arn.rsplit('-').next().unwrap_or_default().to_owned(),
            tags: entry.tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect(),
            versions,
            left: self.features_left(entry).await?,
            ..Secret::default()
        })
    }

    async fn read_value(
        &self,
        _: &str,
        entry: &ListedSecret,
        version: &mut Version,
    ) -> Result<(), ImportError> {
        let request = json!({ "SecretId": entry.arn, "VersionId": version.id });
        // A failed rotation leaves `AWSPENDING` on an empty version. That label is dropped, because it would
        // block the next rotation at the target.
        let value = self.call("GetSecretValue", &request).await;
        let value = value.inspect_err(|_| version.labels.retain(|label| label != "AWSPENDING"))?;
        let value: SecretValue = lenient(&value);

        // Some servers list other creation times than they return with the value.
        version.created_ms = value.created.as_ref().map_or(version.created_ms, unix_ms);
        version.text = value.text;
        version.base64 = value.base64;
        version.is_binary = version.base64.is_some();
        Ok(())
    }
}
