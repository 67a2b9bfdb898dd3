//! `conclave audit alerts`: lists the clients whose requests differed from their usual behaviour.

use conclave_api::system::{Alerts, ListedAlert};
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;

use crate::command::common::pages::table_or;
use crate::output::Report;

pub async fn run(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/alerts")).await?;
    Ok(Report::answer(&answer, render(&Alerts::from_json(answer.data())?)))
}

fn render(data: &Alerts) -> String {
    table_or(["Last time", "Rule", "Count", "Client", "Example"], &data.alerts, row, "There are no alerts.")
}

fn row(ListedAlert { details, accessor }: &ListedAlert) -> [String; 5] {
    let network = details.networks.first();
    let names = [&details.display_name, &details.entity_id, accessor];
    let client = names.into_iter().chain(network).find(|name| !name.is_empty());
    let example = details.paths.first().filter(|path| !path.is_empty()).or(network);
    [
        details.last_time.clone(),
        details.rule.clone(),
        details.count.to_string(),
        client.cloned().unwrap_or_default(),
        example.cloned().unwrap_or_default(),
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
        let render = |data: &serde_json::Value| render(&Alerts::from_json(data).unwrap());
        let shown = render(&json!({ "alerts": [alert("token-ci"), alert("")] }));
        assert!(shown.contains("token-ci") && shown.contains("10.0.0.0/24"), "{shown}");
        assert!(shown.contains("12") && shown.contains("secret/data/a"), "{shown}");
        assert!(render(&json!({ "alerts": [] })).contains("no alerts"));
    }
}
