//! For the tests of engines and login methods: clusters of one node without a log, which apply plans as they are made.

pub mod engines;
pub mod logins;
pub mod restore;
