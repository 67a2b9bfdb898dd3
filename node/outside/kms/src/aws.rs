//! A symmetric key of AWS KMS.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::Variables;
use conclave_cloud::aws::{self, Chain, Credentials, Options};
use conclave_cloud::http::{Answer, Request, code};
use conclave_proto::aws_signature;
use serde_json::{Value, json};
use tokio::sync::OnceCell;
use url::Url;
use zeroize::Zeroizing;

use crate::envelope::Encrypted;
use crate::error::{KmsError, SettingError, decode_field};
use crate::settings::Settings;

const SERVER: &str = "AWS KMS";

pub struct AwsKms {
    key_id: String,
    /// The region, which is set once it is known.
    region: OnceCell<String>,
    endpoint: Option<Url>,
    variables: Variables,
    chain: Chain,
}

impl AwsKms {
    pub fn new(settings: &mut Settings) -> Result<Self, SettingError> {
        let key_id =
            settings.required("kms_key_id", &["AWSKMS_WRAPPER_KEY_ID", "VAULT_AWSKMS_SEAL_KEY_ID"])?;
        let arn_region =
            key_id.strip_prefix("arn:").and_then(|rest| rest.split(':').nth(2)).map(str::to_owned);
        let region = settings.text("region", &[]).or(arn_region);
        if aws::checked_region(region.clone()).is_err() {
            return Err(SettingError::new("region", "must be an AWS region, such as eu-central-1"));
        }

        let token = settings.secret("session_token", &[])?;
        let keys = match (settings.secret("access_key", &[])?, settings.secret("secret_key", &[])?) {
            (Some(id), Some(secret_key)) => {
                Some(Credentials { key_id: id.expose().clone(), secret_key, session_token: token })
            }
            (None, None) if token.is_none() => None,
            // Half of a key pair is refused. Otherwise the credentials of another identity would be taken from
            // the environment.
            _ => return Err(SettingError::new("access_key", "and secret_key must be set together")),
        };

        let options = Options {
            keys,
            credentials_file: settings.text("shared_creds_filename", &[]).map(Into::into),
            profile: settings.text("shared_creds_profile", &[]),
            role_arn: settings.text("role_arn", &[]),
            role_session_name: settings.text("role_session_name", &[]),
            web_identity_token_file: settings.text("web_identity_token_file", &[]),
            region: region.clone(),
        };

        let variables = settings.variables.clone();
        let endpoint =
            settings.text("endpoint", &["AWS_KMS_ENDPOINT"]).or_else(|| aws::endpoint("KMS", &variables));
        Ok(Self {
            key_id,
            region: OnceCell::new_with(region),
            endpoint: endpoint.map(|text| settings.url("endpoint", &text)).transpose()?,
            variables: variables.clone(),
            chain: Chain::new(options, variables),
        })
    }

    pub fn key_name(&self) -> String {
        self.key_id.clone()
    }

    /// Returns the region. If none is found, the default is returned but not cached, because the instance's
    /// metadata service may answer the next time.
    async fn region(&self) -> Result<String, KmsError> {
        let find = async || match self.chain.region().await {
            Some(region) => Ok(region),
            None => self.chain.region_of_instance().await.ok_or(()),
        };
        Ok(aws::checked_region(self.region.get_or_try_init(find).await.ok().cloned())?)
    }

    async fn call(&self, action: &str, context: Option<&[u8]>, mut body: Value) -> Result<Answer, KmsError> {
        // The key is also named for decryption, because the ciphertext would otherwise choose the key.
        body["KeyId"] = json!(self.key_id);
        if let Some(context) = context {
            body["EncryptionContext"] =
                json!({ "purpose": "conclave-seal", "context": aws_signature::hash(context) });
        }

        let credentials = self.chain.credentials().await?;
        let region = self.region().await?;
        let url = match &self.endpoint {
            Some(endpoint) => endpoint.clone(),
            None => Url::parse(&format!("https://{}/", aws::host("kms", &region, &self.variables)))
                .map_err(|_| KmsError::new("the region has no endpoint"))?,
        };

        let request = Request::post(SERVER, url, "application/x-amz-json-1.1", body.to_string())
            .header("x-amz-target", &format!("TrentService.{action}"))
            .tls(aws::tls(&self.variables))
            .idempotent();
        let answer = credentials.signed("kms", &region, request).send().await?;
        if answer.is_success() {
            return Ok(answer);
        }

        let reason = answer.text("/__type").and_then(|name| name.rsplit('#').next().map(str::to_owned));
        let hint = match reason.as_deref().unwrap_or_default() {
            "NotFoundException" => "check kms_key_id and region",
            "DisabledException" | "KMSInvalidStateException" => "enable the key, or cancel its deletion",
            "IncorrectKeyException" | "InvalidCiphertextException" => {
                "check that kms_key_id is the key that wrapped the root key"
            }
            "InvalidKeyUsageException" => "the key must be symmetric, for encryption",
            "ThrottlingException" => "the account makes too many requests",
            _ if answer.is_transient() => "try again",
            _ => {
                self.chain.forget().await;
                "check the credentials and this node's clock, and allow kms:Encrypt and kms:Decrypt on the key"
            }
        };
        Err(KmsError::refused(SERVER, &action.to_lowercase(), &answer, reason, hint))
    }

    pub async fn encrypt(&self, context: &[u8], plaintext: &[u8]) -> Result<Encrypted, KmsError> {
        let answer =
            self.call("Encrypt", Some(context), json!({ "Plaintext": STANDARD.encode(plaintext) })).await?;
        // AWS keeps all versions of a key and names none, so the key's ID serves as the version.
        let key_version =
            code(answer.text("/KeyId").and_then(|arn| arn.rsplit('/').next().map(str::to_owned)));
        let key_version = key_version.ok_or_else(|| KmsError::malformed(SERVER, "KeyId"))?;
        Ok(Encrypted { key_version, bytes: decode_field(SERVER, &answer, "/CiphertextBlob")?.to_vec() })
    }

    pub async fn decrypt(
        &self,
        context: Option<&[u8]>,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let answer =
            self.call("Decrypt", context, json!({ "CiphertextBlob": STANDARD.encode(encrypted) })).await?;
        decode_field(SERVER, &answer, "/Plaintext")
    }
}
