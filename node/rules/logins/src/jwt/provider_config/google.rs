//! Fetches groups and custom attributes from the Directory API of Google Workspace, because Google's tokens
//! contain neither.

use std::collections::{BTreeSet, VecDeque};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::external_call::{ExternalRequest, Halt, Task};
use conclave_kernel::{Context, Error};
use conclave_keys::jose::Algorithm;
use conclave_keys::key_type::KeyType;
use conclave_keys::material::Material;
use conclave_keys::pem;
use conclave_keys::prepared::PreparedKey;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::{Settings, Subject, parse_response, percent_encode};
use crate::platform::{is_trustworthy, now_s};

const API: &str = "https://admin.googleapis.com";
const SCOPES: &str = "https://www.googleapis.com/auth/admin.directory.group.readonly \
                      https://www.googleapis.com/auth/admin.directory.user.readonly";
const GRANT: &str = "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion=";
/// Lifetime of the signed assertion that is exchanged for an access token.
const ASSERTION_TTL_S: i64 = 600;
/// Limit on the pages of groups that one login reads.
const PAGES_MAX: usize = 200;
const PAGES_AT_ONCE_MAX: usize = 8;

/// The key file of a service account.
#[derive(Deserialize)]
struct KeyFile {
    client_email: String,
    #[serde(default)]
    private_key_id: String,
    private_key: String,
    token_uri: String,
}

impl KeyFile {
    fn parse(settings: &Settings) -> Result<Self, Error> {
        let file = serde_json::from_str::<Self>(&settings.gsuite_service_account).ok();
        file.filter(|file| is_trustworthy(&file.token_uri)).ok_or_else(|| {
            Error::invalid(
                "gsuite_service_account must be the content of a service account's key file, not its path",
            )
        })
    }

    /// Parses the private key, whose size the file does not state.
    fn key(&self) -> Result<PreparedKey, Error> {
        let der = pem::private_key(&self.private_key).unwrap_or_default();
        let mut types = [KeyType::Rsa2048, KeyType::Rsa3072, KeyType::Rsa4096].into_iter();
        let key =
            types.find_map(|key_type| Some(PreparedKey::of(key_type, &Material::imported(key_type, &der)?)));
        key.ok_or_else(|| Error::invalid("gsuite_service_account has no RSA key of 2048 bits or more"))?
    }

    /// Builds the request for the service account's access token (RFC 7523). Unless `administrator` is empty,
    /// the account acts as that user.
    fn grant_request(&self, ctx: &mut Context<'_>, administrator: &str) -> Result<ExternalRequest, Error> {
        ctx.view.spend(KeyType::Rsa2048.steps())?;
        let header = json!({ "alg": "RS256", "typ": "JWT", "kid": self.private_key_id });
        let mut claims = json!({
            "iss": self.client_email, "aud": self.token_uri, "scope": SCOPES,
            "iat": now_s(ctx), "exp": now_s(ctx) + ASSERTION_TTL_S,
        });
        if !administrator.is_empty() {
            claims["sub"] = administrator.into();
        }

        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key()?.sign(Algorithm::Rs256.scheme(), signed.as_bytes(), ctx.rng)?;
        let form = format!("{GRANT}{signed}.{}", URL_SAFE_NO_PAD.encode(signature));
        let request = ExternalRequest::new(&self.token_uri, "", Task::Query(form.into_bytes().into()));
        Ok(request.with_header("content-type", "application/x-www-form-urlencoded"))
    }
}

/// Checks that the settings have a usable key file of a service account.
pub fn check(settings: &Settings) -> Result<(), Error> {
    KeyFile::parse(settings)?.key().map(drop)
}

/// A page to fetch from the list of groups that a user or group is a member of.
struct Page {
    member: String,
    /// The number of groups between the user and the groups on this page.
    depth: u64,
    /// Google's `pageToken`; empty for the first page.
    cursor: String,
}

pub struct Directory<'a> {
    settings: &'a Settings,
    subject: &'a Subject<'a>,
    token: Zeroizing<String>,
}

impl<'a> Directory<'a> {
    /// Gets the service account's access token for the Directory API.
    pub fn open(
        ctx: &mut Context<'_>,
        settings: &'a Settings,
        subject: &'a Subject<'a>,
    ) -> Result<Self, Halt> {
        // The request contains the time, so it differs at each decision. Find its response by the grant type.
        let is_grant = |request: &ExternalRequest| match &request.task {
            Task::Query(form) => form.starts_with(GRANT.as_bytes()),
            _ => false,
        };
        let Some(outcome) = subject.responses.find(is_grant) else {
            return Err(Halt::Blocked(
                KeyFile::parse(settings)?.grant_request(ctx, &settings.gsuite_admin_impersonate)?,
            ));
        };

        let remedy =
            "check the service account's key, its domain-wide delegation, and gsuite_admin_impersonate";
        let token = parse_response(outcome, "Google", remedy)?["access_token"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        Ok(Self { settings, subject, token: token.into() })
    }

    fn url(&self, path: &str, query: &[(&str, &str)]) -> String {
        let api = if self.settings.api_url.is_empty() { API } else { &self.settings.api_url };
        let given = query.iter().filter(|(_, value)| !value.is_empty());
        let query: Vec<_> = given.map(|(name, value)| format!("{name}={}", percent_encode(value))).collect();
        format!("{api}/admin/directory/v1/{path}?{}", query.join("&"))
    }

    fn get(&self, url: &str, task: Task) -> Result<Value, Halt> {
        let request = ExternalRequest::new(url, "", task).with_bearer_token(&self.token);
        let remedy = "the user is not in this Workspace, or the administrator may not read its directory";
        Ok(parse_response(self.subject.responses.outcome(request)?, "Google", remedy)?)
    }

    /// Returns the email addresses of the user's groups, and of their parent groups up to the configured
    /// depth.
    pub fn groups(&self) -> Result<Vec<String>, Halt> {
        let mut found = BTreeSet::new();
        // Search breadth first, so that each group is first found at its smallest depth.
        let mut pages =
            VecDeque::from([Page { member: self.subject.name.to_owned(), depth: 0, cursor: String::new() }]);
        let mut pages_read = 0;
        while pages_read <= PAGES_MAX {
            // Without a member, Google lists all groups of the domain.
            pages.retain(|page| !page.member.is_empty());
            let Some(depth) = pages.front().map(|page| page.depth) else { return Ok(Vec::from_iter(found)) };

            // Fetch several pages of the same depth concurrently.
            let count = pages.iter().take(PAGES_AT_ONCE_MAX).take_while(|page| page.depth == depth).count();
            pages_read += count;
            let batch = Vec::from_iter(pages.drain(..count));
            let urls = Vec::from_iter(batch.iter().map(|page| self.page_url(page)));
            let responses_by_url = self.get(&urls[0], Task::GetEach(urls.clone()))?;

            for (page, url) in batch.into_iter().zip(&urls) {
                let groups = responses_by_url[url]["groups"].as_array().into_iter().flatten();
                for email in groups.filter_map(|group| group["email"].as_str()) {
                    let is_new = found.insert(email.to_owned());
                    if is_new && depth < self.settings.groups_recurse_max_depth {
                        pages.push_back(Page {
                            member: email.to_owned(),
                            depth: depth + 1,
                            cursor: String::new(),
                        });
                    }
                }
                if let Some(next) =
                    responses_by_url[url]["nextPageToken"].as_str().filter(|next| !next.is_empty())
                {
                    pages.push_front(Page { cursor: next.to_owned(), ..page });
                }
            }
        }
        Err(Error::invalid("the user is in too many groups: lower groups_recurse_max_depth").into())
    }

    fn page_url(&self, page: &Page) -> String {
        let query = [
            ("userKey", page.member.as_str()),
            ("domain", &self.settings.domain),
            ("pageToken", &page.cursor),
            ("fields", "nextPageToken,groups(email)"),
        ];
        self.url("groups", &query)
    }

    /// Returns the user's custom attributes in the configured schemas, by the name of the schema.
    pub fn custom_schemas(&self) -> Result<Map<String, Value>, Halt> {
        let query = [("projection", "custom"), ("customFieldMask", &self.settings.user_custom_schemas)];
        let user =
            self.get(&self.url(&format!("users/{}", percent_encode(self.subject.name)), &query), Task::Get)?;
        Ok(user["customSchemas"].as_object().cloned().unwrap_or_default())
    }
}
