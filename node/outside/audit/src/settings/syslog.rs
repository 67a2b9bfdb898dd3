//! The facility and the tag of a `syslog` device.

/// Severity "informational".
const SEVERITY: u8 = 6;
/// Longest tag, in bytes (RFC 5424).
const TAG_BYTES_MAX: usize = 48;
/// Vault's names of the facilities, indexed by their numbers. An empty name marks a facility that programs may
/// not use.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "",
    "", "", "", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];

/// The device's facility and tag, as syslog names a sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyslogSender {
    facility: u8,
    pub tag: String,
}

impl Default for SyslogSender {
    fn default() -> Self {
        Self { facility: 4, tag: "conclave".to_owned() }
    }
}

impl SyslogSender {
    /// Validates the facility and the tag. The defaults are `auth` and `conclave`.
    ///
    /// # Errors
    /// An error message with the valid facilities, or with the format of a tag.
    pub fn new(facility: Option<&str>, tag: Option<String>) -> Result<Self, String> {
        let mut sender = Self::default();
        if let Some(named) = facility {
            let found =
                FACILITIES.iter().position(|known| !known.is_empty() && known.eq_ignore_ascii_case(named));
            sender.facility = found.and_then(|at| u8::try_from(at).ok()).ok_or_else(|| {
                let known: Vec<_> = FACILITIES.into_iter().filter(|known| !known.is_empty()).collect();
                format!("facility must be one of {}", known.join(", "))
            })?;
        }

        if let Some(tag) = tag {
            // The daemon would take a space, a bracket or a colon as the end of the tag.
            let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"[]:".contains(&byte);
            if !(1..=TAG_BYTES_MAX).contains(&tag.len()) || !tag.bytes().all(is_plain) {
                return Err(format!(
                    "tag must be 1 to {TAG_BYTES_MAX} letters, digits or punctuation characters, but not \
                     \":\", \"[\" or \"]\""
                ));
            }
            sender.tag = tag;
        }
        Ok(sender)
    }

    /// Returns the PRI value of RFC 5424, which combines facility and severity.
    pub fn priority(&self) -> u8 {
        self.facility * 8 + SEVERITY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sender_has_a_facility_and_a_tag_that_daemons_know() {
        let sender = SyslogSender::new(Some("LOCAL7"), Some("vault".to_owned())).unwrap();
        assert_eq!((sender.priority(), sender.tag.as_str()), (23 * 8 + 6, "vault"));
        assert_eq!(SyslogSender::new(Some("auth"), None).unwrap(), SyslogSender::default());
        for facility in ["", "local8", "12"] {
            let message = SyslogSender::new(Some(facility), None).unwrap_err();
            assert!(message.contains("authpriv, ftp, local0"), "{message}");
        }
        for tag in ["", "a b", "a:", "a[1]", "a\n", "é", &"x".repeat(TAG_BYTES_MAX + 1)] {
            assert!(SyslogSender::new(None, Some(tag.to_owned())).is_err(), "{tag:?}");
        }
    }
}
