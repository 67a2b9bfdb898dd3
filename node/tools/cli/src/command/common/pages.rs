//! Gathers all pages of a paged response, and formats counts and table cells for people.

use conclave_client::{Client, Method, Request};
use conclave_schema::Encode;
pub use conclave_toolkit::counted;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::{Map, Value};

use crate::output::{Report, table, value};
use crate::terminal::{Progress, printable};

/// Rows in a page. This is the server's maximum, because each page costs the server a whole search.
const PAGE_ROWS: u64 = 50_000;

/// The `data` of an answer, with the rows of all its pages.
pub struct Pages {
    pub data: Value,
    pub warnings: Vec<String>,
    rows_name: &'static str,
}

impl Pages {
    /// Requests all pages, and joins their rows. Members of `fields` that are null are not sent. `rows_name`
    /// is the field of the response that has the rows.
    pub async fn ask(
        client: &Client,
        (method, path): (Method, &str),
        mut fields: Value,
        rows_name: &'static str,
    ) -> Result<Self, Failure> {
        let progress = Progress::start("Searching");
        let mut rows = Vec::new();
        // Some fields are only on the first page, so the data of all pages is merged.
        let mut data = Map::new();
        let mut warnings: Vec<String> = Vec::new();
        fields["limit"] = PAGE_ROWS.into();

        loop {
            let given = object(&fields).iter().filter(|(_, field)| !field.is_null());
            let request = match method {
                Method::Get => with_query(Request::get(path), &fields),
                _ => Request::post(path, given.map(|(name, field)| (name.clone(), field.clone())).collect()),
            };
            let answer = client.send(request.long_running()).await?;

            for warning in answer.warnings() {
                if warnings.iter().all(|known| known != warning) {
                    warnings.push(warning.to_owned());
                }
            }
            data.extend(object(answer.data()).clone());
            if let Some(Value::Array(more)) = data.remove(rows_name) {
                rows.extend(more);
            }

            fields["after"] = data.remove("next").unwrap_or_default();
            if fields["after"].is_null() {
                data.insert(rows_name.to_owned(), rows.into());
                return Ok(Self { data: data.into(), warnings, rows_name });
            }
            progress.set(format!("Fetched {} of {}", rows.len(), answer.data()["total"]));
        }
    }

    pub fn rows(&self) -> &[Value] {
        items(&self.data[self.rows_name])
    }

    /// Returns a report with `shown` as its table, and with the data and the warnings of all pages.
    pub fn report(self, shown: String) -> Report {
        let mut report = Report::new(shown, &self.data);
        self.warnings.into_iter().for_each(|warning| report.warn(warning));
        report
    }
}

/// Sends the members of `fields` that are not null as query parameters.
pub fn with_query(request: Request, fields: &Value) -> Request {
    let given = object(fields).iter().filter(|(_, field)| !field.is_null());
    given.fold(request, |request, (name, field)| request.query(name, value::plain(field)))
}

/// Formats `rows` as a table, or returns the message `if_empty` if there are no rows.
pub fn table_or<T, const N: usize>(
    headings: [&str; N],
    rows: &[T],
    cells: impl Fn(&T) -> [String; N],
    if_empty: &str,
) -> String {
    match rows {
        [] => format!("{if_empty}\n"),
        rows => table::columns(headings, &rows.iter().map(cells).collect::<Vec<_>>()),
    }
}

/// Returns the items of a JSON array, and no items for any other value.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Formats a value of a response so that it is safe to print. The items of a list are separated by commas.
pub fn cell(field: &impl Encode) -> String {
    json_cell(&field.to_json())
}

fn json_cell(field: &Value) -> String {
    match field {
        Value::Null => "n/a".to_owned(),
        Value::Array(list) => list.iter().map(json_cell).collect::<Vec<_>>().join(", "),
        other => printable(&value::cell("", other)),
    }
}

/// Formats a UTC time without its fraction of a second.
pub fn time_cell(time: &impl Encode) -> String {
    let time = &time.to_json();
    let whole = time.as_str().and_then(|text| text.split_once('.'));
    whole.map_or_else(|| cell(time), |(seconds, _)| cell(&format!("{seconds}Z")))
}
