//! The types of tokens. These enums are stored in the records of tokens and token roles.

use conclave_schema::Choice;
use serde::{Deserialize, Serialize};

/// The type of a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenKind {
    /// A service token has a record, until it is revoked or expires.
    #[default]
    Service,
    /// A batch token has no record: its text contains its properties. It is valid until it expires or its
    /// parent ends.
    Batch,
}

/// The type of the tokens that a token role or an auth mount issues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TokenKindSetting {
    /// Service tokens, unless the creator or the login's role asks for a batch token.
    #[default]
    #[api(rename = "default-service")]
    DefaultService,
    /// Batch tokens, unless the creator or the login's role asks for a service token.
    #[api(rename = "default-batch")]
    DefaultBatch,
    Service,
    Batch,
}

impl TokenKindSetting {
    /// Whether batch tokens are issued by default.
    pub fn is_batch(self) -> bool {
        matches!(self, Self::Batch | Self::DefaultBatch)
    }
}
