//! `conclave audit alerts`: who did what is unusual for them.

use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::output::{Report, table};

pub async fn run(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/alerts")).await?;
    Ok(Report::answer(&answer, render(answer.data())))
}

fn render(data: &Value) -> String {
    let alerts = data["alerts"].as_array().map(Vec::as_slice).unwrap_or_default();
    let rows: Vec<_> = alerts.iter().map(row).collect();
    match rows.as_slice() {
        [] => "There are no alerts.\n".to_owned(),
        rows => table::columns(["Last time", "Rule", "Count", "Client", "Example"], rows),
    }
}

fn row(alert: &Value) -> [String; 5] {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let first = |names: &[&str]| {
        let mut data = names.iter().map(|name| match &alert[*name] {
            Value::Array(items) => text(items.first().unwrap_or(&Value::Null)),
            value => text(value),
        });
        data.find(|name| !name.is_empty()).unwrap_or_default()
    };
    [
        text(&alert["last_time"]),
        text(&alert["rule"]),
        alert["count"].to_string(),
        first(&["display_name", "entity_id", "accessor", "networks"]),
        first(&["paths", "networks"]),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_client_is_shown_by_the_first_name_that_it_has() {
        let alert = |display_name: &str| {
            json!({
                "last_time": "2026-01-02T03:04:05Z", "rule": "refusals", "count": 12, "display_name": display_name,
                "entity_id": "", "accessor": "", "networks": ["10.0.0.0/24"], "paths": ["secret/data/a"],
            })
        };
        let shown = render(&json!({ "alerts": [alert("token-ci"), alert("")] }));
        assert!(shown.contains("token-ci") && shown.contains("10.0.0.0/24"), "{shown}");
        assert!(shown.contains("12") && shown.contains("secret/data/a"), "{shown}");
        assert!(super::render(&json!({ "alerts": [] })).contains("no alerts"));
    }
}
