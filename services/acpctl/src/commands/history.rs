//! `acpctl history`: shows past measurements, one line for each field.

use acp_base::{ByteSize, Failure};
use acp_wire_api::monitor::{FieldSeries, GetSeries, SeriesRequest};
use serde_json::{Value, json};

use crate::{
    args::HistoryArgs,
    output::{Column, Style, now_ms, to_value},
    session::Session,
};

/// Number of points on one line.
const WIDTH: u32 = 60;

/// Characters for the height of a bar, from low to high.
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

const COLUMNS: &[Column] = &[
    Column("FIELD", "/name", Style::Plain),
    Column("LAST", "/last", Style::Plain),
    Column("AVERAGE", "/average", Style::Plain),
    Column("MAX", "/max", Style::Plain),
    Column("OVER TIME", "/bars", Style::Plain),
];

pub(super) async fn run(session: &mut Session, args: HistoryArgs) -> Result<u8, Failure> {
    let HistoryArgs { kind, name, last, fields, on } = args;
    let points = session.out.is_for_people().then_some(WIDTH);
    let from_ms = now_ms().saturating_sub(last.millis());
    let request = SeriesRequest { kind, name, on, fields, from_ms, to_ms: None, points };
    let series = session.call::<GetSeries>("monitor", request).await?;
    if session.out.is_for_people() {
        let rows: Vec<Value> = series.fields.iter().map(row).collect();
        session.out.list(&rows, COLUMNS)?;
    } else {
        session.out.object(&to_value(&series)?)?;
    }
    Ok(crate::DONE)
}

fn row(field: &FieldSeries) -> Value {
    let largest = field.max.iter().flatten().copied().fold(0.0, f64::max);
    let known: Vec<f64> = field.average.iter().flatten().copied().collect();
    let count = u32::try_from(known.len()).map_or(f64::INFINITY, f64::from);
    let average = if known.is_empty() { None } else { Some(known.iter().sum::<f64>() / count) };
    let text = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| in_words(&field.name, value));
    json!({
        "name": field.name,
        "last": text(known.last().copied()),
        "average": text(average),
        "max": text((!known.is_empty()).then_some(largest)),
        "bars": bars(&field.average, largest),
    })
}

/// Draws a bar for each average, relative to the largest value. Missing values remain blank.
fn bars(points: &[Option<f64>], largest: f64) -> String {
    let bar = |value: f64| {
        let full = BARS.iter().zip(1_u32..).find(|(_, eighths)| value * 8.0 <= largest * f64::from(*eighths));
        full.map_or(BARS[7], |(bar, _)| *bar)
    };
    points.iter().map(|point| point.map_or(' ', bar)).collect()
}

fn in_words(name: &str, value: f64) -> String {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "bytes are whole and not below 0")]
    let bytes = || ByteSize(value as u64).to_string();
    match name {
        _ if name.ends_with("_bytes_per_s") => format!("{}/s", bytes()),
        _ if name.ends_with("_bytes") => bytes(),
        _ if name.ends_with("_percent") => format!("{value:.1}%"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_is_drawn_with_its_gaps() {
        let average = vec![Some(0.0), None, Some(50.0), Some(100.0)];
        let field = FieldSeries { name: "cpu_percent".into(), max: average.clone(), average };
        let row = row(&field);
        assert_eq!(row["bars"], "▁ ▄█");
        assert_eq!((&row["last"], &row["average"]), (&json!("100.0%"), &json!("50.0%")));
        let none = FieldSeries { name: "x".into(), max: vec![None], average: vec![None] };
        assert_eq!(super::row(&none)["max"], "-");
    }
}
