//! `acpctl logs`: prints the logs of containers, merged by time, or the console of one system.

use std::{collections::VecDeque, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_client::{Connection, Replies};
use acp_wire_api::hypervisor::{ReadOutput, ReadOutputRequest};
use acp_wire_model::{
    Kind,
    output::{OutputRecord, OutputStream},
};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use serde_json::json;

use super::{conditions_on, system};
use crate::{
    args::{LogArgs, LogOptions},
    error,
    output::now_ms,
    session::Session,
};

/// Default length of the output of a virtual machine.
const CONSOLE_BYTES: u32 = 65_536;

/// Largest cluster in which all nodes are asked for the earlier lines of a pinned container. For a floating one, they always are.
const NODES_MAX: usize = 16;

/// Time limit for the first answer of a node that does not have the container now.
const OTHER_NODE_LIMIT: Duration = Duration::from_secs(3);

/// Number of lines that are written at once.
const BATCH_LINES: usize = 512;

pub(super) async fn run(
    session: &mut Session,
    LogArgs { mut names, conditions, qemu, bytes, options }: LogArgs,
) -> Result<u8, Failure> {
    if let [name] = &names[..] {
        let place = session.place();
        session.go_to_system(name).await?;
        let system = session.get(Kind::System, name.as_str()).await?;
        if qemu {
            return system::process_log(session, &system, options.follow).await;
        }
        let is_plain = options == LogOptions { follow: options.follow, ..LogOptions::default() };
        if bytes.is_some() || (system.spec["type"] != "container" && is_plain) {
            return system::log(session, name, bytes.unwrap_or(CONSOLE_BYTES), options.follow).await;
        }
        session.return_to(&place);
        return print(session, &[(name.clone(), String::new())], &options).await;
    } else if qemu || bytes.is_some() {
        return Err(Failure::invalid("--qemu and --bytes take one system; for several containers, use --tail"));
    } else if names.is_empty() {
        let systems = session.list(Kind::System, conditions_on(Kind::System, &conditions)?).await?;
        names.extend(
            systems.iter().filter(|system| system.spec["type"] == "container").flat_map(|system| system.name.parse()),
        );
    }
    if names.is_empty() {
        return Err(Failure::not_found("no container matches --where; see: acpctl system list"));
    }
    print(session, &names.into_iter().map(|name| (name.clone(), name.to_string())).collect::<Vec<_>>(), &options).await
}

/// The part of a container's log that one node has.
struct Source {
    /// Index of the container.
    system: usize,
    /// Absent after the last reply.
    replies: Option<Replies<ReadOutput>>,
    records: VecDeque<OutputRecord>,
    /// Whether all records that existed at the start have been received.
    is_caught_up: bool,
}

impl Source {
    async fn open(acp: &Connection, system: usize, request: ReadOutputRequest) -> Result<Self, Failure> {
        let follows = request.follow;
        let replies = acp.service("hypervisor")?.stream::<ReadOutput>(request).await?;
        let replies = Some(if follows { replies } else { replies.bounded() });
        let mut source = Self { system, replies, records: VecDeque::new(), is_caught_up: false };
        source.receive().await.map(|()| source)
    }

    async fn receive(&mut self) -> Result<(), Failure> {
        let Some(mut replies) = self.replies.take() else { return Ok(()) };
        let reply = replies.next().await;
        self.is_caught_up |= !matches!(&reply, Some(Ok(reply)) if !reply.records.is_empty());
        if let Some(reply) = reply {
            self.records.extend(reply?.records);
            self.replies = Some(replies);
        }
        Ok(())
    }
}

/// Opens the log of a container on its node, and on those where it may have run before.
async fn open(
    session: &Session,
    index: usize,
    request: ReadOutputRequest,
    nodes: &[Name],
    offline: &[Name],
) -> Result<Vec<Source>, Failure> {
    let name = &request.name;
    let home = session.home_of(name).await;
    let spec = home.systems().get(name).await?.spec;
    let is_floating = spec["floating"] == true;
    let earlier = async |node: &Name| {
        let (acp, request) = (session.acp().on(Some(node)), ReadOutputRequest { follow: false, ..request.clone() });
        let opened = match offline.contains(node) {
            true => None,
            false => match tokio::time::timeout(OTHER_NODE_LIMIT, Source::open(&acp, index, request)).await {
                // The system's own node refuses too, and its error is shown.
                Ok(Err(failure)) if failure.code == Code::PermissionDenied => return None,
                opened => opened.ok().and_then(Result::ok),
            },
        };
        if opened.is_none() && spec["type"] == "container" {
            error::say(&format!(
                "note: {node} does not answer; the lines that {name} may have written there are missing"
            ));
        }
        opened
    };
    let others = nodes.iter().filter(|node| spec["node"] != node.as_str() && (is_floating || nodes.len() <= NODES_MAX));
    let (own, others) = tokio::join!(Source::open(&home, index, request.clone()), join_all(others.map(earlier)));
    let mut sources: Vec<Source> = others.into_iter().flatten().chain([own?]).collect();
    if let Some(tail) = request.tail.filter(|_| sources.len() > 1) {
        for source in &mut sources {
            while !source.is_caught_up {
                source.receive().await?;
            }
        }
        let count: usize = sources.iter().map(|source| source.records.len()).sum();
        (tail as usize..count).for_each(|_surplus| drop(take_oldest(&mut sources)));
    }
    Ok(sources)
}

fn take_oldest(sources: &mut [Source]) -> Option<(usize, OutputRecord)> {
    let source = sources
        .iter_mut()
        .filter(|source| !source.records.is_empty())
        .min_by_key(|source| source.records[0].time_us)?;
    Some((source.system, source.records.pop_front()?))
}

/// Prints the logs of containers, each with its label unless that is empty. One that cannot be read does not hide the others.
pub(super) async fn print(
    session: &mut Session,
    systems: &[(Name, String)],
    options: &LogOptions,
) -> Result<u8, Failure> {
    // With --node, only that node is asked.
    let members = if session.acp().node().is_none() { session.acp().nodes().members().await.ok() } else { None };
    let servers = members.into_iter().flat_map(|members| members.nodes).filter(|node| !node.is_witness());
    let nodes: Vec<Name> = servers.map(|node| node.name).collect();
    let offline = if nodes.len() > 1 { session.acp().nodes().offline().await } else { Vec::new() };
    let ([since_us, until_us], &LogOptions { tail, follow, .. }) =
        ([options.since, options.until].map(|time| time.map(|time| time.micros(now_ms()))), options);
    let opened = systems.iter().enumerate().map(|(index, (name, _label))| {
        open(
            session,
            index,
            ReadOutputRequest { name: name.clone(), since_us, until_us, tail, follow },
            &nodes,
            &offline,
        )
    });
    let opened = join_all(opened).await;
    let (mut printer, mut sources) =
        (Printer { systems, has_times: options.timestamps, status: crate::DONE }, Vec::new());
    for (index, result) in opened.into_iter().enumerate() {
        sources.extend(printer.tolerate(index, result)?);
    }
    let mut batch = Vec::new();
    loop {
        for source in sources.iter_mut().filter(|source| source.records.is_empty() && !source.is_caught_up) {
            printer.tolerate(source.system, source.receive().await)?;
        }
        let next = take_oldest(&mut sources);
        let is_end = next.is_none();
        batch.extend(next);
        if is_end || batch.len() >= BATCH_LINES {
            printer.write(session, batch.drain(..))?;
        }
        if is_end {
            break;
        }
    }
    let next = |mut source: Source| async move { (source.receive().await, source) };
    let mut waiting: FuturesUnordered<_> = sources.into_iter().map(next).collect();
    while let Some((result, mut source)) = waiting.next().await {
        printer.tolerate(source.system, result)?;
        printer.write(session, source.records.drain(..).map(|record| (source.system, record)))?;
        waiting.extend(source.replies.is_some().then(|| next(source)));
    }
    Ok(printer.status)
}

struct Printer<'a> {
    systems: &'a [(Name, String)],
    has_times: bool,
    /// Exit status of the command.
    status: u8,
}

impl Printer<'_> {
    /// Reports the failure of one of several containers, and goes on.
    fn tolerate<T: Default>(&mut self, system: usize, result: Result<T, Failure>) -> Result<T, Failure> {
        match result {
            Err(failure) if self.systems.len() > 1 && failure.code != Code::Cancelled => {
                self.status = failure.code.exit_status();
                error::say(&format!("error: {}", failure.about(&format!("system {}", self.systems[system].0))));
                Ok(T::default())
            }
            result => result,
        }
    }

    fn write(
        &self,
        session: &mut Session,
        records: impl Iterator<Item = (usize, OutputRecord)>,
    ) -> Result<(), Failure> {
        let (width, mut text) =
            (self.systems.iter().map(|(_name, label)| label.len()).max().unwrap_or(0), String::new());
        for (system, record) in records {
            let (name, label) = &self.systems[system];
            if session.out.is_for_people() {
                let label = if label.is_empty() { String::new() } else { format!("{label:width$} | ") };
                text += &line(&if self.has_times { format!("{label}{} ", time(&record)) } else { label }, &record);
            } else {
                session.out.item(
                    "",
                    &json!({ "time": time(&record), "system": name, "stream": record.stream, "text": record.text }),
                )?;
            }
        }
        session.out.writer().text(&text)
    }
}

fn time(record: &OutputRecord) -> String {
    let time = i64::try_from(record.time_us).ok().and_then(|micros| jiff::Timestamp::from_microsecond(micros).ok());
    format!("{:.6}", time.unwrap_or(jiff::Timestamp::MAX))
}

/// Formats a record. The parts of a long line are joined again if nothing is printed before them.
fn line(prefix: &str, record: &OutputRecord) -> String {
    let (text, end) =
        (plain(&record.text, prefix.is_empty()), if record.is_partial && prefix.is_empty() { "" } else { "\n" });
    if record.stream == OutputStream::Acp {
        format!("{prefix}[acp: {text}]{end}")
    } else {
        format!("{prefix}{text}{end}")
    }
}

/// Removes the control sequences of a guest, which could change colours, move the cursor or trigger a response. A carriage
/// return must not overwrite the name of its container.
fn plain(text: &str, keeps_returns: bool) -> String {
    anstream::adapter::strip_str(text)
        .flat_map(str::chars)
        .filter(|c| !c.is_control() || *c == '\t' || (*c == '\r' && keeps_returns))
        .collect()
}

/// Prints the last lines of a container that has failed, before the error.
pub(super) fn say_last_lines<'a>(name: &str, lines: impl IntoIterator<Item = &'a str>) {
    lines.into_iter().for_each(|text| error::say(&format!("{name} | {}", plain(text, false))));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_merged_by_time_and_printed_without_control_sequences() {
        let record = |time_us| OutputRecord {
            time_us,
            stream: OutputStream::Stdout,
            text: "\x1b[31ma\r".to_owned(),
            is_partial: true,
        };
        let source = |system, times: [u64; 2]| Source {
            system,
            replies: None,
            records: times.map(record).into(),
            is_caught_up: true,
        };
        let mut sources = [source(0, [1, 4]), source(1, [2, 3])];
        let order: Vec<_> = std::iter::from_fn(|| take_oldest(&mut sources)).map(|(system, _record)| system).collect();
        assert_eq!(order, [0, 1, 1, 0]);
        assert_eq!(
            [line("", &record(1)), line("db | ", &record(1)), time(&record(1_000))],
            ["a\r", "db | a\n", "1970-01-01T00:00:00.001000Z"]
        );
    }
}
