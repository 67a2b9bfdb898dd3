//! Reads a user's directory entry: the spelling of the name, the last change of the password, and whether the
//! account is disabled.

use conclave_kernel::external_call::ldap::Entry;

/// The attributes with the time of the last password change: in Active Directory, in OpenLDAP with a password
/// policy, and in FreeIPA.
const CHANGED: [&str; 3] = ["pwdLastSet", "pwdChangedTime", "krbLastPwdChange"];
const CONTROL: &str = "userAccountControl";
const EXPIRES: &str = "accountExpires";
const LOCKED_AT: &str = "pwdAccountLockedTime";
/// The start of the value of `pwdAccountLockedTime` that marks a lock by an administrator. Any other value is
/// the time of a lockout after wrong passwords, and stays in the entry after that lockout has ended.
const PERMANENT: &str = "00000101";
const LOCK: &str = "nsAccountLock";
pub const ATTRIBUTES: [&str; 7] = [CHANGED[0], CHANGED[1], CHANGED[2], CONTROL, EXPIRES, LOCKED_AT, LOCK];
/// The flag in `userAccountControl` that marks a disabled account.
const DISABLED: u64 = 2;
/// The milliseconds from 1601 to 1970. Active Directory's times count steps of 100 ns since 1601.
const MS_BEFORE_1970: u64 = 11_644_473_600_000;
const STEPS_PER_MS: u64 = 10_000;

pub struct User {
    pub entry: Entry,
    /// The login name, with the capitalization that the entry has.
    pub spelling: String,
}

/// Trims a name and collapses its runs of whitespace, because directories ignore such spaces.
pub fn collapse_spaces(name: &str) -> String {
    name.split_whitespace().collect::<Vec<_>>().join(" ")
}

impl User {
    /// Returns the user for the entry that a search for `name` has found. `equalities` are the filter's
    /// comparisons that contain the name.
    ///
    /// Returns `None` if the entry matched only because the directory treats another name as equal, such as
    /// one with other accents. In Conclave that spelling would be another user, without the real user's
    /// restrictions.
    pub fn from_entry(entry: Entry, name: &str, equalities: &[(String, String)]) -> Option<Self> {
        let is_same = |left: &str, right: &str| {
            collapse_spaces(left).to_lowercase() == collapse_spaces(right).to_lowercase()
        };

        // Pair each of the entry's values with the value that the filter has compared it to.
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

    /// Returns a value that changes with the password, if the directory reports such changes. The value is
    /// never empty.
    pub fn password_stamp(&self) -> String {
        CHANGED.map(|attribute| self.entry.texts(attribute).concat()).join("/")
    }

    pub fn is_disabled(&self, now_ms: u64) -> bool {
        let number = |attribute| self.entry.texts(attribute).concat().parse::<u64>().unwrap_or(0);
        let has_disabled_flag = number(CONTROL) & DISABLED != 0;
        // An expiry time of 0 means that the account never expires.
        let has_expired = (1..=MS_BEFORE_1970 + now_ms).contains(&number(EXPIRES).div_ceil(STEPS_PER_MS));
        let is_locked = self.entry.texts(LOCKED_AT).concat().starts_with(PERMANENT)
            || self.entry.texts(LOCK).concat().eq_ignore_ascii_case("true");
        has_disabled_flag || has_expired || is_locked
    }
}
