//! The MFA step of a login: the server issues the token only after the codes that it requires.

use conclave_client::{Answer, Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use super::read_hidden;

/// The response with the token: `answer` itself, or that to the codes that it requires.
pub async fn complete(client: &Client, answer: Answer, passcode: Option<String>) -> Result<Answer, Failure> {
    let Some((id, methods)) = requirement(&answer) else { return Ok(answer) };
    let mut payload = Map::new();
    for (method, name) in methods {
        let code = match &passcode {
            Some(code) => code.trim().to_owned(),
            None => read_hidden(&format!("Passcode of {name} (will be hidden): "), "give passcode=CODE")?,
        };
        payload.insert(method, json!([code]));
    }
    let body = json!({ "mfa_request_id": id, "mfa_payload": payload });
    Ok(client.send(Request::put("sys/mfa/validate", body)).await?)
}

/// The id of the pending login, and the first accepted method of each MFA constraint, with its name.
fn requirement(answer: &Answer) -> Option<(String, Vec<(String, String)>)> {
    let requirement = answer.auth()?.get("mfa_requirement")?;
    let id = requirement.get("mfa_request_id")?.as_str()?.to_owned();
    let first = |constraint: &Value| {
        let method = constraint.get("any")?.get(0)?;
        let id = method.get("id")?.as_str()?.to_owned();
        let name = method.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
        Some((id.clone(), name.map_or(id, str::to_owned)))
    };
    let mut methods: Vec<_> =
        requirement.get("mfa_constraints")?.as_object()?.values().map(first).collect::<Option<_>>()?;
    // Two constraints with the same method need its code once.
    methods.sort_unstable();
    methods.dedup();
    Some((id, methods))
}
