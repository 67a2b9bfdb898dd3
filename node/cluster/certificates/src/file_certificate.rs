//! The operator's own API certificate. It is reloaded on SIGHUP, and soon after its files change, so that a
//! renewal needs no restart.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ms;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// Minimum time between two checks of the files for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The warnings about a certificate's expiry begin at most this long before it expires.
const WARNING_TIME: Duration = Duration::from_secs(14 * 86_400);
/// How often the log repeats an unchanged warning.
const WARNING_PAUSE: Duration = Duration::from_secs(3_600);

/// The modification times of the certificate's file and the key's file.
type ModifiedTimes = (Option<SystemTime>, Option<SystemTime>);

/// A certificate and key in files.
#[derive(Debug)]
pub struct FileCertificate {
    certificate: PathBuf,
    key: PathBuf,
    loaded: Mutex<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    certified: Arc<CertifiedKey>,
    /// The modification times that the files had when `certified` was read from them.
    modified_at: ModifiedTimes,
    checked_at: Instant,
    /// Why the files could not be used at the last reload. It is remembered so that it is logged only once.
    refused: Option<String>,
}

impl FileCertificate {
    pub fn load(certificate: &Path, key: &Path) -> Result<Arc<Self>, String> {
        let loaded = Loaded {
            // Taken before the files are read, so that a write in between counts as a change.
            modified_at: modified_times(certificate, key),
            certified: read(certificate, key)?,
            checked_at: Instant::now(),
            refused: None,
        };
        Ok(Arc::new(Self { certificate: certificate.into(), key: key.into(), loaded: Mutex::new(loaded) }))
    }

    pub fn server_config(self: Arc<Self>) -> Result<Arc<ServerConfig>, String> {
        let provider = Arc::new(conclave_tls::provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(conclave_tls::client_verifier(None))
            .with_cert_resolver(self);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }

    /// Reloads the certificate from the files. If they cannot be used, for example because the key was not
    /// replaced yet, the old certificate stays in use, an error is logged, and the files are checked again
    /// later.
    pub fn reload(&self) {
        self.reload_into(&mut self.loaded.lock());
    }

    /// Returns a warning if the certificate in use is not valid now, or expires soon.
    pub fn warning(&self) -> Option<String> {
        warning(self.validity_ms()?, wall_clock_ms())
    }

    pub fn is_valid_now(&self) -> bool {
        self.validity_ms().is_some_and(|valid| valid.contains(&wall_clock_ms()))
    }

    /// Whether clients accept the certificate for this host name or address.
    pub fn covers(&self, host: &str) -> bool {
        let certified = self.current();
        certified.cert.first().is_some_and(|leaf| conclave_tls::verify_name(leaf, host).is_ok())
    }

    fn validity_ms(&self) -> Option<Range<u64>> {
        let certified = self.current();
        let (_, parsed) = x509_parser::parse_x509_certificate(certified.cert.first()?).ok()?;
        let ms = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0) * 1_000;
        Some(ms(parsed.validity().not_before)..ms(parsed.validity().not_after))
    }

    /// Writes [`FileCertificate::warning`] to the log: when it changes, and every hour.
    pub async fn warn_of_expiry(self: Arc<Self>) {
        let mut last_logged: Option<(String, Instant)> = None;
        loop {
            let is_new = |warning: &String| {
                last_logged.as_ref().is_none_or(|(text, at)| text != warning || at.elapsed() >= WARNING_PAUSE)
            };
            if let Some(warning) = self.warning().filter(is_new) {
                tracing::warn!("{warning}");
                last_logged = Some((warning, Instant::now()));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Reads the files, and uses their certificate from now on. If they cannot be used, the old one stays.
    fn reload_into(&self, loaded: &mut Loaded) {
        loaded.checked_at = Instant::now();
        let modified_at = modified_times(&self.certificate, &self.key);

        match read(&self.certificate, &self.key) {
            Ok(certified) => {
                let is_new = certified.cert != loaded.certified.cert;
                loaded.certified = certified;
                loaded.modified_at = modified_at;
                loaded.refused = None;
                if is_new {
                    tracing::info!("reloaded the API's certificate");
                }
            }
            Err(reason) => {
                if loaded.refused.as_ref() != Some(&reason) {
                    tracing::warn!(
                        reason,
                        "the API's new certificate cannot be used: the old one stays in use"
                    );
                }
                loaded.refused = Some(reason);
            }
        }
    }

    /// Returns the certificate in use, after reloading it if a check is due and the files have changed.
    fn current(&self) -> Arc<CertifiedKey> {
        let mut loaded = self.loaded.lock();
        if loaded.checked_at.elapsed() >= CHECK_INTERVAL {
            loaded.checked_at = Instant::now();
            if modified_times(&self.certificate, &self.key) != loaded.modified_at {
                self.reload_into(&mut loaded);
            }
        }
        Arc::clone(&loaded.certified)
    }
}

impl ResolvesServerCert for FileCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

/// Returns the warning for a certificate with the validity `valid`, if it needs one. Times are Unix
/// milliseconds.
fn warning(valid: Range<u64>, now_ms: u64) -> Option<String> {
    // Certificates that live for days or hours are renewed with a third of their lifetime left, so warn only
    // in the last quarter.
    let soon_ms = (WARNING_TIME.as_millis() as u64).min(valid.end.saturating_sub(valid.start) / 4);
    let (state, at_ms) = if now_ms >= valid.end {
        ("expired at", valid.end)
    } else if now_ms < valid.start {
        ("is not valid before", valid.start)
    } else if valid.end - now_ms <= soon_ms {
        ("expires at", valid.end)
    } else {
        return None;
    };

    Some(format!(
        "the API's certificate {state} {}: replace the files of tls_cert_file and tls_key_file",
        time_text(at_ms)
    ))
}

fn modified_times(certificate: &Path, key: &Path) -> ModifiedTimes {
    let modified_at = |path: &Path| std::fs::metadata(path).ok()?.modified().ok();
    (modified_at(certificate), modified_at(key))
}

fn read(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, String> {
    let identity = conclave_tls::Identity::read(certificate, key).map_err(|error| error.to_string())?;
    Ok(identity.certified_key())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject as _;

    use super::*;

    /// A certificate and its key, PEM.
    fn pair() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    fn shown(certificate: &FileCertificate) -> CertificateDer<'static> {
        certificate.current().cert[0].clone()
    }

    #[test]
    fn a_certificate_is_warned_of_near_its_end_and_outside_its_time() {
        const DAY_MS: u64 = 86_400_000;
        let last_logged = |days: u64, at_day: u64| {
            warning(DAY_MS..(1 + days) * DAY_MS, at_day * DAY_MS).unwrap_or_default()
        };
        assert_eq!([last_logged(90, 76), last_logged(8, 6)], ["", ""]);
        assert!(
            last_logged(90, 77).contains("expires at 1970-04-02") && last_logged(8, 7).contains("expires at")
        );
        assert!(
            last_logged(90, 91).contains("expired at") && last_logged(90, 0).contains("not valid before")
        );
    }

    #[test]
    fn a_new_pair_is_taken_over_at_once_and_half_of_one_never() {
        let folder = tempfile::tempdir().unwrap();
        let (certificate, key) = (folder.path().join("api.pem"), folder.path().join("api.key"));
        let (old, new) = (pair(), pair());
        fs::write(&certificate, &old.0).unwrap();
        fs::write(&key, &old.1).unwrap();
        let served = FileCertificate::load(&certificate, &key).unwrap();
        let old_shown = shown(&served);

        fs::write(&certificate, &new.0).unwrap();
        served.reload();
        assert_eq!(shown(&served), old_shown);
        let refused = served.loaded.lock().refused.clone().unwrap();
        assert!(refused.contains("api.key does not belong to the certificate"), "{refused}");
        for cut in ["", &new.1[..new.1.len() / 2]] {
            fs::write(&key, cut).unwrap();
            served.reload();
            assert_eq!(shown(&served), old_shown);
        }

        fs::write(&key, &new.1).unwrap();
        served.reload();
        assert_eq!(shown(&served), CertificateDer::from_pem_slice(new.0.as_bytes()).unwrap());
        assert_eq!(served.loaded.lock().refused, None);
        fs::remove_file(&certificate).unwrap();
        served.reload();
        assert_ne!(shown(&served), old_shown);
    }
}
