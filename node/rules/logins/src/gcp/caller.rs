//! The caller of a login, as the claims of their token describe them.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::platform::Claims;

const DOMAIN: &str = ".gserviceaccount.com";
const ACCOUNT_BYTES_MAX: usize = 256;

/// The service account and the instance that a token identifies. A field is empty if the token does not
/// contain it.
#[derive(Default, Serialize, Deserialize)]
pub struct Caller {
    pub email: String,
    pub unique_id: String,
    pub instance: Option<Instance>,
}

/// The claim `google.compute_engine`.
#[derive(Serialize, Deserialize)]
pub struct Instance {
    pub instance_id: String,
    pub instance_name: String,
    pub project_id: String,
    pub zone: String,
    project_number: u64,
    instance_creation_timestamp: u64,
}

impl Caller {
    /// Reads the caller from a token that a service account has signed with its own key. The account can
    /// write any claim, so only its name counts (CVE-2020-16251). The name's characters are restricted
    /// because it becomes part of a URL.
    pub fn from_account_token(claims: &Claims) -> Result<Self, Error> {
        let subject = claims.get("sub").and_then(Value::as_str).unwrap_or_default();
        let is_plain = subject.len() <= ACCOUNT_BYTES_MAX
            && subject.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"@.-_".contains(&byte));

        if is_plain && subject.ends_with(DOMAIN) && subject.matches('@').count() == 1 {
            Ok(Self { email: subject.to_ascii_lowercase(), ..Self::default() })
        } else if is_plain && !subject.is_empty() && subject.bytes().all(|byte| byte.is_ascii_digit()) {
            Ok(Self { unique_id: subject.to_owned(), ..Self::default() })
        } else {
            Err(Error::invalid(
                "the token's subject (sub) must be the email address or ID of a service account",
            ))
        }
    }

    /// Reads the caller from a token that Google has signed.
    pub fn from_google_token(claims: &Claims) -> Result<Self, Error> {
        let mut caller = Self::from_account_token(claims)?;
        if let Some(email) = claims.get("email").and_then(Value::as_str) {
            if !email.ends_with(DOMAIN) || claims.get("email_verified") != Some(&Value::Bool(true)) {
                return Err(Error::invalid("the token is not that of a service account"));
            }
            caller.email = email.to_ascii_lowercase();
        }

        let instance = claims.get("google").and_then(|google| google.get("compute_engine"));
        caller.instance = instance
            .map(Instance::deserialize)
            .transpose()
            .map_err(|_| Error::invalid("the token's claim google.compute_engine is malformed"))?;
        Ok(caller)
    }

    /// Rebuilds the caller from a token's metadata, as the reverse of [`Caller::metadata`]. Imported tokens
    /// need this for renewals, which Vault also checks by the metadata.
    pub fn from_metadata(metadata: &BTreeMap<String, String>) -> Self {
        let text = |name: &str| metadata.get(name).cloned().unwrap_or_default();
        let instance = metadata.contains_key("zone").then(|| Instance {
            instance_id: text("instance_id"),
            instance_name: text("instance_name"),
            project_id: text("project_id"),
            zone: text("zone"),
            project_number: text("project_number").parse().unwrap_or_default(),
            instance_creation_timestamp: text("instance_creation_timestamp").parse().unwrap_or_default(),
        });
        Self { email: text("service_account_email"), unique_id: text("service_account_id"), instance }
    }

    /// Returns the name under which Google publishes the account's keys.
    pub fn account(&self) -> &str {
        if self.email.is_empty() { &self.unique_id } else { &self.email }
    }

    /// Returns the project of the service account, if its email address shows the project.
    pub fn account_project(&self) -> Option<String> {
        let (name, domain) = self.email.strip_suffix(DOMAIN)?.split_once('@')?;
        let project = match domain {
            "appspot" => name,
            // The default account of instances has the project's number in its name.
            "developer" => {
                let instance = self.instance.as_ref()?;
                let is_default_account = name == format!("{}-compute", instance.project_number);
                return is_default_account.then(|| instance.project_id.clone());
            }
            _ => domain.strip_suffix(".iam")?,
        };

        // In an email address, the project `example.com:shop` is written as `shop.example.com`.
        match project.split_once('.') {
            Some((id, domain)) => Some(format!("{domain}:{id}")),
            None => Some(project.to_owned()),
        }
    }

    /// Returns the known facts about the caller as metadata, with the keys that Vault uses.
    pub fn metadata(&self) -> BTreeMap<String, String> {
        let mut facts = vec![
            ("service_account_id", self.unique_id.clone()),
            ("service_account_email", self.email.clone()),
            ("project_id", self.account_project().unwrap_or_default()),
        ];
        if let Some(instance) = &self.instance {
            facts.extend([
                ("project_id", instance.project_id.clone()),
                ("project_number", instance.project_number.to_string()),
                ("zone", instance.zone.clone()),
                ("instance_id", instance.instance_id.clone()),
                ("instance_name", instance.instance_name.clone()),
                ("instance_creation_timestamp", instance.instance_creation_timestamp.to_string()),
            ]);
        }

        let known = facts.into_iter().filter(|(_, value)| !value.is_empty());
        known.map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
