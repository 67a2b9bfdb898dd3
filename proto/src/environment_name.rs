//! The words by which a name says what its environment is for. The names of environments and of files have the same.

/// Words that mark a name as one for tests, in the order of promotion.
pub const FOR_TESTS: [&str; 11] =
    ["local", "dev", "development", "ci", "test", "testing", "qa", "preview", "stg", "stage", "staging"];
/// Words that mark a name as production.
pub const FOR_PRODUCTION: [&str; 4] = ["prod", "production", "prd", "live"];
