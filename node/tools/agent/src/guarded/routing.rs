//! The proxy's address and password, and the variables that lead the command's clients there.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_api::guarded::normalize_host;
use conclave_client::Secret;
use conclave_cloud::Variables as Environment;
use conclave_cloud::http::is_excepted;
use conclave_proto::key_name;
use hyper::header::{HeaderMap, PROXY_AUTHORIZATION};
use percent_encoding::percent_decode_str;
use url::Url;

use super::keys::{self, Key};

pub const LOOPBACK: &str = "127.0.0.1";
const USER: &str = "conclave";
/// The first segment of the path of a base URL. The password and the guarded host follow it.
const BASE_PATH: &str = "/conclave-guarded/";

/// Where the proxy listens, and the password that keeps other users of this machine out.
pub struct Entrance {
    pub address: SocketAddr,
    pub password: Secret<String>,
}

impl Entrance {
    pub fn new(address: SocketAddr) -> Self {
        Self { address, password: Secret::new(hex::encode(rand::random::<[u8; 16]>())) }
    }

    pub fn proxy_url(&self) -> String {
        format!("http://{USER}:{}@{}", self.password.expose(), self.address)
    }

    /// Whether a request to the proxy has the password.
    pub fn admits(&self, headers: &HeaderMap) -> bool {
        let given = || {
            let (scheme, encoded) = headers.get(PROXY_AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
            let decoded =
                BASE64.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
            Some(decoded.strip_prefix(USER.as_bytes())?.strip_prefix(b":")?.to_vec())
        };
        given().is_some_and(|given| self.password.matches(&given))
    }

    /// Returns the URL at which a client that uses no proxy reaches `path` of a guarded host.
    fn base_url(&self, host: &str, path: &str) -> String {
        let host = host.replace('[', "%5B").replace(']', "%5D");
        format!("http://{}{BASE_PATH}{}/{host}{path}", self.address, self.password.expose())
    }

    /// Splits the target of a request below a base URL into the guarded host and the target there. Returns `None` if it
    /// lacks the password.
    pub fn split_target(&self, target: &str) -> Option<(String, String)> {
        let (password, host, rest) = split_base_path(target)?;
        let slash = if rest.starts_with('/') { "" } else { "/" };
        self.password.matches(password.as_bytes()).then(|| (host, format!("{slash}{rest}")))
    }
}

/// Splits a target below a base URL into the password, the guarded host and the rest.
fn split_base_path(target: &str) -> Option<(&str, String, &str)> {
    let (password, rest) = target.strip_prefix(BASE_PATH)?.split_once('/')?;
    let (host, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    Some((password, normalize_host(&percent_decode_str(host).decode_utf8().ok()?)?, rest))
}

/// Returns the variables that name the proxy, and those that keep clients from going around it.
pub fn proxy_variables(keys: &[Key], entrance: &Entrance, earlier: &Environment) -> Vec<(String, String)> {
    let guarded: Vec<Url> =
        keys::hosts(keys).into_iter().filter_map(|host| format!("https://{host}").parse().ok()).collect();
    let is_in_the_way = |entry: &str| guarded.iter().any(|url| may_except(entry, url));

    let mut variables = vec![("NODE_USE_ENV_PROXY", "1".to_owned())];
    variables.extend(["HTTPS_PROXY", "https_proxy"].map(|name| (name, entrance.proxy_url())));

    // An exception that covers a guarded host is taken from the clients. The proxy applies it in their place.
    let mut has_lost_exceptions = is_in_the_way(LOOPBACK);
    for (name, other) in [("NO_PROXY", "no_proxy"), ("no_proxy", "NO_PROXY")] {
        let listed = earlier.get(name).or_else(|| earlier.get(other)).unwrap_or_default();
        let mut entries: Vec<_> = listed.split([',', ' ']).filter(|entry| !entry.is_empty()).collect();
        has_lost_exceptions |= entries.iter().any(|entry| is_in_the_way(entry));
        for own in ["localhost", LOOPBACK] {
            if !entries.contains(&own) {
                entries.push(own);
            }
        }
        entries.retain(|entry| !is_in_the_way(entry));
        variables.push((name, entries.join(",")));
    }

    // The lost exceptions were for plain HTTP too, which must then pass through this proxy as well.
    if has_lost_exceptions {
        let plain = ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"].into_iter();
        variables.extend(
            plain.filter(|name| earlier.get(name).is_some()).map(|name| (name, entrance.proxy_url())),
        );
    }
    variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Whether some client takes an entry of `NO_PROXY` to cover `url`. Some ignore the port, or compare only the ends of names.
fn may_except(entry: &str, url: &Url) -> bool {
    let entry = entry.to_lowercase();
    let name = entry.split(':').next().unwrap_or_default().trim_start_matches(['*', '.']);
    is_excepted(&entry, url) || (!name.is_empty() && url.host_str().is_some_and(|host| host.ends_with(name)))
}

/// Returns the variables from which the providers' SDKs take their addresses. These work where proxies are ignored.
pub fn base_urls(keys: &[Key], entrance: &Entrance, earlier: &Environment) -> Vec<(String, String)> {
    let mut variables: Vec<(String, String)> = Vec::new();
    for key in keys {
        let Some((name, usual_path)) = key.destination.preset().and_then(|preset| preset.base_url) else {
            continue;
        };
        if variables.iter().any(|(own, _)| own == name) {
            continue;
        }

        let target = match earlier.get(name) {
            None => key.destination.hosts.first().map(|host| (host.clone(), usual_path.to_owned())),
            Some(url) => host_and_path(&url).filter(|(host, _)| keys::hosts(keys).contains(host.as_str())),
        };
        match target {
            Some((host, path)) => variables.push((name.to_owned(), entrance.base_url(&host, &path))),
            None => warn!(
                "Warning: {name} names a server at which {} does not work. Unset it, or guard the key for that host",
                key_name::shown(&key.name)
            ),
        }
    }
    variables
}

/// Returns the host with its port and the path that a base URL stands for. It may come from a run that has started this one.
fn host_and_path(base_url: &str) -> Option<(String, String)> {
    let url = Url::parse(base_url).ok()?;
    if let Some((_, host, path)) = split_base_path(url.path()) {
        return Some((host, path.to_owned()));
    }
    if url.scheme() != "https" {
        return None;
    }
    Some((normalize_host(url.authority())?, url.path().trim_suffix('/').to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guarded::keys::example;

    fn entrance() -> Entrance {
        Entrance { address: "127.0.0.1:7".parse().unwrap(), password: Secret::new("word".to_owned()) }
    }

    #[test]
    fn no_exception_covers_a_guarded_host_and_the_others_stay() {
        let keys = [example("A", "", "api.corp.example:443"), example("B", "", "10.1.2.3:8443")];
        for (listed, expected, takes_plain_http) in [
            ("wiki.corp.example", "wiki.corp.example,localhost,127.0.0.1", false),
            ("*", "localhost,127.0.0.1", true),
            (
                "a.example, .CORP.example,orp.example:80,10.0.0.0/8,localhost",
                "a.example,localhost,127.0.0.1",
                true,
            ),
        ] {
            let earlier = Environment::only(&[("no_proxy", listed), ("http_proxy", "p:1")]);
            let variables = proxy_variables(&keys, &entrance(), &earlier);
            assert!(variables.contains(&("NO_PROXY".to_owned(), expected.to_owned())), "{variables:?}");
            assert_eq!(variables.iter().any(|(name, _)| name == "http_proxy"), takes_plain_http, "{listed}");
        }
    }

    #[test]
    fn a_base_url_keeps_the_users_path_and_never_replaces_another_server() {
        let keys = [example("A", "openai", "[::1]:8443")];
        for (earlier, path) in [
            ("", Some("/v1")),
            ("https://[::1]:8443/beta/", Some("/beta")),
            ("http://127.0.0.1:9/conclave-guarded/other/%5B::1%5D:8443/v2", Some("/v2")),
            ("https://gateway.example/v1", None),
        ] {
            let variables =
                base_urls(&keys, &entrance(), &Environment::only(&[("OPENAI_BASE_URL", earlier)]));
            let target = variables.first().map(|(_, url)| url.strip_prefix("http://127.0.0.1:7").unwrap());
            let expected = path.map(|path| ("[::1]:8443".to_owned(), path.to_owned()));
            assert_eq!(target.map(|target| entrance().split_target(target).unwrap()), expected, "{earlier}");
        }
        assert_eq!(entrance().split_target("/conclave-guarded/other/a.example:443/v1"), None);
    }
}
