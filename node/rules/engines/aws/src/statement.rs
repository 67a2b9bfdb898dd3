//! Builds requests to AWS as statements for the driver, and parses the responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_credentials::memo;
use conclave_kernel::external_change::{ChangeResult, ExternalChange, ExternalSystem};
use conclave_proto::aws_signature::encode;
use serde::Serialize;
use zeroize::Zeroizing;

/// One request of a query API.
pub struct Form(String);

impl Form {
    pub fn new(action: &str) -> Self {
        Self(format!("call Action={action}"))
    }

    /// Adds a parameter, unless its value is empty.
    pub fn with(self, name: &str, value: &str) -> Self {
        if value.is_empty() { self } else { Self(format!("{}&{name}={}", self.0, encode(value))) }
    }

    pub fn with_tags(mut self, tags: &BTreeMap<String, String>) -> Self {
        for ((key, value), number) in tags.iter().zip(1..) {
            let member = format!("Tags.member.{number}");
            self.0.push_str(&format!("&{member}.Key={}&{member}.Value={}", encode(key), encode(value)));
        }
        self
    }

    pub fn with_policies(self, document: &str, arns: &[String]) -> Self {
        let mut form = self.with("Policy", document);
        for (arn, number) in arns.iter().zip(1..) {
            form = form.with(&format!("PolicyArns.member.{number}.arn"), arn);
        }
        form
    }

    pub fn into_statement(self) -> Zeroizing<String> {
        Zeroizing::new(self.0)
    }
}

/// Builds a statement for which the driver makes several requests.
pub fn compound(verb: &str, name: &str) -> Zeroizing<String> {
    Zeroizing::new(format!("{verb} {name}"))
}

/// Builds the change that sends `statements` to AWS. `memo` is passed to the decision about the result.
pub fn change(
    system: Arc<ExternalSystem>,
    statements: Vec<Zeroizing<String>>,
    memo: &impl Serialize,
) -> Box<ExternalChange> {
    Box::new(ExternalChange { statements, memo: memo::encode(memo), ..ExternalChange::login(system) })
}

/// The texts in one response, by the names of their elements.
#[derive(Default)]
pub struct AwsResponse(BTreeMap<String, Vec<Zeroizing<String>>>);

impl AwsResponse {
    pub fn parse(text: &str) -> Self {
        Self(serde_json::from_str(text).unwrap_or_default())
    }

    /// Parses the response to the last statement that was carried out.
    pub fn last(changed: &ChangeResult) -> Self {
        changed.answers.last().map(|text| Self::parse(text)).unwrap_or_default()
    }

    pub fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.0.get(name).into_iter().flatten().map(|text| text.as_str())
    }

    pub fn first(&self, name: &str) -> Option<&str> {
        self.all(name).next().filter(|text| !text.is_empty())
    }

    /// Returns the id and the secret of a new access key.
    pub fn key(&self) -> Option<(&str, &str)> {
        self.first("AccessKeyId").zip(self.first("SecretAccessKey"))
    }
}
