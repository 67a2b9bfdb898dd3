//! Secrets of a KV v2 mount as values of the caller's own types.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::client::Client;
use crate::error::Error;
use crate::request::Request;

/// The secrets of a mount: [`Client::kv`].
pub struct Kv {
    client: Client,
    mount: String,
}

/// A secret's data and its version. It has no `Debug`, so that the data cannot end up in a log.
pub struct Versioned<T> {
    pub data: T,
    pub version: u64,
    /// The log index at which the secret was read, to pass to [`Watch::since`](crate::Watch::since).
    pub index: u64,
}

impl Client {
    /// The secrets of a KV v2 mount, such as `secret`.
    pub fn kv(&self, mount: impl Into<String>) -> Kv {
        Kv { client: self.clone(), mount: mount.into().trim_matches('/').to_owned() }
    }
}

impl Kv {
    /// Reads the newest version of a secret, and decrypts it if a client has encrypted it. Returns `None` if
    /// the secret does not exist or was deleted.
    ///
    /// # Errors
    /// As [`Client::send`]. [`Error::Answer`]: the secret has other fields than `T`.
    pub async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<Versioned<T>>, Error> {
        let request = Request::get(self.path("data", name));
        let answer = match self.client.requiring_proof(true).send(request).await {
            Err(error) if error.is_missing() => return Ok(None),
            answer => answer?,
        };

        let fields = answer.data()["data"].as_object().cloned().unwrap_or_default();
        let fields = self.client.decrypt_data(name, &fields).await?;
        // Serde's message is dropped because it may quote a secret value.
        let data = T::deserialize(Value::Object(fields)).map_err(|_| Error::Answer {
            address: answer.node().unwrap_or("the cluster").to_owned(),
            reason: "the secret does not have the fields that were expected".to_owned(),
        })?;
        Ok(Some(Versioned {
            data,
            version: version(&answer.data()["metadata"]),
            index: answer.index().unwrap_or_default(),
        }))
    }

    /// Writes the next version, and returns its number.
    ///
    /// # Errors
    /// As [`Client::send`]. [`Error::Configuration`]: the data does not serialise to an object.
    pub async fn put(&self, name: &str, data: &impl Serialize) -> Result<u64, Error> {
        self.write(name, data, json!({})).await
    }

    /// Like [`Kv::put`], but writes only if `version` is still the current version. With 0, writes only if
    /// the secret does not exist yet.
    ///
    /// # Errors
    /// As [`Kv::put`], and a refusal with [`ErrorCode::CasMismatch`](crate::ErrorCode::CasMismatch) if the current version is another.
    pub async fn put_if(&self, name: &str, data: &impl Serialize, version: u64) -> Result<u64, Error> {
        self.write(name, data, json!({ "cas": version })).await
    }

    async fn write(&self, name: &str, data: &impl Serialize, options: Value) -> Result<u64, Error> {
        let body = json!({ "data": fields(data)?, "options": options });
        let answer = self.client.send(Request::post(self.path("data", name), body)).await?;
        Ok(version(answer.data()))
    }

    /// Changes some fields and keeps the others; `null` removes one.
    pub async fn patch(&self, name: &str, data: &impl Serialize) -> Result<u64, Error> {
        let body = json!({ "data": fields(data)? });
        let answer = self.client.send(Request::patch(self.path("data", name), body)).await?;
        Ok(version(answer.data()))
    }

    /// Deletes the newest version, which can be undeleted.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.client.send(Request::delete(self.path("data", name))).await.map(drop)
    }

    /// Lists the names in a folder. The names of subfolders end in a slash. A folder that does not exist
    /// gives an empty list.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, Error> {
        match self.client.requiring_proof(true).send(Request::list(self.path("metadata", folder))).await {
            Err(error) if error.is_missing() => Ok(Vec::new()),
            answer => Ok(answer?.keys().into_iter().map(str::to_owned).collect()),
        }
    }

    /// Returns the API path of a secret below `route`, which is `data` or `metadata`.
    fn path(&self, route: &str, name: &str) -> String {
        let path = format!("{}/{route}/{}", self.mount, name.trim_matches('/'));
        path.trim_end_matches('/').to_owned()
    }
}

fn fields(data: &impl Serialize) -> Result<Map<String, Value>, Error> {
    match serde_json::to_value(data) {
        Ok(Value::Object(fields)) => Ok(fields),
        _ => Err(Error::Configuration("a secret must be an object with fields".to_owned())),
    }
}

fn version(metadata: &Value) -> u64 {
    metadata["version"].as_u64().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::testing::{Reply, Server};

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Shop {
        password: String,
        port: u16,
    }

    async fn asked(reply: Reply) -> (Server, Kv) {
        let server = Server::start([reply]).await;
        let kv = Client::builder().address(server.address()).build().unwrap().kv("secret/");
        (server, kv)
    }

    #[tokio::test]
    async fn a_secret_is_read_and_written_as_a_type() {
        let told = r#"{"data":{"data":{"password":"p","port":5},"metadata":{"version":3}}}"#;
        let (server, kv) = asked(Reply::json(200, told)).await;
        let read = kv.get::<Shop>("team/shop").await.unwrap().unwrap();
        assert_eq!((read.data, read.version), (Shop { password: "p".to_owned(), port: 5 }, 3));
        assert!(server.seen()[0].line.starts_with("GET /v1/secret/data/team/shop "));
        let (server, kv) = asked(Reply::json(200, r#"{"data":{"version":4}}"#)).await;
        let shop = Shop { password: "q".to_owned(), port: 6 };
        assert_eq!(kv.put_if("shop", &shop, 3).await.unwrap(), 4);
        assert_eq!(server.seen()[0].body, r#"{"data":{"password":"q","port":6},"options":{"cas":3}}"#);
        assert!(kv.put("shop", &"text").await.is_err());
    }

    #[tokio::test]
    async fn a_secret_that_is_not_there_is_none_and_one_of_another_type_is_not_repeated() {
        let (_server, kv) = asked(Reply::json(404, r#"{"errors":[]}"#)).await;
        assert!(kv.get::<Shop>("shop").await.unwrap().is_none());
        let told = r#"{"data":{"data":{"password":"p","port":"canary"},"metadata":{"version":3}}}"#;
        let (_server, kv) = asked(Reply::json(200, told)).await;
        let error = kv.get::<Shop>("shop").await.err().unwrap().to_string();
        assert!(error.contains("fields") && !error.contains("canary"), "{error}");
    }
}
