//! Draws all samples as one SVG: a chart for each quantity, a line for each process.

use std::fmt::{Error, Write as _};

use super::sample::{Quantity, Series, end_s};

/// The size of a chart's area, in pixels.
const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 140.0;
const MARGIN: f64 = 60.0;
const LEGEND_WIDTH: f64 = 150.0;
const TICKS: [f64; 5] = [0.0, 0.25, 0.5, 0.75, 1.0];

pub fn svg(all: &[Series]) -> Result<String, Error> {
    let top = |chart: usize| MARGIN / 2.0 + chart as f64 * (HEIGHT + MARGIN);
    let (width, height) = (MARGIN + WIDTH + LEGEND_WIDTH, top(Quantity::ALL.len()));
    let mut text = format!(r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}""#);
    text += r#" font-family="sans-serif" font-size="11"><rect width="100%" height="100%" fill="white"/>"#;
    for (place, quantity) in Quantity::ALL.into_iter().enumerate() {
        writeln!(text, r#"<g transform="translate({MARGIN} {})">"#, top(place))?;
        chart(&mut text, all, quantity)?;
        text += "</g>";
    }
    Ok(text + "</svg>\n")
}

fn chart(text: &mut String, all: &[Series], quantity: Quantity) -> Result<(), Error> {
    let points = |series: &Series| -> Vec<(f64, f64)> {
        series
            .samples
            .iter()
            .filter_map(|sample| Some((sample.at_s, *sample.values.get(&quantity)?)))
            .collect()
    };
    let highest = all.iter().flat_map(points).map(|(_, value)| value).fold(1.0, f64::max);

    // The highest value is rounded up, so that each tick is a whole number.
    let (end_s, highest) = (end_s(all).max(1.0), (highest / 4.0).ceil() * 4.0);
    writeln!(text, r#"<text y="-8" font-weight="bold">{}</text>"#, quantity.title())?;
    for tick in TICKS {
        let (x, y) = (tick * WIDTH, (1.0 - tick) * HEIGHT);
        writeln!(text, r#"<path d="M0 {y}H{WIDTH}M{x} 0V{HEIGHT}" stroke="gainsboro"/>"#)?;
        writeln!(text, r#"<text x="-6" y="{y}" dy="4" text-anchor="end">{}</text>"#, tick * highest)?;
        let minutes = tick * end_s / 60.0;
        writeln!(text, r#"<text x="{x}" y="{HEIGHT}" dy="16" text-anchor="middle">{minutes:.1} min</text>"#)?;
    }

    for (place, series) in all.iter().enumerate().filter(|(_, series)| !points(series).is_empty()) {
        // The golden angle keeps any number of hues apart.
        let colour = format!("hsl({},70%,40%)", place * 137 % 360);
        let (stroke, note) = if series.is_lasting { (1.5, "") } else { (0.5, " (restarts)") };
        write!(text, r#"<polyline fill="none" stroke="{colour}" stroke-width="{stroke}" points=""#)?;
        for (at_s, value) in points(series) {
            write!(text, "{:.1},{:.1} ", at_s / end_s * WIDTH, (1.0 - value / highest) * HEIGHT)?;
        }
        let (name, y) = (&series.name, place * 13 + 8);
        writeln!(text, r#""/><text x="{WIDTH}" dx="12" y="{y}" fill="{colour}">{name}{note}</text>"#)?;
    }
    Ok(())
}
