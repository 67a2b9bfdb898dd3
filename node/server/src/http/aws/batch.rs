//! `BatchGetSecretValue`: one call for each secret, with its own rights, limits and audit records.

use serde_json::{Map, Value, json};

use super::error::{Api, AwsError, Reason};
use super::secrets_manager::Signed;
use crate::failure::Failure;

pub const ACTION: &str = "BatchGetSecretValue";
const SECRETS_MAX: u64 = 20;

/// Performs the action, and returns AWS's JSON.
pub async fn values(request: &mut Signed<'_>, fields: &Map<String, Value>) -> Result<Vec<u8>, AwsError> {
    let given = |name: &str| fields.get(name).filter(|value| !value.is_null());
    let invalid = |message| Err(AwsError::with_code("InvalidParameterException", message));
    let (ids, next_token) = match (given("SecretIdList"), given("Filters")) {
        (Some(_), None) if given("MaxResults").or(given("NextToken")).is_some() => {
            return invalid(
                "'Filters' not specified. 'Filters' must also be specified when 'MaxResults' or 'NextToken' is provided.",
            );
        }
        (Some(ids), None) => (parse_id_list(ids)?, Value::Null),
        (None, Some(filters)) => {
            list_matching(request, filters, given("MaxResults"), given("NextToken")).await?
        }
        (Some(_), Some(_)) => {
            return invalid("Either 'SecretIdList' or 'Filters' must be provided, but not both.");
        }
        (None, None) => return invalid("Either 'SecretIdList' or 'Filters' must be provided."),
    };

    request.is_batch = true;
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for id in ids {
        let secret = Map::from_iter([("SecretId".to_owned(), id.clone())]);
        match request.perform("GetSecretValue", &secret).await {
            Ok(value) => values.push(value),
            Err(error) if matches!(error.reason, Reason::Denied | Reason::Invalid) => {
                let (_, code) = error.status_and_code(Api::SecretsManager);
                errors.push(json!({ "SecretId": id, "ErrorCode": code, "Message": error.message }));
            }
            // Any other error is about the caller or the cluster. It fails the whole batch, because SDKs
            // retry only whole requests.
            Err(error) => return Err(error),
        }
    }

    // The values are JSON already, so the response is joined from pieces of text.
    let next = if next_token.is_null() { String::new() } else { format!(",\"NextToken\":{next_token}") };
    let end = format!("],\"Errors\":{}{next}}}", Value::from(errors));
    Ok([b"{\"SecretValues\":[", values.join(&b',').as_slice(), end.as_bytes()].concat())
}

fn parse_id_list(ids: &Value) -> Result<Vec<Value>, AwsError> {
    match ids.as_array() {
        Some(ids) if (1..=SECRETS_MAX).contains(&(ids.len() as u64)) && ids.iter().all(Value::is_string) => {
            Ok(ids.clone())
        }
        _ => Err(AwsError::with_code(
            "ValidationException",
            format!("'SecretIdList' must have 1 to {SECRETS_MAX} strings."),
        )),
    }
}

/// Returns the ARNs on one page of `ListSecrets`, and its `NextToken`.
async fn list_matching(
    request: &mut Signed<'_>,
    filters: &Value,
    max_results: Option<&Value>,
    next_token: Option<&Value>,
) -> Result<(Vec<Value>, Value), AwsError> {
    let size =
        max_results.map_or(Some(SECRETS_MAX), Value::as_u64).filter(|size| (1..=SECRETS_MAX).contains(size));
    let size = size.ok_or_else(|| {
        AwsError::with_code("ValidationException", format!("'MaxResults' must be from 1 to {SECRETS_MAX}."))
    })?;

    let mut fields =
        Map::from_iter([("Filters".to_owned(), filters.clone()), ("MaxResults".to_owned(), size.into())]);
    if let Some(token) = next_token {
        fields.insert("NextToken".to_owned(), token.clone());
    }

    let page = request.perform("ListSecrets", &fields).await?;
    let mut page: Value = serde_json::from_slice(&page).map_err(Failure::internal)?;
    let secrets = page["SecretList"].as_array().into_iter().flatten();
    let ids = secrets.map(|secret| secret.get("ARN").unwrap_or(&secret["Name"]).clone()).collect();
    Ok((ids, page["NextToken"].take()))
}
