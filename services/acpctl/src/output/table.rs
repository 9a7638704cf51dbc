//! Tables. Columns are as wide as their longest text, and nothing is truncated. If the terminal is too narrow, empty
//! columns are left out, the reason moves below its row, and the last column is wrapped.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::{
    Style,
    cell::{Cell, NOTHING, is_stale},
};

/// A column: heading, JSON pointer of the value, and format.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Column(pub(crate) &'static str, pub(crate) &'static str, pub(crate) Style);

impl Column {
    /// Creates a column with the format for the name of its field: `memory_bytes` is a size. `/*/` in the path selects
    /// a field of all parts.
    pub(crate) fn of(heading: &'static str, path: &'static str) -> Self {
        if let Some((parts, key)) = path.split_once("/*/") {
            return Self(heading, parts, Style::Each(key));
        }
        let key = path.rsplit('/').next().unwrap_or(path);
        let style = match key {
            "tags" => Style::Tags,
            // The name of a tag does not determine its format.
            _ if path.starts_with("/spec/notes/") => Style::Plain,
            "state" => Style::State,
            "nodes" => Style::Nodes,
            "replicate" | "notified" | "inputs" | "served_by" | "units" | "requires" | "bootstrap" => Style::Joined,
            "groups" | "users" | "servers" | "dependent_nodes" | "days" | "tasks" | "pools" => Style::Joined,
            "until_ms" | "expires_ms" => Style::Until,
            "sha256" => Style::Digest,
            "age_ms" => Style::Age,
            "cpu_ms" => Style::CpuTime,
            _ if path.starts_with("/spec/") && key.ends_with("_s") => Style::Span,
            _ if key.ends_with("_bytes") => Style::Bytes,
            _ if key.ends_with("percent") => Style::Percent,
            _ if key.ends_with("_ms") => Style::Since,
            _ => Style::Plain,
        };
        Self(heading, path, style)
    }

    /// Returns the text of the column in this row.
    pub(crate) fn text(&self, row: &Value) -> String {
        self.2.cell(row.pointer(self.1), row, now_ms()).text
    }

    /// Returns whether the column contains a reason, which can be long.
    pub(crate) fn is_reason(&self) -> bool {
        self.below().is_some()
    }

    /// Returns the prefix of the text if it is moved below its row, where it has no heading. `None` if it cannot be
    /// moved.
    fn below(&self) -> Option<&'static str> {
        match self.0 {
            "REASON" | "ERROR" | "TEXT" | "PROBLEM" | "MODEL" => Some(""),
            "REFUSED" => Some("refused: "),
            _ => None,
        }
    }
}

/// Number of spaces between columns.
const GAP: usize = 2;

/// Indentation of text below a row.
const BELOW: usize = 3;

/// Minimum width of a wrapped last column. In a narrower one, almost every word would be on its own line.
const ROOM_MIN: usize = 20;

/// SGR code of bold headings.
const BOLD: &str = "1";

/// Returns the present time in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

/// Properties of the output device.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutputDevice {
    pub(super) has_colour: bool,
    /// Number of columns of the terminal. `None` if the output is not a terminal.
    pub(super) width: Option<usize>,
}

/// Renders a table. The heading is also printed without rows.
pub(super) fn render(rows: &[Value], columns: &[Column], paper: OutputDevice) -> String {
    let now = now_ms();
    // Only show the age if a row is stale, and tags if a row has some.
    let is_shown = |column: &&Column| match column.2 {
        Style::Age => rows.iter().any(is_stale),
        Style::Tags => rows.iter().any(|row| row.pointer(column.1).is_some()),
        _ => true,
    };
    let mut columns: Vec<Column> = columns.iter().filter(is_shown).copied().collect();
    let mut cells: Vec<Vec<Cell>> = rows.iter().map(|row| line(row, &columns, now)).collect();
    let widths = |columns: &[Column], cells: &[Vec<Cell>]| -> Vec<usize> {
        columns.iter().enumerate().map(|(at, column)| width(column.0, cells, at)).collect()
    };
    let is_too_wide = |widths: &[usize]| {
        let all = widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
        paper.width.is_some_and(|width| all > width)
    };
    let mut reason = Vec::new();
    if is_too_wide(&widths(&columns, &cells)) && !rows.is_empty() {
        let says = |at: usize| at == 0 || cells.iter().any(|line| ![NOTHING, "0"].contains(&line[at].text.as_str()));
        let says: Vec<bool> = (0..columns.len()).map(says).collect();
        columns = kept(columns, &says);
        cells = cells.into_iter().map(|line| kept(line, &says)).collect();
        if is_too_wide(&widths(&columns, &cells))
            && let Some(begin) = columns.last().and_then(Column::below)
        {
            columns.pop();
            let said = |cell: Cell| (cell.text != NOTHING).then(|| format!("{begin}{}", cell.text));
            reason = cells.iter_mut().map(|line| line.pop().and_then(said)).collect();
        }
    }
    let widths = widths(&columns, &cells);
    if let Some(width) = paper.width.filter(|_| is_too_wide(&widths)) {
        let before = widths.iter().rev().skip(1).map(|width| width + GAP).sum::<usize>();
        if before + ROOM_MIN <= width {
            for cell in cells.iter_mut().filter_map(|line| line.last_mut()) {
                cell.text = wrapped(&cell.text, before, width);
            }
        }
    }
    let mut text = String::new();
    let headings = columns.iter().map(|column| (column.0, paper.has_colour.then_some(BOLD)));
    write_line(&mut text, headings, &widths);
    for (at, line) in cells.iter().enumerate() {
        let painted = line.iter().map(|cell| (cell.text.as_str(), cell.tone.colour().filter(|_| paper.has_colour)));
        write_line(&mut text, painted, &widths);
        if let (Some(Some(reason)), Some(width)) = (reason.get(at), paper.width) {
            text.push_str(&format!("{:BELOW$}{}\n", "", wrapped(reason, BELOW, width)));
        }
    }
    text
}

/// Returns the cells of the columns that are not empty.
fn kept<T>(line: Vec<T>, says: &[bool]) -> Vec<T> {
    line.into_iter().zip(says).filter(|(_, says)| **says).map(|(one, _)| one).collect()
}

/// Wraps a sentence. All lines begin in the same column.
fn wrapped(sentence: &str, indent: usize, width: usize) -> String {
    let (mut text, mut at) = (String::new(), indent);
    for word in sentence.split_whitespace() {
        let length = word.chars().count();
        if !text.is_empty() {
            if at + 1 + length > width {
                text.push_str(&format!("\n{:indent$}", ""));
                at = indent;
            } else {
                text.push(' ');
                at += 1;
            }
        }
        text.push_str(word);
        at += length;
    }
    text
}

fn line(row: &Value, columns: &[Column], now: u64) -> Vec<Cell> {
    let cell = |Column(_, pointer, style): &Column| {
        let mut cell = style.cell(row.pointer(pointer), row, now);
        if let Some(present) = present(row, pointer) {
            cell.text = format!("{} (now {})", cell.text, style.cell(Some(present), row, now).text);
        }
        cell
    };
    columns.iter().map(cell).collect()
}

/// Returns the present value of a setting that only changes with the next start: `cpus_now` for `cpus`,
/// `memory_now_bytes` for `memory_bytes`.
fn present<'a>(row: &'a Value, pointer: &str) -> Option<&'a Value> {
    let field = pointer.strip_prefix("/spec/")?;
    let name = match field.strip_suffix("_bytes") {
        Some(stem) => format!("{stem}_now_bytes"),
        None => format!("{field}_now"),
    };
    row["status"].get(name).filter(|value| !value.is_null())
}

fn width(heading: &str, cells: &[Vec<Cell>], at: usize) -> usize {
    let texts = cells.iter().map(|line| line[at].text.chars().count());
    texts.chain([heading.len()]).max().unwrap_or_default()
}

fn write_line<'a>(out: &mut String, texts: impl Iterator<Item = (&'a str, Option<&'a str>)>, widths: &[usize]) {
    for (at, (text, colour)) in texts.enumerate() {
        let padding = widths[at].saturating_sub(text.chars().count()) + GAP;
        match colour {
            Some(colour) => out.push_str(&format!("\x1b[{colour}m{text}\x1b[0m")),
            None => out.push_str(text),
        }
        if at + 1 < widths.len() {
            out.extend(std::iter::repeat_n(' ', padding));
        }
    }
    out.push('\n');
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const COLUMNS: [Column; 3] = [
        Column("NAME", "/name", Style::Plain),
        Column("STATE", "/status/state", Style::State),
        Column("REASON", "/status/reason", Style::Plain),
    ];

    #[test]
    fn columns_are_as_wide_as_needed_and_nothing_is_cut() {
        let rows = [
            json!({"name": "a-rather-long-name", "status": {"state": "up", "reason": ""}}),
            json!({"name": "b", "status": {"state": "degraded", "reason": "dnsmasq is äway"}}),
            json!({"name": "c", "status": null}),
        ];
        let expected = "\
NAME                STATE     REASON
a-rather-long-name  up        -
b                   degraded  dnsmasq is äway
c                   ?         -
";
        assert_eq!(render(&rows, &COLUMNS, OutputDevice::default()), expected);
    }

    #[test]
    fn narrow_table_drops_empty_columns_and_moves_the_reason_below() {
        let columns = [COLUMNS[0], COLUMNS[1], Column("VLAN", "/spec/vlan", Style::Plain), COLUMNS[2]];
        let rows = [
            json!({"name": "lan", "status": {"state": "degraded", "reason": "uplink: link eth1 does not exist"}}),
            json!({"name": "default", "status": {"state": "up", "reason": ""}}),
        ];
        let expected = "\
NAME     STATE
lan      degraded
   uplink: link eth1 does
   not exist
default  up
";
        let render = |width| render(&rows, &columns, OutputDevice { has_colour: false, width: Some(width) });
        assert_eq!(render(26), expected);
        assert!(render(80).contains("VLAN  REASON"), "there is room");
    }

    #[test]
    fn narrow_table_wraps_its_last_text_column() {
        let columns = [Column("INDEX", "/index", Style::Plain), Column("RESTARTS", "/restarts", Style::Plain)];
        let columns =
            [columns[0], columns[1], Column("WHAT", "/what", Style::Plain), Column("REFUSED", "/no", Style::Plain)];
        let rows = [
            json!({"index": 7, "restarts": 0, "what": "admitted node n2 at 10.0.0.2", "no": null}),
            json!({"index": 8, "restarts": 0, "what": "created pool fast", "no": "it exists already"}),
        ];
        let expected = "\
INDEX  WHAT
7      admitted node n2 at
       10.0.0.2
8      created pool fast
   refused: it exists
   already
";
        assert_eq!(render(&rows, &columns, OutputDevice { has_colour: false, width: Some(27) }), expected);
    }

    #[test]
    fn tags_column_is_shown_only_if_there_are_tags() {
        let columns =
            [COLUMNS[0], Column::of("TAGS", "/spec/notes/tags"), Column::of("AGE", "/spec/notes/tags/age_ms")];
        let rows =
            [json!({"name": "a", "spec": {"notes": {"tags": {"prod": "", "age_ms": "7"}}}}), json!({"name": "b"})];
        let expected = "NAME  TAGS           AGE\na     age_ms=7,prod  7\nb     -              -\n";
        assert_eq!(render(&rows, &columns, OutputDevice::default()), expected);
        assert_eq!(render(&rows[1..], &columns[..2], OutputDevice::default()), "NAME\nb\n");
    }

    #[test]
    fn colours_do_not_count_as_width() {
        let rows = [json!({"name": "a", "status": {"state": "up"}})];
        let expected = "\x1b[1mNAME\x1b[0m  \x1b[1mSTATE\x1b[0m  \x1b[1mREASON\x1b[0m\na     \x1b[32mup\x1b[0m     -\n";
        assert_eq!(render(&rows, &COLUMNS, OutputDevice { has_colour: true, width: None }), expected);
    }

    #[test]
    fn age_column_is_shown_only_for_old_reports() {
        let columns = [COLUMNS[0], Column("HEARD", "/age_ms", Style::Age)];
        let row = |age_ms: u64| json!({"name": "a", "stats": {}, "age_ms": age_ms});
        assert_eq!(render(&[row(1_000)], &columns, OutputDevice::default()), "NAME\na\n");
        assert_eq!(
            render(&[row(1_000), row(90_000)], &columns, OutputDevice::default()),
            "NAME  HEARD\na     1s\na     1m30s stale\n"
        );
    }

    #[test]
    fn value_pending_a_restart_is_shown_with_the_current_value() {
        let columns = [Column::of("CPUS", "/spec/cpus"), Column::of("MEMORY", "/spec/memory_bytes")];
        let status = json!({"memory_now_bytes": 64 << 20});
        let rows = [json!({"spec": {"cpus": 2, "memory_bytes": 96 << 20}, "status": status})];
        assert_eq!(render(&rows, &columns, OutputDevice::default()), "CPUS  MEMORY\n2     96MiB (now 64MiB)\n");
    }

    #[test]
    fn an_empty_list_has_its_heading() {
        assert_eq!(render(&[], &COLUMNS, OutputDevice::default()), "NAME  STATE  REASON\n");
    }
}
