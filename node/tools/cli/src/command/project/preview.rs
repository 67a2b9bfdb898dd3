//! `conclave project preview`: environments that inherit from another, and expire.

use clap::{Args, Subcommand};
use conclave_api::teams::{PreviewName, PreviewRequest, ProjectEnvironment};
use conclave_client::{Client, Request};
use conclave_schema::{Deferred, Response};
use conclave_toolkit::failure::Failure;

use super::api::{Environment, finished, report};
use crate::command::common::pages::{cell, time_cell};
use crate::output::Report;

const API: &str = "sys/previews";

#[derive(Subcommand)]
pub enum Preview {
    /// Create a preview, or extend it if it exists
    Create {
        #[command(flatten)]
        terms: Terms,
        /// The environment to inherit from [default: the first that you may write, except production]
        #[arg(long, value_name = "ENV")]
        from: Option<String>,
    },
    /// Give a preview a later expiry, and the secrets that were added to its parent
    Extend {
        #[command(flatten)]
        terms: Terms,
        /// Take the new expiry even if it is earlier than the present one
        #[arg(long, requires = "ttl")]
        shorten: bool,
    },
    /// Remove a preview and its services now; its secrets go to the trash
    Remove(Named),
}

#[derive(Args)]
pub struct Named {
    /// The preview, such as orders/pr-12
    #[arg(value_name = "PROJECT/NAME")]
    preview: Environment,
}

#[derive(Args)]
pub struct Terms {
    #[command(flatten)]
    named: Named,
    /// How long it lasts from now, up to 90d [default: 7d]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
}

impl Named {
    fn fields(&self) -> PreviewName {
        PreviewName { project: self.preview.project.clone(), name: self.preview.name.clone() }
    }
}

pub async fn run(command: Preview, client: &Client) -> Result<Report, Failure> {
    let (Terms { named, ttl }, from, extend_only, shorten) = match command {
        Preview::Create { terms, from } => (terms, from, false, false),
        Preview::Extend { terms, shorten } => (terms, None, true, shorten),
        Preview::Remove(named) => {
            let request = Request::post(format!("{API}/remove"), named.fields().to_body());
            let answer = finished(client.send(request.long_running()).await?)?;
            return Ok(report(&answer, format!("Success! Removed the preview {}\n", named.preview)));
        }
    };

    let request = PreviewRequest {
        preview: named.fields(),
        from,
        ttl: Deferred::from_flag(ttl),
        extend_only,
        create_only: false,
        shorten,
        dry_run: false,
    };
    let answer = client.send(Request::post(API, request.to_body())).await?;
    let shown = ProjectEnvironment::from_json(answer.data())?.preview.map(|preview| {
        format!(
            "Success! {} inherits from {}, and expires at {}\n",
            named.preview,
            cell(&preview.parent),
            time_cell(&preview.expire_time)
        )
    });
    Ok(report(&answer, shown.unwrap_or_default()))
}
