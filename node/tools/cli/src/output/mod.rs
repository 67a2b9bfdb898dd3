//! Prints results. The tables have Vault's layout, so that scripts and users can rely on it.

mod envelope;
pub mod line_diff;
mod report;
pub mod table;
pub mod value;

pub use report::Report;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Table,
    Json,
    #[value(alias = "yml")]
    Yaml,
    /// `NAME=value` lines, for `kv get`.
    Env,
}
