//! The algorithms that identity tokens are signed with: those that OpenBao offers, which leaves out PSS.

use conclave_kernel::Error;
use conclave_keys::jose::Algorithm::{self, EdDsa, Es256, Es384, Es512, Rs256, Rs384, Rs512};

const OFFERED: [Algorithm; 7] = [Rs256, Rs384, Rs512, Es256, Es384, Es512, EdDsa];

pub fn names() -> [&'static str; 7] {
    OFFERED.map(Algorithm::name)
}

pub fn parse(name: &str) -> Result<Algorithm, Error> {
    let found = OFFERED.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        Error::invalid(format!("unknown signing algorithm: must be one of {}", names().join(", ")))
    })
}
