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

    pub fn with_tags(self, tags: &BTreeMap<String, String>) -> Self {
        tags.iter().zip(1..).fold(self, |Self(form), ((key, value), at)| {
            Self(format!(
                "{form}&Tags.member.{at}.Key={}&Tags.member.{at}.Value={}",
                encode(key),
                encode(value)
            ))
        })
    }

    pub fn with_policies(self, document: &str, arns: &[String]) -> Self {
        let form = self.with("Policy", document);
        arns.iter()
            .zip(1..)
            .fold(form, |form, (arn, at)| form.with(&format!("PolicyArns.member.{at}.arn"), arn))
    }

    pub fn done(self) -> Zeroizing<String> {
        Zeroizing::new(self.0)
    }
}

/// Builds a statement for which the driver makes several requests.
pub fn other(verb: &str, name: &str) -> Zeroizing<String> {
    Zeroizing::new(format!("{verb} {name}"))
}

pub fn change(
    system: Arc<ExternalSystem>,
    statements: Vec<Zeroizing<String>>,
    memo: &impl Serialize,
) -> Box<ExternalChange> {
    Box::new(ExternalChange { statements, memo: memo::encode(memo), ..ExternalChange::login(system) })
}

/// The texts in one response, by the names of their elements.
#[derive(Default)]
pub struct Answer(BTreeMap<String, Vec<Zeroizing<String>>>);

impl Answer {
    pub fn of(text: &str) -> Self {
        Self(serde_json::from_str(text).unwrap_or_default())
    }

    /// Parses the response to the last statement that was carried out.
    pub fn last(changed: &ChangeResult) -> Self {
        changed.answers.last().map(|text| Self::of(text)).unwrap_or_default()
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
