//! What a user's entry says about them.

use conclave_kernel::external_call::ldap::Entry;

/// When the password was changed: in Active Directory, with a password policy of OpenLDAP, and in FreeIPA.
const CHANGED: [&str; 3] = ["pwdLastSet", "pwdChangedTime", "krbLastPwdChange"];
const CONTROL: &str = "userAccountControl";
const EXPIRES: &str = "accountExpires";
const LOCKED_AT: &str = "pwdAccountLockedTime";
/// An administrator's lock. Any other time is that of wrong passwords, and stays in the entry after the lockout has ended.
const PERMANENT: &str = "00000101";
const LOCK: &str = "nsAccountLock";
pub const ATTRIBUTES: [&str; 7] = [CHANGED[0], CHANGED[1], CHANGED[2], CONTROL, EXPIRES, LOCKED_AT, LOCK];
/// The flag in `userAccountControl`.
const DISABLED: u64 = 2;
/// Active Directory counts steps of 100 ns since 1601.
const MS_BEFORE_1970: u64 = 11_644_473_600_000;
const STEPS_PER_MS: u64 = 10_000;

pub struct User {
    pub entry: Entry,
    /// The name of the login, in the case that the entry has.
    pub spelling: String,
}

/// Without the spaces that directories ignore.
pub fn squeezed(name: &str) -> String {
    name.split_whitespace().collect::<Vec<_>>().join(" ")
}

impl User {
    /// `equalities` are those of the filter that have the name in them. `None`: the entry has only a name that the directory takes
    /// for the same, with other accents, say. Here that would be another user, without their restrictions.
    pub fn named(entry: Entry, name: &str, equalities: &[(String, String)]) -> Option<Self> {
        let is_same = |one: &str, other: &str| squeezed(one).to_lowercase() == squeezed(other).to_lowercase();
        let mut pairs = Vec::new();
        for (attribute, asked) in equalities {
            pairs.extend(entry.texts(attribute).into_iter().map(|value| (value, asked)));
        }
        if !pairs.is_empty() && !pairs.iter().any(|(value, asked)| is_same(value, asked)) {
            return None;
        }
        let spelling = pairs.iter().map(|(value, _)| *value).find(|value| is_same(value, name));
        Some(Self { spelling: spelling.unwrap_or(name).to_owned(), entry })
    }

    /// Changes with the password, if the directory tells. It is never empty.
    pub fn password_stamp(&self) -> String {
        CHANGED.map(|attribute| self.entry.texts(attribute).concat()).join("/")
    }

    pub fn is_disabled(&self, now_ms: u64) -> bool {
        let number = |attribute| self.entry.texts(attribute).concat().parse::<u64>().unwrap_or(0);
        number(CONTROL) & DISABLED != 0
            || (1..=MS_BEFORE_1970 + now_ms).contains(&number(EXPIRES).div_ceil(STEPS_PER_MS))
            || self.entry.texts(LOCKED_AT).concat().starts_with(PERMANENT)
            || self.entry.texts(LOCK).concat().eq_ignore_ascii_case("true")
    }
}
