//! `conclave lease failing`: lists the revocations and rotations that fail in other systems, and the
//! stored passwords that those systems reject.

use conclave_api::system::{FailingResponse, FailingWork, WorkKind};
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;

use crate::output::{Report, table};

pub async fn run(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/failing")).await?;
    Ok(Report::answer(&answer, render(&FailingResponse::from_json(answer.data())?)))
}

fn render(data: &FailingResponse) -> String {
    let row = |item: &FailingWork| {
        [item.work.to_string(), item.path.clone(), item.since.clone().unwrap_or_default()]
    };
    let mut rows: Vec<_> = data.failing.iter().map(row).collect();

    let counts = [
        (WorkKind::Revocation, data.revocations),
        (WorkKind::Rotation, data.rotations),
        (WorkKind::Password, data.passwords),
    ];
    for (work, count) in counts {
        let named = data.failing.iter().filter(|item| item.work == work).count() as u64;
        let more = count.saturating_sub(named);
        if more > 0 {
            rows.push([work.to_string(), format!("and {more} more"), String::new()]);
        }
    }

    match rows.as_slice() {
        [] => "Nothing keeps failing. A revocation or rotation is listed after a minute of failures.\n"
            .to_owned(),
        rows => table::columns(["Work", "Path", "Since"], rows),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_not_named_is_counted() {
        let item =
            json!({ "work": "rotation", "path": "db/static-roles/a", "since": "2026-01-02T03:04:05Z" });
        let render = |data: &serde_json::Value| render(&FailingResponse::from_json(data).unwrap());
        let shown = render(&json!({ "failing": [item], "revocations": 0, "rotations": 3 }));
        assert!(shown.contains("db/static-roles/a") && shown.contains("and 2 more"), "{shown}");
        assert!(!shown.contains("revocation"), "{shown}");
        assert!(
            render(&json!({ "failing": [], "revocations": 0, "rotations": 0 }))
                .contains("Nothing keeps failing")
        );
    }
}
