//! The operations that policies and endpoints tell apart.

/// The operation that the caller wants, in Vault's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operation {
    Read,
    /// POST and PUT.
    Write,
    Patch,
    Delete,
    List,
    /// Recursive list.
    Scan,
}

impl Operation {
    /// Whether the operation may write. Any node can plan such a request, and the leader commits it.
    pub fn changes(self) -> bool {
        matches!(self, Self::Write | Self::Patch | Self::Delete)
    }
}
