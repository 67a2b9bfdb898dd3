//! The settings of a mount. Their fields have the names and types that the API has.

use conclave_api::pki::{PkiCluster, PkiUrls, UrlLists};
use conclave_kernel::Error;
use conclave_proto::duration;
use conclave_schema::{Request, Response};
use serde::{Deserialize, Serialize};

use crate::x509::extension::{self, Extension};

const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 1_024;
const HOUR_S: u64 = 3_600;
/// The longest duration of a setting. It keeps all times within the years that certificates can have.
const DURATION_S_MAX: u64 = 100 * 366 * 24 * HOUR_S;
const ISSUER_ID: &str = "{{issuer_id}}";

/// Validates URLs. Templates are filled with example values, because they may name settings that are made
/// later.
pub fn check_urls(urls: &PkiUrls) -> Result<(), Error> {
    let example = "http://example.com".to_owned();
    filled_urls(urls, &PkiCluster { path: example.clone(), aia_path: example }, "id").map(drop)
}

/// Returns the URLs with their templates filled in, or an error if a result is not a valid URL.
pub fn filled_urls(urls: &PkiUrls, cluster: &PkiCluster, issuer_id: &str) -> Result<UrlLists, Error> {
    let PkiUrls { lists, enable_templating } = urls;
    let fill = |field: &str, urls: &[String]| -> Result<Vec<String>, Error> {
        let mut urls = urls.to_vec();
        let values = [
            (ISSUER_ID, issuer_id),
            ("{{cluster_path}}", &cluster.path),
            ("{{cluster_aia_path}}", &cluster.aia_path),
        ];
        if *enable_templating {
            for (name, value) in values.into_iter().filter(|(_, value)| !value.is_empty()) {
                for url in &mut urls {
                    *url = url.replace(name, value.trim_end_matches('/'));
                }
            }
        }

        // The names in Active Directory's URLs contain spaces, which RFC 4516 requires to be encoded.
        for url in urls.iter_mut().filter(|url| url.starts_with("ldap://")) {
            *url = url.replace(' ', "%20");
        }

        if urls.len() <= URLS_MAX && urls.iter().all(|url| is_url(url)) {
            return Ok(urls);
        }
        Err(Error::invalid(format!(
            "invalid URL found in Authority Information Access (AIA) parameter {field}: it takes up to {URLS_MAX} \
             absolute URLs, and templates need enable_templating and the paths in config/cluster"
        )))
    };

    Ok(UrlLists {
        issuing_certificates: fill("issuing_certificates", &lists.issuing_certificates)?,
        crl_distribution_points: fill("crl_distribution_points", &lists.crl_distribution_points)?,
        delta_crl_distribution_points: fill(
            "delta_crl_distribution_points",
            &lists.delta_crl_distribution_points,
        )?,
        ocsp_servers: fill("ocsp_servers", &lists.ocsp_servers)?,
    })
}

/// Returns the extensions that tell verifiers where to find an issuer's certificate, CRLs and OCSP responder.
pub fn url_extensions(lists: &UrlLists) -> impl Iterator<Item = Extension> + use<> {
    [
        extension::authority_access(&lists.ocsp_servers, &lists.issuing_certificates),
        extension::distribution_points(extension::CRL_POINTS, &lists.crl_distribution_points),
        extension::distribution_points(extension::FRESHEST_CRL, &lists.delta_crl_distribution_points),
    ]
    .into_iter()
    .flatten()
}

pub fn has_url_with(lists: &UrlLists, part: &str) -> bool {
    let UrlLists {
        issuing_certificates,
        crl_distribution_points,
        delta_crl_distribution_points,
        ocsp_servers,
    } = lists;
    let all = [issuing_certificates, crl_distribution_points, delta_crl_distribution_points, ocsp_servers];
    all.into_iter().flatten().any(|url| url.contains(part))
}

fn is_url(text: &str) -> bool {
    text.len() <= URL_BYTES_MAX
        && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"{}".contains(&byte))
        && text.contains("://")
        && url::Url::parse(text).is_ok()
}

pub fn check_cluster(cluster: &PkiCluster) -> Result<(), Error> {
    if [&cluster.path, &cluster.aia_path].iter().all(|url| url.is_empty() || is_url(url)) {
        return Ok(());
    }
    Err(Error::invalid(
        "path and aia_path must be URLs of the mount, such as https://conclave.example.com/v1/pki",
    ))
}

/// The settings of `config/crl`. Durations are kept as they were written, because Terraform compares the
/// texts.
#[derive(Clone, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings)]
pub struct CrlSettings {
    /// Lifetime of a CRL. Default: 72h.
    #[api(kind = Duration)]
    pub expiry: String,
    /// Whether to leave all revocations out of CRLs.
    pub disable: bool,
    /// Whether to turn the OCSP responder off.
    pub ocsp_disable: bool,
    /// Lifetime of an OCSP response. With 0, responses state no end. Default: 12h.
    #[api(kind = Duration)]
    pub ocsp_expiry: String,
    /// Whether a revocation returns without waiting for a new CRL. CRLs are renewed automatically in any case.
    pub auto_rebuild: bool,
    /// How long before its expiry a CRL is renewed. Default: 12h.
    #[api(kind = Duration)]
    pub auto_rebuild_grace_period: String,
    /// Whether to publish delta CRLs. Needs `auto_rebuild`.
    pub enable_delta: bool,
    /// Must be shorter than `expiry`, and has no other effect. Default: 15m.
    #[api(kind = Duration)]
    pub delta_rebuild_interval: String,
    /// Whether expired certificates can be revoked too.
    pub allow_expired_cert_revocation: bool,
}

impl Default for CrlSettings {
    fn default() -> Self {
        Self {
            expiry: "72h".to_owned(),
            disable: false,
            ocsp_disable: false,
            ocsp_expiry: "12h".to_owned(),
            auto_rebuild: false,
            auto_rebuild_grace_period: "12h".to_owned(),
            enable_delta: false,
            delta_rebuild_interval: "15m".to_owned(),
            allow_expired_cert_revocation: false,
        }
    }
}

/// Parses a duration. Returns `None` if it is malformed, negative, or longer than [`DURATION_S_MAX`].
fn parse_duration_s(text: &str) -> Option<u64> {
    u64::try_from(duration::parse_s(text).ok()?).ok().filter(|seconds| *seconds <= DURATION_S_MAX)
}

impl CrlSettings {
    pub fn expiry_s(&self) -> u64 {
        parse_duration_s(&self.expiry).unwrap_or_default()
    }

    /// Returns the lifetime of an OCSP response. With 0, responses have no `nextUpdate`.
    pub fn ocsp_expiry_s(&self) -> u64 {
        parse_duration_s(&self.ocsp_expiry).unwrap_or_default()
    }

    /// Returns the age at which a CRL is renewed. At least a tenth of its lifetime is left for the renewal.
    pub fn renewal_s(&self) -> u64 {
        let expiry_s = self.expiry_s();
        let grace_s = parse_duration_s(&self.auto_rebuild_grace_period).unwrap_or_default();
        let grace_s = if self.auto_rebuild { grace_s } else { grace_s.min(expiry_s / 2) };
        expiry_s.saturating_sub(grace_s.max(expiry_s.div_ceil(10))).max(1)
    }

    pub fn check(&self) -> Result<(), Error> {
        let durations =
            [&self.expiry, &self.ocsp_expiry, &self.auto_rebuild_grace_period, &self.delta_rebuild_interval];
        let [Some(expiry_s), Some(_), Some(grace_s), Some(delta_s)] =
            durations.map(|text| parse_duration_s(text))
        else {
            return Err(Error::invalid(
                "expiry, ocsp_expiry, auto_rebuild_grace_period and delta_rebuild_interval must be durations, such as 72h",
            ));
        };

        if expiry_s < 2 {
            return Err(Error::invalid("expiry must be at least 2s"));
        }
        if self.auto_rebuild && grace_s >= expiry_s {
            return Err(Error::invalid(
                "CRL auto-rebuilding grace period must be strictly shorter than CRL expiry value when auto-rebuilding of CRLs is enabled",
            ));
        }
        if self.enable_delta && !self.auto_rebuild {
            return Err(Error::invalid(
                "Delta CRLs cannot be enabled when auto rebuilding is disabled as the complete CRL is always regenerated!",
            ));
        }
        if self.enable_delta && delta_s >= expiry_s {
            return Err(Error::invalid(
                "CRL delta rebuild window must be strictly shorter than CRL expiry value when delta CRLs are enabled",
            ));
        }
        Ok(())
    }
}

/// The settings of `config/auto-tidy`. Records expire by themselves, so only `enabled`, the buffers,
/// `tidy_expired_issuers` and `tidy_acme` have an effect. The other fields are kept for clients that read back
/// what they wrote.
#[derive(Clone, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings)]
pub struct TidySettings {
    /// Whether `tidy_expired_issuers` takes effect automatically, without a request to `tidy`. Default: true.
    pub enabled: bool,
    #[api(duration, hidden)]
    pub interval_duration: u64,
    #[api(hidden)]
    pub maintain_stored_certificate_counts: bool,
    #[api(hidden)]
    pub publish_stored_certificate_count_metrics: bool,
    #[serde(flatten)]
    #[api(flatten)]
    pub run: TidyRun,
}

/// The settings of one run of `tidy`, without the schedule. `tidy-status` repeats them.
#[derive(Clone, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings)]
pub struct TidyRun {
    /// How long certificates are kept after they expire. Default: 72h.
    #[api(duration)]
    pub safety_buffer: u64,
    /// How long revocations are kept after the certificate expires. Default: 72h.
    #[api(duration)]
    pub revoked_safety_buffer: u64,
    /// Whether to delete ACME accounts without a binding once their certificates have expired.
    pub tidy_acme: bool,
    /// How long an unused ACME account is kept before it is deleted. Default: 30 days.
    #[api(duration)]
    pub acme_account_safety_buffer: u64,
    #[serde(flatten)]
    #[api(flatten)]
    pub issuers: TidyIssuers,
    #[api(duration, hidden)]
    pub page_size: u64,
    #[api(hidden)]
    pub pause_duration: String,
    #[api(hidden)]
    pub tidy_cert_store: bool,
    #[api(hidden)]
    pub tidy_revoked_certs: bool,
    #[api(hidden)]
    pub tidy_invalid_certs: bool,
    #[api(hidden)]
    pub tidy_revoked_cert_issuer_associations: bool,
    #[api(hidden)]
    pub tidy_move_legacy_ca_bundle: bool,
}

/// The only fields that have an effect in a request to `tidy`.
#[derive(Clone, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings, ignored = IGNORED_BY_TIDY)]
pub struct TidyIssuers {
    /// Whether to delete issuers that have expired.
    pub tidy_expired_issuers: bool,
    /// How long issuers are kept after they expire. Default: 365 days.
    #[api(duration)]
    pub issuer_safety_buffer: u64,
}

const IGNORED_BY_TIDY: &str = "safety_buffer revoked_safety_buffer acme_account_safety_buffer tidy_acme page_size \
                               pause_duration tidy_cert_store tidy_revoked_certs tidy_revocation_list tidy_invalid_certs \
                               tidy_revoked_cert_issuer_associations tidy_move_legacy_ca_bundle";

impl Default for TidySettings {
    fn default() -> Self {
        Self {
            enabled: true,
            interval_duration: 12 * HOUR_S,
            maintain_stored_certificate_counts: false,
            publish_stored_certificate_count_metrics: false,
            run: TidyRun::default(),
        }
    }
}

impl Default for TidyRun {
    fn default() -> Self {
        Self {
            safety_buffer: 72 * HOUR_S,
            revoked_safety_buffer: 72 * HOUR_S,
            tidy_acme: false,
            acme_account_safety_buffer: 30 * 24 * HOUR_S,
            issuers: TidyIssuers::default(),
            page_size: 1_000,
            pause_duration: "0s".to_owned(),
            tidy_cert_store: true,
            tidy_revoked_certs: true,
            tidy_invalid_certs: false,
            tidy_revoked_cert_issuer_associations: false,
            tidy_move_legacy_ca_bundle: false,
        }
    }
}

impl Default for TidyIssuers {
    fn default() -> Self {
        Self { tidy_expired_issuers: false, issuer_safety_buffer: 365 * 24 * HOUR_S }
    }
}

impl TidyRun {
    pub fn check(&self) -> Result<(), Error> {
        let buffers = [
            self.safety_buffer,
            self.revoked_safety_buffer,
            self.issuers.issuer_safety_buffer,
            self.acme_account_safety_buffer,
        ];
        if !buffers.iter().all(|buffer| (1..=DURATION_S_MAX).contains(buffer)) {
            return Err(Error::invalid(
                "each safety buffer must be greater than zero, and at most 100 years",
            ));
        }
        if parse_duration_s(&self.pause_duration).is_none() {
            return Err(Error::invalid("pause_duration must be a duration, such as 0s"));
        }
        Ok(())
    }
}
