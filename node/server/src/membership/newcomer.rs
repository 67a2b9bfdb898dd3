//! Who may make a new node part of a cluster: anybody on its own machine, and others with the token in its data
//! directory. A new node has no other credentials, and the caller who initializes or joins it owns it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;

use conclave_kernel::base62;
use conclave_proto::wire::INIT_TOKEN_PREFIX;
use conclave_storage::durable;
use subtle::ConstantTimeEq as _;

pub const TOKEN_FILE: &str = "init-token";
const TOKEN_CHARS: usize = 32;

/// Writes a token, unless there is one.
pub fn create_token(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join(TOKEN_FILE);
    if path.exists() {
        return Ok(());
    }
    durable::write(
        &path,
        format!("{INIT_TOKEN_PREFIX}{}\n", base62::random(TOKEN_CHARS, &mut rand::rng())).as_bytes(),
    )
}

pub fn remove_token(data_dir: &Path) -> io::Result<()> {
    durable::remove(&data_dir.join(TOKEN_FILE))
}

pub fn is_token(data_dir: &Path, shown: &str) -> bool {
    let token = std::fs::read_to_string(data_dir.join(TOKEN_FILE)).unwrap_or_default();
    token.starts_with(INIT_TOKEN_PREFIX) && bool::from(token.trim().as_bytes().ct_eq(shown.as_bytes()))
}

/// Whether `address` is one of this machine's. The system reaches such an address from that same address. Connecting
/// a UDP socket asks for that, and sends nothing.
pub fn is_this_machine(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let any =
        if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((address, 1))?;
        socket.local_addr()
    };
    address.is_loopback() || source().is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_in_the_file_counts_and_only_until_it_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!is_token(folder.path(), ""));
        create_token(folder.path()).unwrap();
        let token = std::fs::read_to_string(folder.path().join(TOKEN_FILE)).unwrap();
        create_token(folder.path()).unwrap();
        assert!(is_token(folder.path(), token.trim()) && !is_token(folder.path(), INIT_TOKEN_PREFIX));
        remove_token(folder.path()).unwrap();
        assert!(!is_token(folder.path(), token.trim()));
    }
}
