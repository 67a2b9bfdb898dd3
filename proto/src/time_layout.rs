//! Formats a time in UTC by a layout of Go, which shows how the reference time `Mon Jan 2 15:04:05 MST 2006` would be written.

use jiff::Timestamp;

/// The elements of a layout, with their `strftime` formats in UTC. Each element comes before the elements
/// that are a prefix of it, so that the longest one matches.
const ELEMENTS: [(&str, &str); 33] = [
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "UTC"),
    ("PM", "%p"),
    ("pm", "%P"),
    ("Z07:00:00", "Z"),
    ("Z07:00", "Z"),
    ("Z070000", "Z"),
    ("Z0700", "Z"),
    ("Z07", "Z"),
    ("-07:00:00", "+00:00:00"),
    ("-07:00", "+00:00"),
    ("-070000", "+000000"),
    ("-0700", "+0000"),
    ("-07", "+00"),
    ("2006", "%Y"),
    ("002", "%j"),
    ("__2", "%_j"),
    ("_2", "%e"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
];

/// Formats `time` in UTC by a layout of Go.
pub fn format(time: Timestamp, layout: &str) -> String {
    format_with(time, layout, |element| element)
}

/// As [`format()`], with each formatted element passed through `map`. The layout's literal text is copied unchanged.
pub fn format_with(time: Timestamp, mut layout: &str, map: impl Fn(String) -> String) -> String {
    let mut text = String::new();
    while let Some(first) = layout.chars().next() {
        let (length, formatted) = match fraction(time, layout).or_else(|| element(time, layout)) {
            Some((length, formatted)) => (length, map(formatted)),
            None => (first.len_utf8(), first.to_string()),
        };
        text.push_str(&formatted);
        layout = &layout[length..];
    }
    text
}

/// Returns the length and the formatted value of the element that `layout` begins with, if there is one.
fn element(time: Timestamp, layout: &str) -> Option<(usize, String)> {
    let (name, format) = ELEMENTS.iter().find(|(name, _)| layout.starts_with(name))?;
    let rest = &layout[name.len()..];
    let is_literal = match *name {
        // Words such as "Month".
        "Jan" | "Mon" => rest.starts_with(|next: char| next.is_ascii_lowercase()),
        // An underscore before the year.
        "_2" => rest.starts_with("006"),
        _ => false,
    };
    if is_literal {
        return None;
    }
    Some((name.len(), time.strftime(format).to_string()))
}

/// Like `element`, for a fraction of a second. `.000` gives as many digits as it has zeros, and `.999` drops
/// trailing zeros. A comma may replace the point.
fn fraction(time: Timestamp, layout: &str) -> Option<(usize, String)> {
    let digits = layout.strip_prefix(['.', ','])?;
    let digit = digits.chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
    let rest = digits.trim_start_matches(digit);
    if rest.starts_with(|next: char| next.is_ascii_digit()) {
        return None;
    }

    let length = layout.len() - rest.len();
    let mut text = format!("{}{}", &layout[..1], time.strftime("%9f"));
    text.truncate(length);
    if digit == '9' {
        text.truncate(text.trim_end_matches('0').trim_end_matches(['.', ',']).len());
    }
    Some((length, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layouts_are_those_of_go() {
        let time = "2027-03-09T17:08:07.025Z".parse().unwrap();
        for (layout, expected) in [
            ("2006-01-02T15:04:05Z07:00", "2027-03-09T17:08:07Z"),
            ("Mon Jan _2 15:04:05.000 MST 2006", "Tue Mar  9 17:08:07.025 UTC 2027"),
            ("Monday January 002 __2 03pm", "Tuesday March 068  68 05pm"),
            ("2.1.06 3:04PM -0700 %\u{e4}", "9.3.27 5:08PM +0000 %\u{e4}"),
            ("db_20060102", "db_20270309"),
            ("Month Janet", "Month Janet"),
            ("-07:00:00 Z070000", "+00:00:00 Z"),
            ("5.00 5,999999 5.9 5.0000000000", "7.02 7,025 7 7.025000000"),
        ] {
            assert_eq!(format(time, layout), expected, "{layout}");
        }
    }
}
