//! The function `timestamp`, which formats the current time in UTC with a Go layout.

use conclave_proto::time_layout::format;
use gotmpl::Value;
use jiff::Timestamp;

use super::plain::{FuncResult, exec_error, text};

const RFC_3339: &str = "2006-01-02T15:04:05Z07:00";

pub fn timestamp(args: &[Value]) -> FuncResult {
    let now = Timestamp::now();
    match args {
        [] => Ok(text(format(now, RFC_3339))),
        [Value::String(layout)] if &**layout == "unix" => Ok(text(now.as_second().to_string())),
        [Value::String(layout)] => Ok(text(format(now, layout))),
        _ => Err(exec_error("timestamp takes nothing, \"unix\", or a layout such as \"2006-01-02\"")),
    }
}
