//! `conclave lease failing`: what could not be revoked or rotated in other systems, and passwords that do not log in there.

use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::output::{Report, table};

/// The lists of a response, and their names for people.
const COUNTS: [(&str, &str); 3] =
    [("revocations", "revocation"), ("rotations", "rotation"), ("passwords", "password")];

pub async fn run(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/failing")).await?;
    Ok(Report::answer(&answer, render(answer.data())))
}

fn render(data: &Value) -> String {
    let text = |item: &Value, name: &str| item[name].as_str().unwrap_or_default().to_owned();
    let items = data["failing"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut rows: Vec<_> =
        items.iter().map(|item| ["work", "path", "since"].map(|name| text(item, name))).collect();
    for (count, work) in COUNTS {
        let named = items.iter().filter(|item| item["work"] == work).count() as u64;
        let more = data[count].as_u64().unwrap_or_default().saturating_sub(named);
        if more > 0 {
            rows.push([work.to_owned(), format!("and {more} more"), String::new()]);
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
        let shown = render(&json!({ "failing": [item], "revocations": 0, "rotations": 3 }));
        assert!(shown.contains("db/static-roles/a") && shown.contains("and 2 more"), "{shown}");
        assert!(!shown.contains("revocation"), "{shown}");
        assert!(
            super::render(&json!({ "failing": [], "revocations": 0, "rotations": 0 }))
                .contains("Nothing keeps failing")
        );
    }
}
