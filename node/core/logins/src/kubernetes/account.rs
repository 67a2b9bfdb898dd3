//! Reads a service account from the claims of its token: a bound token of a pod, or a legacy token
//! from a Kubernetes secret.

use serde_json::{Map, Value};

use conclave_keys::jose::audiences;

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
    /// `None`: a claim has an unexpected type.
    pub fn of(claims: &Map<String, Value>) -> Option<Self> {
        let old = |name: &str| text(claims, &format!("kubernetes.io/serviceaccount/{name}"));
        let audiences = audiences(claims)?.into_iter().map(str::to_owned).collect();
        let mut account = Self {
            name: old("service-account.name")?,
            namespace: old("namespace")?,
            uid: old("service-account.uid")?,
            secret_name: old("secret.name")?,
            audiences,
        };
        match claims.get("kubernetes.io") {
            None | Some(Value::Null) => {}
            Some(Value::Object(given)) => {
                account.namespace = text(given, "namespace")?;
                match given.get("serviceaccount") {
                    None | Some(Value::Null) => {}
                    Some(Value::Object(own)) => {
                        (account.name, account.uid) = (text(own, "name")?, text(own, "uid")?);
                    }
                    Some(_) => return None,
                }
            }
            Some(_) => return None,
        }
        Some(account)
    }

    /// The user name of the account in its cluster. `None`: a name with a colon could be taken for
    /// a namespace and a name.
    pub fn user(&self) -> Option<String> {
        let is_plain = !self.namespace.contains(':') && !self.name.contains(':');
        is_plain.then(|| format!("system:serviceaccount:{}:{}", self.namespace, self.name))
    }
}

/// The value of a string claim; empty if there is none. `None`: it is not a string.
fn text(object: &Map<String, Value>, name: &str) -> Option<String> {
    match object.get(name) {
        None | Some(Value::Null) => Some(String::new()),
        Some(Value::String(text)) => Some(text.clone()),
        Some(_) => None,
    }
}
