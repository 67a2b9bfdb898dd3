//! Chooses the proxy for a URL by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
//!
//! `NO_PROXY` is interpreted as by Go's programs. reqwest's own parser supports neither ports nor
//! `*.example`, and its `*` does not match IP addresses.
//!
//! The variables may be in upper or lower case. An `https://` proxy needs an authority that is trusted for the server
//! behind it. ACME challenges, audit sockets and a transit seal with `tls_server_name` never use a proxy either.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_runtime::dns::without_brackets;
use ipnet::IpNet;
use url::Url;

use crate::{Error, Variables};

/// Hosts that never go through a proxy. They stand for this machine, its metadata service or its Kubernetes
/// cluster, and a proxy would connect to its own instead. Besides, secrets may go to loopback addresses in
/// clear only because they never leave the machine.
const ALWAYS_DIRECT: &str = "localhost,0.0.0.0/8,127.0.0.0/8,::/127,169.254.0.0/16,fe80::/10,\
    100.100.100.200,168.63.129.16,fd00:ec2::/32,fd20:ce::254,metadata,metadata.google.internal,\
    kubernetes.default,kubernetes.default.svc,kubernetes.default.svc.cluster.local";

static IS_DISABLED: AtomicBool = AtomicBool::new(false);

/// Makes all clients that this process builds from now on ignore the proxy variables.
pub fn disable_proxies() {
    IS_DISABLED.store(true, Ordering::Relaxed);
}

/// Whether requests to `url` go through a proxy.
pub fn is_proxied(url: &Url) -> Result<bool, Error> {
    Ok(Proxies::from_environment().select(url)?.is_some())
}

/// The configured proxies. The default value has none. The type has no `Debug`, because a proxy's URL may hold
/// a password.
#[derive(Default)]
pub struct Proxies {
    http: Option<Result<Url, Error>>,
    https: Option<Result<Url, Error>>,
    /// The hosts that are reached directly, in the syntax of `NO_PROXY` and in lower case.
    exceptions: String,
}

impl Proxies {
    pub fn from_environment() -> Self {
        if IS_DISABLED.load(Ordering::Relaxed) {
            Self::default()
        } else {
            Self::new(&Variables::of_process())
        }
    }

    /// Reads the proxies of another program, whose connections this process opens for it. That program may understand an
    /// `ALL_PROXY` that this one does not, so such a proxy is an error here.
    pub fn strict(variables: &Variables) -> Result<Self, Error> {
        let mut proxies = Self::new(variables);
        let all = variables.get("ALL_PROXY").or_else(|| variables.get("all_proxy"));
        let all = all.map(|text| parse("ALL_PROXY", &text));
        proxies.http = proxies.http.or(all.clone());
        proxies.https = proxies.https.or(all);
        proxies.https.clone().transpose()?;
        Ok(proxies)
    }

    pub(super) fn new(variables: &Variables) -> Self {
        let variable = |name: &str| variables.get(name).or_else(|| variables.get(&name.to_lowercase()));
        let proxy = |name: &str| variable(name).map(|text| parse(name, &text));
        // An invalid `ALL_PROXY` is ignored, because it often names a SOCKS proxy that is meant for other
        // programs.
        let fallback = proxy("ALL_PROXY").filter(Result::is_ok);
        let [listed, kubernetes] =
            ["NO_PROXY", "KUBERNETES_SERVICE_HOST"].map(|name| variable(name).unwrap_or_default());
        Self {
            http: proxy("HTTP_PROXY").or(fallback.clone()),
            https: proxy("HTTPS_PROXY").or(fallback),
            exceptions: format!("{ALWAYS_DIRECT},{kubernetes},{listed}").to_lowercase(),
        }
    }

    /// Returns the proxy for a URL, or `None` for a direct connection. An invalid proxy is an error, so that
    /// no request bypasses it.
    pub fn select(&self, url: &Url) -> Result<Option<Url>, Error> {
        let proxy = if url.scheme() == "https" { &self.https } else { &self.http };
        let Some(proxy) = proxy else { return Ok(None) };
        if self.exceptions.split([',', ' ']).any(|entry| is_excepted(entry.trim(), url)) {
            return Ok(None);
        }
        proxy.clone().map(Some)
    }
}

fn parse(variable: &str, text: &str) -> Result<Url, Error> {
    let scheme = if text.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{text}")).ok();
    let is_usable =
        |url: &Url| ["http", "https"].contains(&url.scheme()) && url.as_str().parse::<::http::Uri>().is_ok();
    url.filter(is_usable).ok_or_else(|| {
        Error::invalid(format!(
            "{variable} must be the URL of an HTTP proxy, such as http://proxy.example:3128"
        ))
    })
}

/// Whether one entry of `NO_PROXY`, in lower case, matches the URL.
pub fn is_excepted(entry: &str, url: &Url) -> bool {
    let host = without_brackets(url.host_str().unwrap_or_default()).trim_end_matches('.');
    let network = |text: &str| {
        text.parse::<IpNet>().ok().or_else(|| without_brackets(text).parse::<IpAddr>().ok().map(IpNet::from))
    };

    let pattern = match entry.rsplit_once(':') {
        // The colons of an IPv6 address or network do not begin a port.
        Some(_) if network(entry).is_some() => entry,
        Some((pattern, port)) if port.parse().ok() == url.port_or_known_default() => pattern,
        Some(_) => return false,
        None => entry,
    };

    match host.parse::<IpAddr>() {
        _ if pattern == "*" => true,
        Ok(address) => network(pattern).is_some_and(|network| network.contains(&address.to_canonical())),
        Err(_) => host == pattern || host.ends_with(&format!(".{}", pattern.trim_start_matches(['*', '.']))),
    }
}

/// Only the choice is tested here: nothing is sent.
#[cfg(test)]
mod tests {
    use super::*;

    fn select(variables: &[(&str, &str)], url: &str) -> Result<Option<String>, Error> {
        Ok(Proxies::new(&Variables::only(variables)).select(&url.parse().unwrap())?.map(String::from))
    }

    #[test]
    fn exceptions_are_names_domains_and_networks_with_or_without_a_port() {
        for (no_proxy, direct, proxied) in [
            (
                "",
                "localhost localhost. a.localhost 127.9.9.9 0x7f.1 [::1] [::ffff:127.0.0.1] 0.0.0.0",
                "a.example",
            ),
            ("", "169.254.7.7 [fd00:ec2::7] kubernetes.default.svc 10.96.0.1", "10.96.0.2 localhost.example"),
            ("*", "a.example 10.0.0.1", ""),
            ("x, A.example,", "a.example b.a.example:8200", "ba.example example"),
            (".a.example,*.b.example", "x.a.example x.b.example", "a.example b.example"),
            ("a.example:443,[fd00::1]:8200", "a.example [fd00::1]:8200", "a.example:8200 [fd00::1]"),
            ("10.0.0.0/16,fd00::1,0.1", "10.0.3.4 [fd00::1]", "10.1.0.1 [fd00::2]"),
        ] {
            let variables =
                [("https_proxy", "p:1"), ("no_proxy", no_proxy), ("KUBERNETES_SERVICE_HOST", "10.96.0.1")];
            for (hosts, expected) in [(direct, None), (proxied, Some("http://p:1/"))] {
                for host in hosts.split_whitespace() {
                    let selected = select(&variables, &format!("https://{host}")).unwrap();
                    assert_eq!(selected.as_deref(), expected, "{host} with {no_proxy}");
                }
            }
        }
    }

    #[test]
    fn each_scheme_has_its_variable_and_an_invalid_one_is_named() {
        let url = "https://a.example";
        assert_eq!(select(&[("HTTP_PROXY", "p:1"), ("ALL_PROXY", "socks5://p")], url), Ok(None));
        assert_eq!(select(&[("ALL_PROXY", "p:2")], url).unwrap().unwrap(), "http://p:2/");
        let message = select(&[("HTTPS_PROXY", "socks5://a:canary@p")], url).unwrap_err().to_string();
        assert!(message.starts_with("HTTPS_PROXY must") && !message.contains("canary"), "{message}");
    }
}
