//! The ancestry of a token: its parent, its parent's parent, and so on. A token is valid only while
//! all of them are.

use std::sync::Arc;

use bytes::Bytes;
use conclave_kernel::crypto::TOKEN_MAC_BYTES;
use conclave_kernel::{Error, stored};
use conclave_proto::log::Precondition;

use super::entry::TokenEntry;

/// Maximum number of ancestors of a token.
pub const ANCESTORS_MAX: usize = 32;

/// A token's keyed hash.
pub type Mac = [u8; TOKEN_MAC_BYTES];

/// A token's record, as it was read.
pub struct Member {
    pub key: Bytes,
    pub revision: u64,
    pub entry: Arc<TokenEntry>,
    pub parent: Option<Mac>,
    /// For the token of a login: the key of the record of its user or role, if there is one.
    pub account_key: Option<Bytes>,
}

/// All ancestors of a token, each of which is valid.
pub struct Ancestry {
    /// Preconditions that the ancestors' records are unchanged.
    pub preconditions: Vec<Precondition>,
    /// Whether the parent was revoked without its children, so that the token lives on as an orphan.
    pub is_released: bool,
    /// The ancestor that comes from a login, if any.
    pub login: Option<Arc<Member>>,
}

impl Member {
    pub fn precondition(&self) -> Precondition {
        Precondition { key: self.key.clone(), revision: self.revision }
    }
}

/// Collects the ancestors of a token, starting at its `parent`. Returns `None` if one of them is no longer
/// valid. `find` returns a token's record, if there is one and it has not expired.
pub fn follow(
    parent: Option<Mac>,
    mut find: impl FnMut(Mac) -> Result<Option<Arc<Member>>, Error>,
) -> Result<Option<Ancestry>, Error> {
    let mut ancestry = Ancestry { preconditions: Vec::new(), is_released: false, login: None };
    let mut next = parent;
    while let Some(mac) = next {
        if ancestry.preconditions.len() > ANCESTORS_MAX {
            return Err(Error::Corrupt("a token has more ancestors than the limit allows".to_owned()));
        }
        let Some(ancestor) = find(mac)? else { return Ok(None) };
        // The chain ends at a `released` record: a mount root, or a token that was revoked without its
        // children. The token itself is an orphan only if that record is its parent's.
        if ancestor.entry.released {
            ancestry.is_released = ancestry.preconditions.is_empty();
            ancestry.preconditions.push(ancestor.precondition());
            break;
        }
        ancestry.preconditions.push(ancestor.precondition());
        next = ancestor.parent;
        if ancestor.entry.login.is_some() {
            ancestry.login = Some(ancestor);
        }
    }
    Ok(Some(ancestry))
}

/// Decodes a hash from a record.
///
/// # Errors
/// [`Error::Corrupt`]: the text is not a hash in hex.
pub fn decode_mac(hash: &str) -> Result<Mac, Error> {
    let mut mac = Mac::default();
    hex::decode_to_slice(hash, &mut mac).map_err(|_| stored::unknown())?;
    Ok(mac)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Token `n` is a child of token `n - 1`; token 0 has no parent.
    fn member(number: u8, released: bool) -> Arc<Member> {
        let entry = if released {
            TokenEntry::released(0)
        } else {
            TokenEntry::new(String::new(), Vec::new(), "", 0)
        };
        let parent = number.checked_sub(1).map(|parent| [parent; TOKEN_MAC_BYTES]);
        let (key, revision) = (vec![number].into(), u64::from(number) + 1);
        Arc::new(Member { key, revision, entry: Arc::new(entry), parent, account_key: None })
    }

    fn follow_from(number: u8, gone: Option<u8>, released: Option<u8>) -> Result<Option<Ancestry>, Error> {
        follow(Some([number; TOKEN_MAC_BYTES]), |mac| {
            Ok((gone != Some(mac[0])).then(|| member(mac[0], released == Some(mac[0]))))
        })
    }

    #[test]
    fn an_ancestry_has_all_members_up_to_the_first() {
        let ancestry = follow_from(3, None, None).unwrap().unwrap();
        let revisions: Vec<u64> = ancestry.preconditions.iter().map(|known| known.revision).collect();
        assert_eq!((revisions, ancestry.is_released), (vec![4, 3, 2, 1], false));
        assert!(follow(None, |_| Ok(None)).unwrap().unwrap().preconditions.is_empty());
    }

    #[test]
    fn a_token_with_a_missing_ancestor_is_invalid() {
        for gone in 0..=3 {
            assert!(follow_from(3, Some(gone), None).unwrap().is_none(), "{gone}");
        }
    }

    #[test]
    fn an_ancestry_ends_with_a_token_whose_children_live_on() {
        let ancestry = follow_from(3, Some(0), Some(3)).unwrap().unwrap();
        assert!(ancestry.is_released && ancestry.preconditions.len() == 1);
        let ancestry = follow_from(3, Some(0), Some(1)).unwrap().unwrap();
        assert!(!ancestry.is_released && ancestry.preconditions.len() == 3, "its grandparent is the orphan");
    }

    #[test]
    fn an_endless_ancestry_is_an_error() {
        let endless = |mac: Mac| {
            let entry = Arc::new(TokenEntry::new(String::new(), Vec::new(), "", 0));
            Ok(Some(Arc::new(Member {
                key: vec![1].into(),
                revision: 1,
                entry,
                parent: Some(mac),
                account_key: None,
            })))
        };
        assert!(matches!(follow(Some([1; TOKEN_MAC_BYTES]), endless), Err(Error::Corrupt(_))));
    }
}
