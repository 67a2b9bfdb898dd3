//! Who has access to what: reviews, offboarding and leaks.
