//! Reads a service account from the claims of its token: a bound token of a pod, or a legacy token
//! from a Kubernetes secret.

use conclave_keys::jose::audiences;
use serde_json::{Map, Value};

#[derive(Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    /// For legacy tokens: the Kubernetes secret that contains the token.
    pub secret_name: String,
    pub audiences: Vec<String>,
}

impl Account {
    /// Reads the account from a token's claims. Returns `None` if a claim has an unexpected type.
    pub fn from_claims(claims: &Map<String, Value>) -> Option<Self> {
        // Legacy tokens have one top-level claim for each field.
        let legacy = |name: &str| text(claims, &format!("kubernetes.io/serviceaccount/{name}"));
        let audiences = audiences(claims)?.into_iter().map(str::to_owned).collect();
        let mut account = Self {
            name: legacy("service-account.name")?,
            namespace: legacy("namespace")?,
            uid: legacy("service-account.uid")?,
            secret_name: legacy("secret.name")?,
            audiences,
        };

        // Bound tokens have one nested claim, whose values take precedence.
        match claims.get("kubernetes.io") {
            None | Some(Value::Null) => {}
            Some(Value::Object(given)) => {
                account.namespace = text(given, "namespace")?;
                match given.get("serviceaccount") {
                    None | Some(Value::Null) => {}
                    Some(Value::Object(service_account)) => {
                        account.name = text(service_account, "name")?;
                        account.uid = text(service_account, "uid")?;
                    }
                    Some(_) => return None,
                }
            }
            Some(_) => return None,
        }
        Some(account)
    }

    /// Returns the account's user name in its cluster. Returns `None` if the namespace or the name has a
    /// colon, which would make the user name ambiguous.
    pub fn user(&self) -> Option<String> {
        let is_plain = !self.namespace.contains(':') && !self.name.contains(':');
        is_plain.then(|| format!("system:serviceaccount:{}:{}", self.namespace, self.name))
    }
}

/// Returns the value of a string claim, or an empty string if the claim is missing. Returns `None` if the
/// claim has another type.
fn text(object: &Map<String, Value>, name: &str) -> Option<String> {
    match object.get(name) {
        None | Some(Value::Null) => Some(String::new()),
        Some(Value::String(text)) => Some(text.clone()),
        Some(_) => None,
    }
}
