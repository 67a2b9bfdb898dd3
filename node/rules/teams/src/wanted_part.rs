//! Splits the request for a change of secrets into what it asks for in each environment.

use conclave_api::teams::ChangeRequest;
use conclave_kernel::Error;
use conclave_schema::Request;
use serde_json::Value;

/// Maximum number of environments in one change.
const ENVIRONMENTS_MAX: usize = 100;
const PART_FIELDS: [&str; 5] = ["environment", "changes", "from", "missing_only", "direct"];

/// What a request asks for in one environment. [`ChangeRequest`] documents the fields.
#[derive(Request)]
pub(crate) struct WantedPart<'a> {
    pub environment: String,
    pub changes: Option<&'a Value>,
    pub from: String,
    pub missing_only: Option<bool>,
    pub direct: bool,
}

impl<'a> WantedPart<'a> {
    /// Returns the items of the request's `environments`, or else the one part that the request itself describes.
    pub fn all(asked: &ChangeRequest<'a>) -> Result<Vec<Self>, Error> {
        let Some(items) = asked.environments.filter(|items| !items.is_null()) else {
            return Ok(vec![Self {
                environment: asked.environment.clone(),
                changes: asked.changes,
                from: asked.from.clone(),
                missing_only: asked.missing_only,
                direct: false,
            }]);
        };

        let malformed = || {
            Error::invalid(format!(
                "environments must be a list of 1 to {ENVIRONMENTS_MAX} objects with the fields {}, which the request itself then lacks",
                PART_FIELDS.join(", ")
            ))
        };
        let has_own_part = !asked.environment.is_empty()
            || !asked.from.is_empty()
            || asked.changes.is_some()
            || asked.missing_only.is_some();
        let items = items.as_array().ok_or_else(malformed)?;
        if has_own_part || items.is_empty() || items.len() > ENVIRONMENTS_MAX {
            return Err(malformed());
        }

        let mut parts = Vec::new();
        for item in items {
            let fields = item.as_object().ok_or_else(malformed)?;
            if fields.keys().any(|name| !PART_FIELDS.contains(&name.as_str())) {
                return Err(malformed());
            }
            parts.push(Self::parse(fields)?);
        }
        Ok(parts)
    }
}
