//! What a node says about itself and its cluster's condition.

use conclave_schema::{Choice, OneOf, Request, Response};

/// Whether a node can serve now.
#[derive(Response)]
pub struct Readiness {
    pub serving: bool,
    /// Why the node does not serve, the worst reason first.
    #[api(omit_empty)]
    pub reasons: Vec<NodeProblem>,
    /// The commands that end an outage, if the missing nodes cannot be started.
    #[api(omit_empty)]
    pub commands: Vec<String>,
}

#[derive(Response)]
pub struct NodeProblem {
    pub code: String,
    pub message: String,
}

#[derive(Response)]
pub struct ClusterIdentity {
    pub cluster_name: String,
    pub cluster_id: String,
}

#[derive(Response)]
pub struct InstalledVersion {
    /// Always empty.
    pub build_date: String,
    pub previous_version: Option<String>,
    pub timestamp_installed: String,
}

#[derive(Response)]
pub struct PluginCatalog {
    pub auth: Vec<String>,
    pub database: Vec<String>,
    pub secret: Vec<String>,
    pub detailed: Vec<PluginInfo>,
}

#[derive(Response)]
pub struct PluginInfo {
    #[api(rename = "type")]
    pub kind: String,
    pub name: String,
    pub version: String,
    pub builtin: bool,
    pub deprecation_status: String,
}

#[derive(Response)]
pub struct DoctorReport {
    // This is an `Option`, so that a response without the list is not mistaken for that of a healthy cluster.
    #[api(omit_empty)]
    pub findings: Option<Vec<DoctorFinding>>,
    #[api(omit_empty)]
    pub notes: Vec<String>,
}

#[derive(Response)]
pub struct DoctorFinding {
    /// A stable identifier, by which scripts can filter out this finding.
    pub code: String,
    pub problem: String,
    /// The nodes that the finding concerns. Empty if it concerns the whole cluster.
    pub nodes: Vec<String>,
    pub remedy: String,
    /// The shell commands that fix the problem. A word in capitals is a placeholder to fill in.
    pub commands: Vec<String>,
}

#[derive(Request)]
#[api(client)]
pub struct MonitorQuery {
    /// The least severe level to send. Default: `info`.
    pub log_level: OneOf<LogLevel>,
    /// The format of the lines. Default: `standard`.
    pub log_format: OneOf<MonitorFormat>,
}

/// The levels of the log, the least severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum MonitorFormat {
    Standard,
    Json,
}
