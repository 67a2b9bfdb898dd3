//! The MFA step of a login: the server issues the token only after it has received the required passcodes.

use conclave_api::identity::MfaValidateRequest;
use conclave_api::token::{Envelope, MfaRequirement};
use conclave_client::{Answer, Client, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::lenient;
use serde_json::Map;

use super::read_hidden;

/// Returns the response that has the token: `answer` itself, or the response to the MFA codes that `answer`
/// requires.
pub async fn complete(client: &Client, answer: Answer, passcode: Option<String>) -> Result<Answer, Failure> {
    let Envelope { auth, .. } = lenient(answer.body());
    let Some(requirement) = auth.and_then(|auth| auth.mfa_requirement) else {
        return Ok(answer);
    };
    let Some(methods) = first_methods(&requirement) else { return Ok(answer) };

    let mut payload = Map::new();
    for (method, name) in methods {
        let code = match &passcode {
            Some(code) => code.trim().to_owned(),
            None => read_hidden(&format!("Passcode of {name} (will be hidden): "), "give passcode=CODE")?,
        };
        payload.insert(method.to_owned(), vec![code].into());
    }

    let body =
        MfaValidateRequest { mfa_request_id: requirement.mfa_request_id, mfa_payload: Some(&payload.into()) }
            .to_body();
    Ok(client.send(Request::put("sys/mfa/validate", body)).await?)
}

/// Returns the ID and the name of the first accepted method of each MFA constraint, or `None` if a constraint
/// accepts no method.
fn first_methods(requirement: &MfaRequirement) -> Option<Vec<(&str, &str)>> {
    let mut methods = Vec::new();
    for constraint in requirement.mfa_constraints.values() {
        let method = constraint.any.first()?;
        let name = if method.name.is_empty() { &method.id } else { &method.name };
        methods.push((method.id.as_str(), name.as_str()));
    }
    // Two constraints with the same method need its code once.
    methods.sort_unstable();
    methods.dedup();
    Some(methods)
}
