//! `conclave operator site lost`: what the old site had beyond the promoted one.

use std::path::PathBuf;

use clap::Args;
use conclave_client::{Client, Method, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::command::common::pages::{Pages, cell, count, counted, items, time_cell};
use crate::command::operator::snapshot;
use crate::output::Report;
use crate::session::Session;
use crate::terminal::{self, quoted};

const PATH: &str = "sys/cluster/lost";

#[derive(Args)]
pub struct Lost {
    /// Take the data of this member [default: the most advanced]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Take the data in this folder, such as that of an earlier promotion
    #[arg(long, value_name = "NAME")]
    folder: Option<String>,
    /// Write the data to a backup, for "snapshot restore -only"; an existing file is replaced
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Delete the data of the last promotion for good, at all members unless one is named
    #[arg(long, conflicts_with = "save")]
    drop: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long, short)]
    yes: bool,
}

pub async fn run(args: Lost, session: &Session) -> Result<Report, Failure> {
    let client = session.client()?;
    let answer = client.send(Request::get(PATH).long_running()).await?;
    let is = |wanted: &Option<String>, found: &Value| wanted.as_ref().is_none_or(|wanted| found == wanted);
    let all = items(&answer.data()["folders"]);
    let named: Vec<_> =
        all.iter().filter(|one| is(&args.node, &one["node"]) && is(&args.folder, &one["folder"])).collect();
    let silent = items(&answer.data()["unanswered"]).iter().filter(|one| is(&args.node, &one["node"]));
    let mut warnings: Vec<_> = silent
        .map(|one| format!("It is not known what {} has: {}", cell(&one["node"]), cell(&one["error"])))
        .collect();
    let Some(&best) = named.first() else { return nothing(&args, all, &warnings) };
    let (chosen, mut others): (Vec<_>, Vec<_>) =
        named.into_iter().partition(|one| one["epoch"] == best["epoch"]);
    let is_unsure = !warnings.is_empty() || !others.is_empty();
    others.dedup_by(|one, before| !one["epoch"].is_null() && one["epoch"] == before["epoch"]);
    warnings.extend(others.into_iter().map(|one| match one["error"].is_null() {
        true => format!("There is also data of an earlier epoch, with other changes: {}", flags(one)),
        false => format!("Left out {}, which may have more: {}", flags(one), cell(&one["error"])),
    }));
    // Else `chosen` may not be what was listed: now, or when the command is repeated.
    if args.drop && is_unsure && args.node.is_none() && args.folder.is_none() {
        let known: Vec<_> = chosen.into_iter().map(flags).collect();
        return Err(Failure::refused(format!(
            "nothing was deleted. {}\nName the data to delete:\n{}",
            warnings.join("\n"),
            known.join("\n")
        )));
    }
    let mut report = if args.drop {
        drop_all(&chosen, args.yes, &client).await?
    } else {
        let is_reached = client.addresses().len() == 1 && answer.node() == best["node"].as_str();
        let holder = if is_reached { client.clone() } else { session.client_at(text(&best["api_addr"]))? };
        match &args.save {
            Some(file) => {
                snapshot::download(&format!("{PATH}-snapshot/{}", text(&best["folder"])), file, &holder)
                    .await?
            }
            None => list(best, &holder, answer.data()).await?,
        }
    };
    warnings.into_iter().for_each(|warning| report.warn(warning));
    Ok(report)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn flags(folder: &Value) -> String {
    format!("-node={} -folder={}", quoted(&cell(&folder["node"])), quoted(&cell(&folder["folder"])))
}

fn nothing(args: &Lost, all: &[Value], unknown: &[String]) -> Result<Report, Failure> {
    const NONE: &str = "No member keeps data from before a promotion";
    if !unknown.is_empty() {
        return Err(Failure::refused(format!(
            "no data was found at the members that answer. The old site's nodes show theirs once they have rejoined, and are unsealed\n{}",
            unknown.join("\n")
        )));
    }
    if !all.is_empty() {
        let known: Vec<_> = all.iter().map(flags).collect();
        return Err(Failure::refused(format!(
            "there is no such data. The members have:\n{}",
            known.join("\n")
        )));
    }
    if args.save.is_some() {
        return Err(Failure::refused(format!("{NONE}: no file was written")));
    }
    Ok(Report::new(format!("{NONE}.\n"), &json!({ "source": null, "folders": [] })))
}

async fn list(folder: &Value, holder: &Client, overview: &Value) -> Result<Report, Failure> {
    let path = format!("{PATH}/{}", text(&folder["folder"]));
    let mut pages = Pages::ask(holder, (Method::Get, &path), json!({}), "changes").await?;
    pages.data["source"] = folder.clone();
    for name in ["folders", "unanswered"] {
        pages.data[name] = overview[name].clone();
    }
    let hidden = count(&pages.data["hidden"]);
    if hidden > 0 {
        pages.warnings.push(format!(
            "Not shown: {} of paths or credentials that you may not list",
            counted(hidden, "change")
        ));
    }
    let cells = |row: &Value| {
        let both = if row["changed_here"] == true { " [also changed here]" } else { "" };
        let change = format!("{}{both}", cell(&row["change"]));
        [
            cell(&row["class"]),
            cell(&row["type"]),
            cell(&row["path"]),
            change,
            time_cell(&row["time"]),
            cell(&row["by"]),
            cell(&row["advice"]),
        ]
    };
    let empty = if hidden > 0 {
        "It has no change that you may see."
    } else {
        "No change was found that this cluster lacks."
    };
    let table = pages.table(
        ["Class", "Type", "Path or ID", "At the Old Site", "Time", "By", "What to Do"],
        cells,
        empty,
    );
    let mut shown = format!(
        "The data of {} ({}) reaches until {}.\n\n{table}",
        cell(&folder["node"]),
        cell(&folder["folder"]),
        time_cell(&folder["last_time"])
    );
    if !pages.rows().is_empty() {
        shown.push_str(
            "\nThese are not merged by themselves. To get FILE, add -save=FILE. List again after the commands; when you are done, add -drop.\n\
             A secret that exists here is restored beside itself: 'conclave kv cp -overwrite' then makes that value the current one.\n",
        );
    }
    Ok(pages.report(shown))
}

async fn drop_all(folders: &[&Value], yes: bool, client: &Client) -> Result<Report, Failure> {
    let names: Vec<_> =
        folders.iter().map(|one| format!("{} ({})", cell(&one["node"]), cell(&one["folder"]))).collect();
    let names = names.join(", ");
    if !yes && !terminal::asks(yes) {
        return Err(Failure::usage(format!(
            "the data of {names} may have the only copy of writes and keys: add -yes to delete it"
        )));
    }
    terminal::confirm(
        &format!("Delete the data of {names} for good, with all writes and keys that only it has?"),
        yes,
    )?;
    // The most advanced last, so that a failure leaves the data that has everything.
    for one in folders.iter().rev() {
        let request =
            Request::delete(format!("{PATH}/{}", text(&one["folder"]))).query("node", text(&one["node"]));
        client.send(request.once().long_running()).await?;
    }
    Ok(Report::new(format!("Success! Deleted the data of {names}\n"), &json!({ "dropped": folders })))
}
