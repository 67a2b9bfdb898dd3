//! Login methods.
