//! Who a caller is in IAM's terms, and whom the `Principal` of a statement names.
//!
//! ```text
//! user/ENTITY        an entity, by its name or ID      role/NAME        a token role, or a role of the login mount for web identities
//! user/MOUNT/NAME    a user of a login mount           role/MOUNT/NAME  a role of a login mount
//! user/KEY_ID        an access key
//! ```
//!
//! Two login mounts can have a role of one name. A name without its mount may then mean either role, so it
//! counts in a `Deny` but not in an `Allow`.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::Value;

use super::binding::{Bindings, Tenure};
use super::truth::Truth;
use crate::policy::template::Entity;

const ACCOUNT_DIGITS: usize = 12;

/// The facts about a caller. By default none is known.
#[derive(Debug, Clone, Default)]
pub struct Profile {
    /// The last field of each of the caller's ARNs, with whether it certainly means this caller; `None`: not
    /// known.
    pub(super) names: Option<Vec<(String, Truth)>>,
    /// The caller's entity. `None`: it is not known. `Some(None)`: the caller has none.
    pub(super) entity: Option<Option<Arc<Entity>>>,
    pub(super) origin: Origin,
    /// Set for a token that has only the rights of its own policies, such as a wrapping token. A resource policy allows
    /// it something only by this name, which is that of its token role.
    pub(super) restricted_to: Option<String>,
    /// The caller's names that have had several holders, and the caller's former names. Each comes with the
    /// generations in which its parts belonged to this caller (see `binding.rs`). In a resource policy, the
    /// name means this caller only if the policy is bound to these generations.
    pub(super) claims: Vec<(String, Vec<Tenure>)>,
    /// The values of `aws:username`, if bindings make them differ from the entity's name.
    pub(super) user_names: Option<Vec<(String, Truth)>>,
    /// IDs that the cluster's account has had. Principals that were written with one still count.
    pub(crate) former_accounts: Vec<String>,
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
        Self { names: Some(names), entity: Some(entity.cloned().map(Arc::new)), origin, ..Self::default() }
    }

    /// Marks the entity as unknown: for a role or group, whose tokens will have entities that are not known
    /// yet.
    pub(crate) fn forget_entity(&mut self) {
        self.entity = None;
    }

    /// See [`Profile::restricted_to`]. `token_role` may be empty.
    pub(crate) fn restrict(&mut self, token_role: &str) {
        self.restricted_to = Some(format!("role/{token_role}"));
    }

    /// Returns the last field of each of the caller's present and former ARNs, such as `user/kim`.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.names.iter().flatten().map(|(name, _)| name).chain(self.claims.iter().map(|(name, _)| name))
    }

    /// Adds a name of the caller. `kind` is `user` or `role`.
    pub(crate) fn add_name(&mut self, kind: &str, name: &str, is_certain: bool) {
        let certainty = if is_certain { Truth::Yes } else { Truth::Maybe };
        self.names.get_or_insert_default().push((format!("{kind}/{name}"), certainty));
    }

    pub(crate) fn add_claim(&mut self, kind: &str, name: &str, tenures: Vec<Tenure>) {
        if tenures.iter().any(Tenure::is_limited) {
            self.claims.push((format!("{kind}/{name}"), tenures));
        }
    }

    /// Returns the profile as one statement of a resource policy sees it. `spelled` has the names that the
    /// statement spells out. A denial also holds for the later holders of a name.
    pub(super) fn bound(&self, spelled: &[String], bindings: &Bindings, denies: bool) -> Self {
        let mut names = self.names.clone().unwrap_or_default();
        let entity = self.entity.iter().flatten();
        let mut user_names: Vec<_> =
            entity.map(|entity| (format!("user/{}", entity.name), Truth::Yes)).collect();

        // Sort the claimed names into those that the policy binds to this caller, and those that it binds to
        // another holder.
        let is_spelled = |name: &str| spelled.iter().any(|other| other.to_lowercase() == name.to_lowercase());
        let claims = self.claims.iter().filter(|(name, _)| is_spelled(name));
        let (own, others): (Vec<_>, Vec<_>) =
            claims.partition(|(_, tenures)| tenures.iter().all(|tenure| tenure.is_meant_by(bindings)));
        for list in [&mut names, &mut user_names] {
            for (name, certainty) in list.iter_mut() {
                if others.iter().any(|(other, _)| other == name) {
                    *certainty = if denies { Truth::Maybe } else { Truth::No };
                }
            }
            list.extend(own.iter().map(|(name, _)| (name.clone(), Truth::Yes)));
            list.dedup();
        }

        let bare =
            |(name, certainty): (String, Truth)| Some((name.strip_prefix("user/")?.to_owned(), certainty));
        let user_names = self.entity.is_some().then(|| user_names.into_iter().filter_map(bare).collect());
        Self { names: Some(names), user_names, ..self.clone() }
    }

    /// Returns a text that is equal for callers whom no statement can tell apart.
    pub(crate) fn fingerprint(&self) -> String {
        format!("{:?} {} {:?}", self.names, self.entity.is_some(), self.restricted_to)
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

    pub(super) fn parse(text: &str) -> Option<Self> {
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

    /// Whether this principal means the caller. As in AWS, a principal that is a whole account can deny, but
    /// allows nothing by itself: that is left to the callers' own policies.
    pub(super) fn matches(&self, profile: &Profile, own_account: &str, denies: bool) -> Truth {
        let is_own = |account: &String| account == own_account || profile.former_accounts.contains(account);
        match (self, &profile.names) {
            (Self::Everybody, _) => (denies || profile.restricted_to.is_none()).into(),
            (Self::Account(account), _) => (denies && is_own(account)).into(),
            (Self::Named { account, .. }, _) if !is_own(account) => Truth::No,
            (Self::Named { name, .. }, _)
                if !denies && profile.restricted_to.as_ref().is_some_and(|own| own != name) =>
            {
                Truth::No
            }
            (Self::Named { .. }, None) => Truth::Maybe,
            (Self::Named { name, .. }, Some(names)) => Truth::any(names.iter().map(|(own, certainty)| {
                let is_alike = own.to_lowercase() == name.to_lowercase();
                if own == name { *certainty } else { Truth::Maybe.min(is_alike.into()) }
            })),
        }
    }
}
