//! Who a caller is in IAM's terms, and whom the `Principal` of a statement names.
//!
//! ```text
//! user/ENTITY        an entity, by its name or ID      role/NAME        a token role, or a role of the login mount for web identities
//! user/MOUNT/NAME    a user of a login mount           role/MOUNT/NAME  a role of a login mount
//! user/KEY_ID        an access key
//! ```
//!
//! Two login mounts can have a role of one name. Without its mount the name may mean either, which is enough to deny.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::Value;

use super::truth::Truth;
use crate::policy::template::Entity;

const ACCOUNT_DIGITS: usize = 12;

/// The facts about a caller. By default none is known.
#[derive(Debug, Clone, Default)]
pub struct Profile {
    /// The last fields of its ARNs, each with whether it certainly means this caller.
    pub(super) names: Option<Vec<(String, Truth)>>,
    /// `Some(None)`: it has none.
    pub(super) entity: Option<Option<Arc<Entity>>>,
    pub(super) origin: Origin,
    /// It is there for one purpose, as a wrapping token is, and no statement for everybody allows it anything.
    pub(super) is_restricted: bool,
}

/// Where a request comes from, as far as that is known.
#[derive(Debug, Clone, Copy, Default)]
pub struct Origin {
    pub address: Option<IpAddr>,
    pub is_tls: Option<bool>,
}

impl Profile {
    pub(crate) fn new(entity: Option<&Entity>, origin: Origin) -> Self {
        let names = entity.iter().flat_map(|entity| [&entity.name, &entity.id]);
        let names = names.map(|name| (format!("user/{name}"), Truth::Yes)).collect();
        Self { names: Some(names), entity: Some(entity.cloned().map(Arc::new)), origin, is_restricted: false }
    }

    /// For a role or group, whose tokens have entities that are not known yet.
    pub(crate) fn forget_entity(&mut self) {
        self.entity = None;
    }

    pub(crate) fn restrict(&mut self) {
        self.is_restricted = true;
    }

    /// `kind` is `user` or `role`.
    pub(crate) fn add_name(&mut self, kind: &str, name: &str, is_certain: bool) {
        let certainty = if is_certain { Truth::Yes } else { Truth::Maybe };
        self.names.get_or_insert_default().push((format!("{kind}/{name}"), certainty));
    }

    /// Equal for callers that no statement can tell apart.
    pub(crate) fn fingerprint(&self) -> String {
        format!("{:?} {} {}", self.names, self.entity.is_some(), self.is_restricted)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Principal {
    Everybody,
    Account(String),
    Named { account: String, name: String },
}

impl Principal {
    pub(super) fn parse_all(element: &Value) -> Result<Vec<Self>, String> {
        const SHAPE: &str =
            "Principal must be \"*\" or {\"AWS\": ...}: services and federated users are not supported";
        if element == "*" {
            return Ok(vec![Self::Everybody]);
        }
        let named = element.as_object().filter(|kinds| kinds.len() == 1).and_then(|kinds| kinds.get("AWS"));
        let named = named.ok_or(SHAPE)?;
        let named = named.as_array().map_or(std::slice::from_ref(named), Vec::as_slice);
        let all = named.iter().map(|one| Self::parse(one.as_str()?)).collect::<Option<Vec<_>>>();
        all.filter(|all| !all.is_empty()).ok_or_else(|| {
            "a principal must be \"*\", an account, or arn:aws:iam::ACCOUNT: with root, user/NAME or role/NAME, \
             without wildcards"
                .to_owned()
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let is_account =
            |text: &str| text.len() == ACCOUNT_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
        if text == "*" {
            return Some(Self::Everybody);
        }
        if is_account(text) {
            return Some(Self::Account(text.to_owned()));
        }
        let (service, rest) = text.strip_prefix("arn:aws:")?.split_once("::")?;
        let (account, name) = rest.split_once(':').filter(|(account, _)| is_account(account))?;
        let account = account.to_owned();
        let name = match (service, name.split_once('/')) {
            _ if name.contains(['*', '?']) || name.contains("${") || name.ends_with('/') => return None,
            ("iam", None) if name == "root" => return Some(Self::Account(account)),
            ("iam", Some(("user" | "role", _))) => name.to_owned(),
            // The caller chooses the name of a session, so it proves nothing.
            ("sts", Some(("assumed-role", session))) => format!("role/{}", session.rsplit_once('/')?.0),
            _ => return None,
        };
        Some(Self::Named { account, name })
    }

    /// To allow an account leaves the decision to its callers' own policies, as in AWS.
    pub(super) fn matches(&self, profile: &Profile, own_account: &str, denies: bool) -> Truth {
        match (self, &profile.names) {
            (Self::Everybody, _) => (denies || !profile.is_restricted).into(),
            (Self::Account(account), _) => (denies && account == own_account).into(),
            (Self::Named { account, .. }, _) if account != own_account => Truth::No,
            (Self::Named { .. }, None) => Truth::Maybe,
            (Self::Named { name, .. }, Some(names)) => Truth::any(names.iter().map(|(own, certainty)| {
                let is_alike = own.to_lowercase() == name.to_lowercase();
                if own == name { *certainty } else { Truth::Maybe.min(is_alike.into()) }
            })),
        }
    }
}
