//! Output of results: a single writer for standard output, and three formats.
//!
//! **Invariant**: JSON and YAML output never depends on the terminal, its colours or its width.

mod age;
mod cell;
mod sections;
mod table;
mod writer;
pub(crate) mod yaml;

use std::io::IsTerminal;

use acp_base::Failure;
use serde::Serialize;
use serde_json::Value;

use self::{age::STALE_MS, table::OutputDevice};
pub(crate) use self::{
    age::{age, ago, until},
    cell::Style,
    table::{Column, now_ms},
    writer::Writer,
};
use crate::{args::Format, terminal};

/// Prints results in the selected format.
#[derive(Debug)]
pub(crate) struct Output {
    format: Format,
    writer: Writer,
    paper: OutputDevice,
    /// Results that are collected for one list.
    gathered: Option<Vec<Value>>,
}

impl Output {
    /// Creates an output to standard output. It uses colours if that is a terminal and the environment allows them.
    pub(crate) fn new(format: Format) -> Self {
        let wants_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
            && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
        let is_terminal = std::io::stdout().is_terminal();
        let width = is_terminal.then(terminal::width).flatten();
        Self {
            format,
            writer: Writer::stdout(),
            paper: OutputDevice { has_colour: wants_colour && is_terminal, width },
            gathered: None,
        }
    }

    /// Returns whether the output is for people and not for programs.
    pub(crate) fn is_for_people(&self) -> bool {
        self.format == Format::Table
    }

    /// Starts collecting results, until [`Self::release`] prints them as one list. In the format for people, they are
    /// still printed at once.
    pub(crate) fn gather(&mut self) {
        self.gathered = Some(Vec::new());
    }

    /// Prints the collected results.
    pub(crate) fn release(&mut self) -> Result<(), Failure> {
        match self.gathered.take() {
            Some(results) if !self.is_for_people() => self.value(&Value::Array(results)),
            _ => Ok(()),
        }
    }

    /// Returns the writer for output without a format, such as logs.
    pub(crate) fn writer(&mut self) -> &mut Writer {
        &mut self.writer
    }

    /// Prints a list of objects as returned by [`crate::view`]: as a table with these columns, or as JSON or YAML.
    pub(crate) fn list(&mut self, rows: &[Value], columns: &[Column]) -> Result<(), Failure> {
        match self.format {
            Format::Table => self.writer.text(&table::render(rows, columns, self.paper)),
            Format::Json | Format::Yaml => self.value(&Value::Array(rows.to_vec())),
        }
    }

    /// Returns a table as text, for commands that print more than one list.
    pub(crate) fn table(&self, rows: &[Value], columns: &[Column]) -> String {
        table::render(rows, columns, self.paper)
    }

    /// Prints one object, in sections or as JSON or YAML.
    pub(crate) fn object(&mut self, object: &Value) -> Result<(), Failure> {
        match self.format {
            Format::Table => {
                let is_next = self.gathered.as_mut().is_some_and(|shown| {
                    shown.push(Value::Null);
                    shown.len() > 1
                });
                self.writer.text(&format!("{}{}", if is_next { "\n" } else { "" }, sections::render(object)))
            }
            Format::Json | Format::Yaml => self.value(object),
        }
    }

    /// Prints the fields of a reply, or JSON or YAML.
    pub(crate) fn reply(&mut self, reply: &Value) -> Result<(), Failure> {
        match self.format {
            Format::Table => self.writer.text(&sections::reply(reply)),
            Format::Json | Format::Yaml => self.value(reply),
        }
    }

    /// Prints the result of an operation: the sentence for people, the fields for programs.
    pub(crate) fn done<T: Serialize>(&mut self, sentence: &str, fields: &T) -> Result<(), Failure> {
        match self.format {
            Format::Table => self.writer.text(&format!("{sentence}\n")),
            Format::Json | Format::Yaml => self.value(&to_value(fields)?),
        }
    }

    /// Prints one item of a stream: the given line, a line of JSON, or a YAML document.
    pub(crate) fn item(&mut self, line: &str, fields: &Value) -> Result<(), Failure> {
        match self.format {
            Format::Table => self.writer.text(&format!("{line}\n")),
            Format::Json => self.writer.text(&format!("{fields}\n")),
            Format::Yaml => self.writer.text(&format!("---\n{}", yaml::render(fields))),
        }
    }

    /// Prints a value as JSON or YAML.
    pub(crate) fn value(&mut self, value: &Value) -> Result<(), Failure> {
        if let Some(gathered) = &mut self.gathered {
            gathered.push(value.clone());
            return Ok(());
        }
        let text = match self.format {
            Format::Yaml => yaml::render(value),
            Format::Table | Format::Json => format!("{value:#}\n"),
        };
        self.writer.text(&text)
    }
}

/// Converts a reply into a JSON value.
pub(crate) fn to_value<T: Serialize>(fields: &T) -> Result<Value, Failure> {
    serde_json::to_value(fields).map_err(|error| Failure::internal(format!("the result cannot be written: {error}")))
}
