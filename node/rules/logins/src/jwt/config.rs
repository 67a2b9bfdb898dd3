//! The settings of a mount: the trusted issuer, and the client that the mount is registered as at
//! the provider.

use conclave_access::method;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::{Halt, holds_authorities, is_url};
use conclave_kernel::ignored_ca::IgnoredCa;
use conclave_kernel::object::ObjectType;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Barrier, Context, Error, Mount, Plan, PlanOutcome, Reply, Request, Stored, stored};
use conclave_keys::jose::document::{FetchError, Library, WELL_KNOWN};
use conclave_keys::jose::{Algorithm, Key};
use conclave_schema::{Choice, Invalid, OneOf, Payload, Request, Response, lenient};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::client::Client;
use super::provider::{self, Provider};
use super::provider_config::ProviderConfig;
use crate::named;
use crate::objects::{self, keep};

/// Version of the record's format. Every field that was added later has a default.
const VERSION: u32 = 1;
/// Maximum number of configured keys.
const KEYS_MAX: usize = 32;
/// Longest text in PEM, in bytes.
pub const PEM_BYTES_MAX: usize = 64 * 1024;
/// Maximum length of any other text, in bytes.
const TEXT_BYTES_MAX: usize = 4_096;

/// How the provider sends the authorization code back.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum ResponseMode {
    /// In the URL.
    Query,
    /// In a form.
    FormPost,
}

#[derive(Default, Request)]
#[api(ignored = "unsupported_critical_cert_extensions")]
pub struct ConfigRequest {
    /// URL of the provider. Give this, `jwks_url` or `jwt_validation_pubkeys`.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    oidc_discovery_url: String,
    /// The CAs to trust for TLS to the provider, in PEM. Default: the system's.
    #[api(bytes_max = PEM_BYTES_MAX)]
    oidc_discovery_ca_pem: String,
    /// This mount's client ID at the provider, for logins in a browser.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    oidc_client_id: String,
    /// The secret of the client that `oidc_client_id` names.
    #[api(secret, bytes_max = TEXT_BYTES_MAX)]
    oidc_client_secret: String,
    /// Whether the OIDC client has no secret, as in the device flow of Entra ID.
    oidc_public_client: bool,
    /// How the provider returns the code. Default: `query`.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    oidc_response_mode: OneOf<ResponseMode>,
    /// The response types to ask the provider for. Only `code` is supported.
    #[api(drop_blanks)]
    oidc_response_types: Vec<String>,
    /// URL of the issuer's JSON Web Key Set.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    jwks_url: String,
    /// The CAs to trust for TLS to `jwks_url`, in PEM. Default: the system's.
    #[api(bytes_max = PEM_BYTES_MAX)]
    jwks_ca_pem: String,
    /// Several key sets in place of one, each as an object with `jwks_url` and `jwks_ca_pem`.
    #[api(kind = Objects, with = jwks_pairs)]
    jwks_pairs: Vec<JwksPair>,
    /// The issuer's public keys, each in PEM.
    #[api(with = lenient::pems)]
    jwt_validation_pubkeys: Vec<String>,
    /// Algorithms that tokens may be signed with, such as `RS256`.
    jwt_supported_algs: Vec<String>,
    /// The claim `iss` that tokens must have.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    bound_issuer: String,
    /// The role of logins that name none.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    default_role: String,
    /// Store the settings even if the issuer cannot be read now.
    skip_jwks_validation: bool,
    /// How groups are fetched from Google Workspace or Entra ID. `provider` is `gsuite` or `azure`, or
    /// `secureauth` or `ibmisam`, which split the claim at commas or spaces. Further keys: `fetch_groups`,
    /// `api_url`, and for Google `gsuite_service_account`, `gsuite_admin_impersonate`, `domain`,
    /// `groups_recurse_max_depth`, `fetch_user_info` and `user_custom_schemas`.
    #[api(kind = Object, with = ProviderConfig::read)]
    provider_config: ProviderConfig,
    #[api(hidden)]
    namespace_in_state: Option<bool>,
    #[api(hidden)]
    override_allowed_server_names: Vec<String>,
}

#[derive(Default, Response)]
pub struct ConfigResponse {
    bound_issuer: String,
    default_role: String,
    jwks_ca_pem: String,
    jwks_url: String,
    #[api(omit_empty)]
    jwks_pairs: Vec<JwksPair>,
    jwt_supported_algs: Vec<String>,
    jwt_validation_pubkeys: Vec<String>,
    namespace_in_state: bool,
    oidc_client_id: String,
    #[api(omit_empty)]
    oidc_public_client: bool,
    oidc_discovery_ca_pem: String,
    oidc_discovery_url: String,
    oidc_response_mode: OneOf<ResponseMode>,
    oidc_response_types: Vec<String>,
    override_allowed_server_names: Vec<String>,
    provider_config: Map<String, Value>,
    /// `invalid` if the provider's discovery document cannot be read, else `valid`.
    #[api(omit_empty)]
    status: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Config {
    version: u32,
    pub signer: Signer,
    /// The algorithms that tokens may be signed with; empty: all supported ones.
    pub algorithms: Vec<Algorithm>,
    pub bound_issuer: String,
    pub default_role: String,
    /// The OIDC client, which only logins at the provider need.
    pub client: Option<Client>,
    #[serde(default, skip_serializing_if = "ProviderConfig::is_empty")]
    pub provider: ProviderConfig,
    response_mode: OneOf<ResponseMode>,
    response_types: Vec<String>,
    /// Stored only so that reads return it. This server has no namespaces.
    namespace_in_state: bool,
}

/// The trusted issuer, by the source of its keys.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Signer {
    /// Configured public keys.
    Given { pems: Vec<String> },
    /// The JSON Web Key Set at a URL.
    Published { url: String, ca_pem: String },
    /// The key sets at several URLs.
    Pairs { pairs: Vec<JwksPair> },
    /// The key set in a provider's discovery document.
    Discovered { url: String, ca_pem: String },
}

#[derive(Clone, Serialize, Deserialize, Response)]
#[serde(deny_unknown_fields)]
pub struct JwksPair {
    pub jwks_url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[api(omit_empty)]
    pub jwks_ca_pem: Option<String>,
}

impl JwksPair {
    pub fn authorities(&self) -> &str {
        self.jwks_ca_pem.as_deref().unwrap_or_default()
    }
}

pub fn key(barrier: &Barrier, mount_uuid: &str) -> Vec<u8> {
    barrier.key(Kind::JwtConfig, [mount_uuid])
}

pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<Option<Stored<Config>>, Error> {
    let key = key(ctx.barrier, mount.uuid());
    match stored::load::<Config>(ctx.view, ctx.barrier, &key, ctx.now_ms)? {
        Some(config) if config.value.version != VERSION => Err(stored::unknown()),
        config => Ok(config),
    }
}

/// A restore keeps the present public keys. It keeps the present client secret if the client and the provider are
/// the same, and the present key in `provider_config` if the provider and its API URL are the same.
pub const MERGE: Merge = Merge::With(|ctx, txn, difference| {
    objects::merge_settings(ctx, txn, difference, |config: &mut Config, present| {
        let is_kept = match (&mut config.signer, present.signer, config.client.as_mut().zip(present.client)) {
            (Signer::Given { pems }, Signer::Given { pems: present }, _) => keep(pems, present),
            (Signer::Discovered { url, .. }, Signer::Discovered { url: present, .. }, Some((old, new))) => {
                *url == present && old.id == new.id && keep(&mut old.secret, new.secret)
            }
            _ => false,
        };
        config.provider.keep_key(&present.provider) || is_kept
    })
});

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config"],
    read: |_, source| {
        let mut config: Config = source.parse()?;
        let object = objects::settings("config", &config, config.show());
        if let Some(client) = &mut config.client {
            client.secret.clear();
        }
        config.provider = config.provider.without_key();
        Ok(vec![object.with_password(&config)])
    },
    put_back: |ctx, earlier| {
        let mut config: Config = earlier.parse()?;
        if let Some(present) = earlier.present::<Config>(ctx)? {
            // The present secret must not be sent to another provider.
            let provider = |config: &Config| config.show().oidc_discovery_url;
            let has_same_provider = present.client.is_some() && provider(&config) == provider(&present);
            if config.client.is_some() && !has_same_provider {
                return Err(Error::invalid(
                    "that version has another provider: write it again, with its oidc_client_secret",
                ));
            }

            if config.client.is_some() {
                config.client = present.client;
            }
            config.provider.keep_key(&present.provider);
            if !config.provider.is_usable() {
                return Err(Error::invalid("that version needs its gsuite_service_account: write it again"));
            }
        }
        earlier.put(ctx, &config)
    },
};

/// Reads the settings without their secrets, and reports whether the provider's discovery document can be
/// fetched.
pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<PlanOutcome<ConfigResponse>, Error> {
    PlanOutcome::of(plan_read(ctx, mount, request))
}

fn plan_read(ctx: &Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan<ConfigResponse>, Halt> {
    let config = load(ctx, mount)?.ok_or(Error::NotFound)?.value;
    let discovery = match &config.signer {
        Signer::Discovered { url, ca_pem } => {
            let library =
                Library { responses: request.responses(), authorities: ca_pem, bearer: "", anew: false };
            Provider::discover(&library, url).map(drop)
        }
        _ => Ok(()),
    };

    let (status, warnings) = match discovery {
        Ok(()) => ("valid", Vec::new()),
        Err(FetchError::Halt(halt)) => return Err(halt),
        Err(FetchError::Bad(message)) => {
            let prefix = "failed to construct JWK validator: keyset configuration error";
            ("invalid", vec![format!("{prefix}: {message}")])
        }
    };

    let shown = ConfigResponse { status: status.to_owned(), ..config.show() };
    Ok(Reply { warnings, ..Reply::of(&shown) }.into())
}

/// Replaces the settings. The issuer's documents must be readable now, unless
/// `skip_jwks_validation` is true.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConfigRequest>,
) -> Result<PlanOutcome, Error> {
    PlanOutcome::of(plan_write(ctx, mount, request, payload))
}

fn plan_write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConfigRequest>,
) -> Result<Plan, Halt> {
    let found = load(ctx, mount)?;
    let mut warnings = Vec::new();
    let given = payload.parse()?;
    let skips_validation = given.skip_jwks_validation;
    let config = Config::from_request(given, found.as_ref().map(|found| &found.value), &mut warnings)?;
    let ignored_before = found.as_ref().and_then(|found| found.value.ignored_ca());
    let ca_warning = IgnoredCa::check_request(request.is_import, config.ignored_ca(), ignored_before)?;

    match provider::check(&config, request.responses()) {
        Ok(()) => {}
        Err(FetchError::Halt(halt)) => return Err(halt),
        Err(FetchError::Bad(cause)) => {
            let source =
                if matches!(config.signer, Signer::Discovered { .. }) { "oidc discovery" } else { "jwks" };
            let message = cause.reword(|cause| format!("error checking {source} URL: {cause}"));
            if !skips_validation {
                return Err(Error::Invalid(message).into());
            }
            warnings.push(message.to_string());
        }
    }

    let mut plan = put(ctx, mount, found.map_or(0, |found| found.revision), &config, warnings)?;
    // This warning is added after the reply's status is chosen, because it must not turn 204 into 200.
    plan.reply.warnings.extend(ca_warning);
    Ok(plan)
}

/// Writes the first settings of a new mount, which trust a well-known issuer. The issuer is not contacted
/// before the first login.
pub fn trust_issuer(ctx: &mut Context<'_>, mount: &Mount, url: &str) -> Result<Plan, Error> {
    let given = ConfigRequest {
        oidc_discovery_url: url.to_owned(),
        bound_issuer: url.to_owned(),
        ..ConfigRequest::default()
    };
    put(ctx, mount, 0, &Config::from_request(given, None, &mut Vec::new())?, Vec::new())
}

fn put(
    ctx: &mut Context<'_>,
    mount: &Mount,
    revision: u64,
    config: &Config,
    warnings: Vec<String>,
) -> Result<Plan, Error> {
    let mut txn = mount.guarded_txn(ctx);
    let key = key(ctx.barrier, mount.uuid());
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, mount.uuid(), config, 0)?;
    Ok(Plan { txn, reply: named::write_reply(warnings) })
}

impl Config {
    /// Returns the CAs for TLS to the OpenID Connect provider, in PEM; empty: the system's.
    pub fn authorities(&self) -> &str {
        if let Signer::Discovered { ca_pem, .. } = &self.signer { ca_pem } else { "" }
    }

    /// Describes the first CA setting that has no effect because its URL does not use TLS.
    pub fn ignored_ca(&self) -> Option<IgnoredCa> {
        match &self.signer {
            Signer::Given { .. } => None,
            Signer::Published { url, ca_pem } => IgnoredCa::of_url("jwks_ca_pem", ca_pem, url),
            Signer::Pairs { pairs } => pairs
                .iter()
                .find_map(|pair| IgnoredCa::of_url("jwks_ca_pem", pair.authorities(), &pair.jwks_url)),
            Signer::Discovered { url, ca_pem } => IgnoredCa::of_url("oidc_discovery_ca_pem", ca_pem, url),
        }
    }

    pub fn is_form_post(&self) -> bool {
        self.response_mode == ResponseMode::FormPost
    }

    /// Validates a request, and converts it into settings. Only `namespace_in_state` is kept from `before`.
    fn from_request(
        given: ConfigRequest,
        before: Option<&Self>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let client = Client { id: given.oidc_client_id.clone(), secret: given.oidc_client_secret.clone() };
        let has_client = !client.id.is_empty() || !client.secret.is_empty();
        let client = has_client.then_some(client);
        let signer = Signer::from_request(&given, client.as_ref(), warnings)?;

        if !given.override_allowed_server_names.is_empty() {
            return Err(Error::invalid("override_allowed_server_names is not supported"));
        }
        if given.oidc_response_types.iter().any(|kind| kind != "code") {
            return Err(Error::invalid("invalid response_types: only 'code' is supported"));
        }
        if given.oidc_response_mode.known_or(ResponseMode::Query).is_none() {
            return Err(Error::invalid("invalid response_mode: it must be query or form_post"));
        }
        let default_role = match given.default_role.as_str() {
            "" => String::new(),
            name => {
                method::subject(name).map_err(|_| Error::invalid("default_role is not a valid role name"))?
            }
        };

        Ok(Self {
            version: VERSION,
            signer,
            algorithms: parse_algorithms(&given.jwt_supported_algs)?,
            bound_issuer: given.bound_issuer,
            default_role,
            client,
            provider: given.provider_config,
            response_mode: given.oidc_response_mode,
            response_types: given.oidc_response_types,
            namespace_in_state: given
                .namespace_in_state
                .unwrap_or_else(|| before.is_none_or(|before| before.namespace_in_state)),
        })
    }

    fn show(&self) -> ConfigResponse {
        let shown = ConfigResponse {
            bound_issuer: self.bound_issuer.clone(),
            default_role: self.default_role.clone(),
            jwt_supported_algs: self.algorithms.iter().map(|algorithm| algorithm.name().to_owned()).collect(),
            namespace_in_state: self.namespace_in_state,
            oidc_client_id: self.client.as_ref().map(|client| client.id.clone()).unwrap_or_default(),
            oidc_public_client: self.client.as_ref().is_some_and(|client| client.secret.is_empty()),
            oidc_response_mode: self.response_mode.clone(),
            oidc_response_types: self.response_types.clone(),
            provider_config: self.provider.without_key().into_members(),
            ..ConfigResponse::default()
        };
        match self.signer.clone() {
            Signer::Given { pems } => ConfigResponse { jwt_validation_pubkeys: pems, ..shown },
            Signer::Pairs { pairs } => ConfigResponse { jwks_pairs: pairs, ..shown },
            Signer::Published { url, ca_pem } => {
                ConfigResponse { jwks_url: url, jwks_ca_pem: ca_pem, ..shown }
            }
            Signer::Discovered { url, ca_pem } => {
                ConfigResponse { oidc_discovery_url: url, oidc_discovery_ca_pem: ca_pem, ..shown }
            }
        }
    }
}

impl Signer {
    /// Validates the request's source of keys, of which there must be exactly one, and that `client` suits
    /// it.
    fn from_request(
        given: &ConfigRequest,
        client: Option<&Client>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let has_discovery = !given.oidc_discovery_url.is_empty();
        let has_jwks_url = !given.jwks_url.is_empty();
        let has_pems = !given.jwt_validation_pubkeys.is_empty();
        let has_pairs = !given.jwks_pairs.is_empty();
        let sources = [has_discovery, has_jwks_url, has_pems, has_pairs];
        if sources.into_iter().filter(|is_given| *is_given).count() != 1 {
            return Err(Error::invalid(
                "exactly one of 'jwt_validation_pubkeys', 'jwks_url' or 'oidc_discovery_url' must be set",
            ));
        }

        let is_public = given.oidc_public_client;
        if is_public && client.is_none_or(|client| !client.secret.is_empty()) {
            return Err(Error::invalid(
                "oidc_public_client needs an oidc_client_id, and no oidc_client_secret",
            ));
        }
        if !is_public && client.is_some_and(|client| client.id.is_empty() || client.secret.is_empty()) {
            return Err(Error::invalid(
                "both 'oidc_client_id' and 'oidc_client_secret' must be set for OIDC",
            ));
        }

        if has_discovery {
            Self::from_discovery_url(&given.oidc_discovery_url, &given.oidc_discovery_ca_pem, warnings)
        } else if client.is_some() {
            Err(Error::invalid("'oidc_discovery_url' must be set for OIDC"))
        } else if has_pairs {
            Ok(Self::Pairs { pairs: given.jwks_pairs.clone() })
        } else if has_jwks_url {
            Self::from_jwks_url(&given.jwks_url, &given.jwks_ca_pem)
        } else {
            Self::from_pems(&given.jwt_validation_pubkeys)
        }
    }

    fn from_discovery_url(url: &str, ca_pem: &str, warnings: &mut Vec<String>) -> Result<Self, Error> {
        // An operator may give the discovery document's URL instead of the issuer's.
        let url = match url.split_once(WELL_KNOWN) {
            Some((url, _)) => {
                warnings.push(format!("modifying provided `OIDCDiscoveryURL` to {url:?}"));
                url
            }
            None => url,
        };

        if !holds_authorities(ca_pem) {
            return Err(Error::invalid(
                "error checking oidc discovery URL: oidc_discovery_ca_pem must be certificates in PEM",
            ));
        }
        if !is_url(url) {
            return Err(Error::invalid("error checking oidc discovery URL"));
        }
        Ok(Self::Discovered { url: url.to_owned(), ca_pem: ca_pem.to_owned() })
    }

    fn from_jwks_url(url: &str, ca_pem: &str) -> Result<Self, Error> {
        if !holds_authorities(ca_pem) {
            return Err(Error::invalid("error checking jwks_ca_pem"));
        }
        if !is_url(url) {
            return Err(Error::invalid("error checking jwks URL"));
        }
        Ok(Self::Published { url: url.to_owned(), ca_pem: ca_pem.to_owned() })
    }

    fn from_pems(pems: &[String]) -> Result<Self, Error> {
        if pems.len() > KEYS_MAX || pems.iter().any(|pem| pem.len() > PEM_BYTES_MAX) {
            return Err(Error::invalid(format!(
                "jwt_validation_pubkeys has at most {KEYS_MAX} keys of {PEM_BYTES_MAX} bytes"
            )));
        }
        for pem in pems {
            Key::of_pem(pem)
                .map_err(|message| Error::invalid(format!("error parsing public key: {message}")))?;
        }
        Ok(Self::Given { pems: pems.to_vec() })
    }
}

fn jwks_pairs(body: &Map<String, Value>, name: &str) -> Result<Vec<JwksPair>, Invalid> {
    let Some(given) = body.get(name).filter(|given| !given.is_null() && *given != "") else {
        return Ok(Vec::new());
    };
    let is_usable = |pair: &JwksPair| is_url(&pair.jwks_url) && holds_authorities(pair.authorities());
    match Vec::deserialize(given) {
        Ok(pairs) if pairs.len() <= KEYS_MAX && pairs.iter().all(is_usable) => Ok(pairs),
        _ => Err(Invalid::new(format!(
            "jwks_pairs must list at most {KEYS_MAX} objects with a jwks_url, and optionally a jwks_ca_pem"
        ))),
    }
}

fn parse_algorithms(names: &[String]) -> Result<Vec<Algorithm>, Error> {
    let known: Option<Vec<Algorithm>> = names.iter().map(|name| Algorithm::named(name)).collect();
    known.ok_or_else(|| {
        let all: Vec<&str> = Algorithm::ALL.iter().map(|algorithm| algorithm.name()).collect();
        Error::invalid(format!("invalid jwt_supported_algs: supported algorithms are {}", all.join(", ")))
    })
}
