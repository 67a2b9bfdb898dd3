//! `timestamp`: the present time in UTC, in a layout of Go.

use gotmpl::Value;
use jiff::Timestamp;

use super::plain::{Outcome, text, wrong};

const RFC_3339: &str = "2006-01-02T15:04:05Z07:00";
/// The parts of Go's reference time, and the same for `strftime`. A part stands before those that it begins with.
const PARTS: [(&str, &str); 33] = [
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "UTC"),
    ("_2006", "_%Y"),
    ("2006", "%Y"),
    ("Z07:00", "Z"),
    ("Z0700", "Z"),
    ("Z07", "Z"),
    ("-07:00", "+00:00"),
    ("-0700", "+0000"),
    ("-07", "+00"),
    (".000000000", "%.9f"),
    (".000000", "%.6f"),
    (".000", "%.3f"),
    (".999999999", "%.f"),
    ("002", "%j"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("_2", "%e"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
    ("PM", "%p"),
    ("pm", "%P"),
];

pub fn timestamp(given: &[Value]) -> Outcome {
    let now = Timestamp::now();
    match given {
        [] => Ok(text(format(now, RFC_3339))),
        [Value::String(layout)] if &**layout == "unix" => Ok(text(now.as_second().to_string())),
        [Value::String(layout)] => Ok(text(format(now, layout))),
        _ => Err(wrong("timestamp takes nothing, \"unix\", or a layout such as \"2006-01-02\"")),
    }
}

fn format(time: Timestamp, mut layout: &str) -> String {
    let mut written = String::new();
    while let Some(letter) = layout.chars().next() {
        if let Some((part, form)) = PARTS.iter().find(|(part, _)| layout.starts_with(part)) {
            written.push_str(&time.strftime(form).to_string());
            layout = &layout[part.len()..];
        } else {
            written.push(letter);
            layout = &layout[letter.len_utf8()..];
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layouts_are_those_of_go() {
        let time = "2027-03-09T17:08:07.25Z".parse().unwrap();
        for (layout, expected) in [
            (RFC_3339, "2027-03-09T17:08:07Z"),
            ("Mon Jan _2 15:04:05.000 MST 2006", "Tue Mar  9 17:08:07.250 UTC 2027"),
            ("2.1.06 3:04PM -0700 %\u{e4}", "9.3.27 5:08PM +0000 %\u{e4}"),
            ("db_20060102", "db_20270309"),
        ] {
            assert_eq!(format(time, layout), expected);
        }
    }
}
