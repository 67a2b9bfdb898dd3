//! The ACME server: RFC 8555, with TLS-ALPN-01 (RFC 8737), IP addresses (RFC 8738) and renewal information (RFC 9773).
//!
//! ```text
//! EngineRecord [mount, "acme", "settings"]                                                    (settings.rs)
//!              [mount, "acme", "bindings", id]                a key for one new account
//!              [mount, "acme", "accounts", id]
//!              [mount, "acme", "keys", directory, thumbprint] the id of a key's account
//!              [mount, "acme", "orders", account, id]
//!              [mount, "acme", "authorizations", account, id]
//!              [mount, "acme", "proven", account, name]       the id of a valid authorization
//!              [mount, "acme", "holders", serial]             the account that has ordered a certificate
//!              [mount, "acme", "budgets", payer]                                              (budget.rs)
//! EngineMoment [mount, "acme", "nonces", bucket]              nonces that were used           (nonce.rs)
//! ```
//!
//! `model.rs` defines the bindings, accounts, orders, authorizations and holders. Orders, authorizations, proven names,
//! holders, budgets and nonces always expire. An account and its key's record expire only if the account has no binding.
//!
//! `exchange.rs` authenticates a request and builds its response. Challenges are validated as due work
//! (`validation.rs`), so a new leader finishes the validations that the previous one has begun.
//!
//! A *binding* is a key for external account binding (EAB). A *stranger* is an account that has neither a
//! binding nor a certificate, so that anybody could have created it.

mod accounts;
mod admin;
mod budget;
mod certificates;
mod directory;
pub mod endpoints;
mod exchange;
pub mod foreign;
pub mod fuzzing;
mod identifier;
mod jwk;
mod jws;
mod model;
mod nonce;
mod orders;
mod problem;
pub mod record_types;
mod settings;
mod store;
pub mod validation;
