//! Entities, groups and second factors.
