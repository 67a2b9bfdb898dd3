//! A device that shows codes as in RFC 6238, by the cluster's time and not by this machine's.

use aws_lc_rs::hmac;
use data_encoding::BASE32_NOPAD;

/// How long a code is the current one. The codes before and after it are accepted too, so that a
/// slow request still arrives in time.
pub const PERIOD_S: u64 = 15;
const PERIOD_US: u64 = PERIOD_S * 1_000_000;
const DIGITS: usize = 6;

/// A TOTP device. It has no `Debug`, because it holds a secret.
#[derive(Clone)]
pub struct Device {
    secret: Vec<u8>,
    /// The cluster's time at the beginning of the run, Unix microseconds.
    began_us: u64,
}

impl Device {
    /// Creates the device from the `url` that is shown once, at enrolment. `time_ms` is the cluster's time in
    /// Unix milliseconds at the run's moment `now_us`.
    pub fn new(url: &str, time_ms: u64, now_us: u64) -> Option<Self> {
        let (_, query) = url.split_once('?')?;
        let secret = query.split('&').find_map(|part| part.strip_prefix("secret="))?;
        let began_us = (time_ms * 1_000).checked_sub(now_us)?;
        Some(Self { secret: BASE32_NOPAD.decode(secret.as_bytes()).ok()?, began_us })
    }

    /// Returns the number of the code that the device shows at this moment of the run.
    pub fn number(&self, now_us: u64) -> u64 {
        (self.began_us + now_us) / PERIOD_US
    }

    pub fn code(&self, number: u64) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &self.secret);
        let tag = hmac::sign(&key, &number.to_be_bytes());
        let tag = tag.as_ref();

        // The dynamic truncation of RFC 4226.
        let at = usize::from(tag[tag.len() - 1] & 0x0f);
        let number = tag[at..at + 4].iter().fold(0, |number: u32, byte| (number << 8) | u32::from(*byte));
        format!("{:0DIGITS$}", (number & 0x7fff_ffff) % 10_u32.pow(DIGITS as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_shows_the_codes_of_the_standard() {
        let secret = BASE32_NOPAD.encode(b"12345678901234567890");
        let url = format!("otpauth://totp/I:a?algorithm=SHA1&secret={secret}&period=15");
        let device = Device::new(&url, 60_000, 15_000_000).unwrap();
        // RFC 4226, appendix D.
        assert_eq!([device.code(0), device.code(1), device.code(9)], ["755224", "287082", "520489"]);
        assert_eq!((device.number(0), device.number(15_000_000)), (3, 4));
        assert!(Device::new("otpauth://totp/I:a?algorithm=SHA1", 0, 0).is_none());
    }
}
