//! The refusal of a node that is not a member, in a form that the other side can tell from any other refusal.
//!
//! The refusal carries the log index of the membership that lacks the caller. The caller needs that index,
//! because only a newer membership than its own can prove that it was removed.

use tonic::{Code, Status};

const REFUSAL_KEY: &str = "conclave-refusal";
const NOT_A_MEMBER: &str = "not-a-member";
const MEMBERSHIP_INDEX_KEY: &str = "conclave-membership-index";

/// Refuses `node_id`, which is not in the membership committed at `membership_index`.
pub fn not_a_member(node_id: u64, membership_index: u64) -> Status {
    let mut status = Status::permission_denied(format!("node {node_id} is not a member of this cluster"));
    let metadata = status.metadata_mut();
    metadata.insert(REFUSAL_KEY, tonic::metadata::MetadataValue::from_static(NOT_A_MEMBER));
    metadata.insert(MEMBERSHIP_INDEX_KEY, membership_index.into());
    status
}

/// Returns the log index of the membership by which `status` refuses the caller, or `None` if `status` is not
/// a `not_a_member` refusal.
pub fn membership_index(status: &Status) -> Option<u64> {
    let metadata = status.metadata();
    let is_refusal = status.code() == Code::PermissionDenied
        && metadata.get(REFUSAL_KEY).is_some_and(|value| value.as_bytes() == NOT_A_MEMBER.as_bytes());
    if !is_refusal {
        return None;
    }
    metadata.get(MEMBERSHIP_INDEX_KEY)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_refusal_is_taken_for_one() {
        assert_eq!(membership_index(&not_a_member(4, 17)), Some(17));
        assert_eq!(membership_index(&Status::permission_denied("sealed")), None);
        let mut other = Status::unavailable("later");
        *other.metadata_mut() = not_a_member(4, 17).metadata().clone();
        assert_eq!(membership_index(&other), None);
    }
}
