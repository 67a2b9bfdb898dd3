//! Checks the request that adds a sync.

use std::collections::BTreeSet;

use conclave_api::teams::{SyncPlatform, SyncRequest};
use conclave_kernel::outbound::Outbound;
use conclave_kernel::platform::{Deploy, Destination, Target};
use conclave_kernel::{Error, webhook};
use conclave_proto::key_name::visible;
use zeroize::Zeroizing;

use super::limits::{KEYS_MAX, NAME_BYTES_MAX};

const TOKEN_BYTES_MAX: usize = 4_096;
const TARGET_BYTES_MAX: usize = 400;
/// Maximum length of the name of an app at Heroku. Its ID is longer.
const HEROKU_NAME_BYTES_MAX: usize = 30;
const VERCEL_ENVIRONMENTS: [&str; 3] = ["production", "preview", "development"];

pub fn platform_of(target: &Target) -> SyncPlatform {
    match target {
        Target::GitHub { .. } => SyncPlatform::GitHub,
        Target::Vercel { .. } => SyncPlatform::Vercel,
        Target::Cloudflare { .. } => SyncPlatform::Cloudflare,
        Target::Render { .. } => SyncPlatform::Render,
        Target::Heroku { .. } => SyncPlatform::Heroku,
    }
}

/// Returns the destination that a request names, and takes the secrets out of the request.
pub fn destination(request: &mut SyncRequest, outbound: &Outbound) -> Result<Destination, Error> {
    let token = Zeroizing::new(std::mem::take(&mut request.token));
    let hook = Zeroizing::new(std::mem::take(&mut request.deploy_hook));
    let platform = request
        .platform
        .known()
        .ok_or_else(|| Error::invalid("platform must be github, vercel, cloudflare, render or heroku"))?;
    let target = parse_target(platform, &request.target)?;
    let api_url = api_url(&target, &request.api_url, outbound)?;
    if !(1..=TOKEN_BYTES_MAX).contains(&token.len()) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::invalid(format!(
            "give the token for {}: one word of at most {TOKEN_BYTES_MAX} characters",
            target.platform_name()
        )));
    }

    if request.no_deploy && platform != SyncPlatform::Render {
        return Err(Error::invalid("no_deploy is only for Render: leave it out"));
    }
    let deploy = match platform {
        SyncPlatform::Render if hook.is_empty() && !request.no_deploy => Some(Deploy::Api),
        _ if hook.is_empty() => None,
        SyncPlatform::Vercel => {
            check_url("deploy_hook", &hook, outbound)?;
            Some(Deploy::Hook(hook))
        }
        _ => return Err(Error::invalid("deploy_hook is only for Vercel: see 'conclave project hook add'")),
    };
    Ok(Destination { target, api_url, token, deploy })
}

/// Takes a target only in one spelling, apart from case. With a second one, such as an ID, two syncs could own one key.
/// Without its team, a project of Vercel would also change with the token.
fn parse_target(platform: SyncPlatform, text: &str) -> Result<Target, Error> {
    let parts = Vec::from_iter(text.splitn(3, '/').map(str::to_owned));
    let target = match (platform, &parts[..]) {
        (SyncPlatform::GitHub, [owner, repository, environment @ ..]) => Some(Target::GitHub {
            owner: owner.clone(),
            repository: repository.clone(),
            environment: environment.first().cloned(),
        }),
        (SyncPlatform::Vercel, [team, project, environment])
            if VERCEL_ENVIRONMENTS.contains(&environment.as_str()) && !has_vercel_id(team, project) =>
        {
            Some(Target::Vercel {
                team: team.clone(),
                project: project.clone(),
                environment: environment.clone(),
            })
        }
        (SyncPlatform::Cloudflare, [account, worker]) => {
            Some(Target::Cloudflare { account: account.clone(), worker: worker.clone() })
        }
        (SyncPlatform::Render, [service]) => Some(Target::Render { service: service.clone() }),
        (SyncPlatform::Heroku, [app]) if app.len() <= HEROKU_NAME_BYTES_MAX => {
            Some(Target::Heroku { app: app.clone() })
        }
        _ => None,
    };

    // Each part becomes one segment of a URL. Approvers read the text, so it must not hide anything.
    let are_segments = parts.iter().all(|part| !matches!(part.trim(), "" | "." | ".."));
    let is_plain = text.len() <= TARGET_BYTES_MAX && visible(text) == text;
    target.filter(|_| are_segments && is_plain).ok_or_else(|| {
        Error::invalid(match platform {
            SyncPlatform::GitHub => "for GitHub, give OWNER/REPO or OWNER/REPO/ENVIRONMENT",
            SyncPlatform::Vercel => {
                "for Vercel, give TEAM/PROJECT/ENVIRONMENT: the names in the dashboard's address, not IDs, and production, \
                 preview or development"
            }
            SyncPlatform::Cloudflare => "for Cloudflare, give ACCOUNT_ID/WORKER",
            SyncPlatform::Render => "for Render, give the ID of the service, such as srv-abc123",
            SyncPlatform::Heroku => "for Heroku, give the name of the app, not its ID",
        })
    })
}

/// Names at Vercel have no capitals, and IDs do.
fn has_vercel_id(team: &str, project: &str) -> bool {
    team.starts_with("team_") || project.contains(|sign: char| sign.is_ascii_uppercase())
}

/// Returns the address of a platform's API, in one spelling.
fn api_url(target: &Target, given: &str, outbound: &Outbound) -> Result<String, Error> {
    if given.is_empty() {
        return Ok(target.default_api_url().to_owned());
    }
    check_url("api_url", given, outbound)?;
    if given.contains(['?', '#', '\\']) || !given.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::invalid("api_url must have only a host, a port and a path, in ASCII"));
    }

    // The manuals of these platforms count the first segments of each path as part of the address.
    let common_path = match target {
        Target::Cloudflare { .. } => "/client/v4",
        Target::Render { .. } => "/v1",
        _ => "",
    };
    let url = given.trim_end_matches('/');
    Ok(without_default_port(url.strip_suffix(common_path).unwrap_or(url)))
}

fn without_default_port(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let default: u16 = if scheme.eq_ignore_ascii_case("https") { 443 } else { 80 };
    match authority.rsplit_once(':') {
        Some((host, port)) if port.is_empty() || port.parse::<u16>() == Ok(default) => {
            format!("{scheme}://{host}{path}")
        }
        _ => url.to_owned(),
    }
}

fn check_url(field: &str, url: &str, outbound: &Outbound) -> Result<(), Error> {
    if webhook::checked_url(url.to_owned()).is_err() {
        return Err(Error::invalid(format!(
            "{field} must begin with https://, and have no username or password. http:// is only for loopback addresses"
        )));
    }
    outbound.check_url(url)
}

/// Checks a list of keys in a request.
pub fn key_names(field: &str, names: impl Iterator<Item = String>) -> Result<BTreeSet<String>, Error> {
    let names = BTreeSet::from_iter(names);
    let bytes: usize = names.iter().map(String::len).sum();
    // JSON needs up to six bytes for each, and the settings have two such lists.
    if names.len() > KEYS_MAX || bytes > KEYS_MAX * NAME_BYTES_MAX / 4 {
        return Err(Error::invalid(format!("{field} names too many keys: at most {KEYS_MAX} fit")));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_loses_only_its_default_port() {
        assert_eq!(without_default_port("https://git.example:443/api/v3"), "https://git.example/api/v3");
        assert_eq!(without_default_port("http://[::1]:080"), "http://[::1]");
        for url in ["https://git.example:80", "https://git.example/a:443", "https://[::443]"] {
            assert_eq!(without_default_port(url), url);
        }
    }

    #[test]
    fn a_target_is_shown_as_it_was_typed_and_has_no_part_that_leaves_its_path() {
        use SyncPlatform::{Cloudflare, GitHub, Heroku, Render, Vercel};
        for (platform, text) in [
            (GitHub, "acme/shop"),
            (GitHub, "acme/shop/eu/west 1"),
            (Vercel, "acme/prj_shop/preview"),
            (Vercel, "acme/shop/production"),
            (Cloudflare, "0a1b/api"),
            (Render, "srv-1"),
        ] {
            assert_eq!(parse_target(platform, text).unwrap().to_string(), text);
        }
        for (platform, text) in [
            (GitHub, "acme"),
            (GitHub, "acme/shop/"),
            (GitHub, "acme/.."),
            (Vercel, "shop"),
            (Vercel, "acme/shop/prod"),
            (Vercel, "shop/production"),
            (Vercel, "team_1a2b/shop/production"),
            (Vercel, "acme/prj_12HKQaOmR5t5Uy6vdcQsNIiZgHGB/production"),
            (Heroku, "01234567-89ab-cdef-0123-456789abcdef"),
            (Cloudflare, "a/b/c"),
            (Heroku, ""),
            (Heroku, "a\u{202e}b"),
        ] {
            assert!(parse_target(platform, text).is_err(), "{text}");
        }
    }
}
