//! Reads the entries of the cluster log. A cursor allows reading to continue after any entry, on any node.
//!
//! **Invariant**: no entry is skipped silently. A node refuses a cursor whose entry is not in its log, because the log
//! was trimmed or because the cluster continued without the entry in another epoch. A gap in the stream is an error.

use std::{str::FromStr, time::Duration};

use acp_base::Failure;
use acp_io_rpc::Replies;
use acp_wire_api::{
    Empty,
    cluster::{
        EventSummary, GetStatus, LogEntry, ReadLog, ReadLogReply, ReadLogRequest, Undo, UndoRequest, VerifyLog,
        VerifyLogReply, WriteReply,
    },
};
use acp_wire_model::entry::Entry;

use crate::{Connection, home::CLUSTER};

/// Delay before a lost stream is opened again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A log entry and its result.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// Position in the log.
    pub index: u64,
    /// The entry; `None` if this version does not know its type.
    pub entry: Option<Entry>,
    /// Hash of the log up to and including this entry, 64 hexadecimal digits.
    pub hash: String,
    /// Reason for which the entry was rejected; `None` if it was applied.
    pub refused: Option<String>,
    /// Cursor to continue after this entry on any node: `<epoch>:<index>`.
    pub cursor: String,
    /// Its description.
    pub summary: EventSummary,
}

impl From<LogEntry> for Event {
    fn from(said: LogEntry) -> Self {
        let index = said.entry["index"].as_u64().unwrap_or_default();
        let entry = serde_json::from_value(said.entry).ok();
        Self {
            index,
            entry,
            hash: said.hash,
            refused: said.refused,
            cursor: said.cursor,
            summary: said.summary.unwrap_or_default(),
        }
    }
}

/// Position from which events are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventStart {
    /// The entry with this index. The first entry has index 1.
    Index(u64),
    /// The entry after the one with this cursor.
    After(String),
}

impl FromStr for EventStart {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        match text.parse() {
            Ok(0) => Err(Failure::invalid("the first entry has index 1")),
            Ok(index) => Ok(Self::Index(index)),
            Err(_no_number) if text.contains(':') => Ok(Self::After(text.to_owned())),
            Err(_no_number) => {
                Err(Failure::invalid(format!("{text:?} is neither an index nor a cursor, which is like 1-0a1b2c3d:42")))
            }
        }
    }
}

impl EventStart {
    fn request(&self, follow: bool) -> ReadLogRequest {
        match self {
            Self::Index(index) => ReadLogRequest { from: *index, cursor: None, follow, describe: true },
            Self::After(cursor) => ReadLogRequest { from: 0, cursor: Some(cursor.clone()), follow, describe: true },
        }
    }
}

/// Reads log entries from the replica of a node.
#[derive(Clone, Copy, Debug)]
pub struct Events<'a> {
    connection: &'a Connection,
}

impl<'a> Events<'a> {
    pub(crate) const fn new(connection: &'a Connection) -> Self {
        Self { connection }
    }

    /// Reads up to `limit` events from this position.
    ///
    /// # Errors
    /// `FailedPrecondition` if the node's log no longer contains the start position.
    pub async fn list(self, start: EventStart, limit: usize) -> Result<Vec<Event>, Failure> {
        self.read(Reader::new(start), limit).await
    }

    async fn read(self, mut reader: Reader, limit: usize) -> Result<Vec<Event>, Failure> {
        let request = reader.start.request(false);
        let mut replies = self.connection.service(CLUSTER)?.stream::<ReadLog>(request).await?.bounded();
        let mut events = Vec::new();
        while let Some(reply) = replies.next().await {
            events.extend(reader.take_from(self.connection, reply?).await?);
            if events.len() >= limit {
                break;
            }
        }
        events.truncate(limit);
        Ok(events)
    }

    /// Reads the newest events, up to `limit`.
    pub async fn newest(self, limit: usize) -> Result<Vec<Event>, Failure> {
        let status = self.connection.call::<GetStatus>(CLUSTER, Empty {}).await?;
        let read = async |count: usize| {
            // The log has no entries before the anchor: after a restore or a rejoin, only the resulting state exists.
            let from = (status.index + 1).saturating_sub(count.try_into().unwrap_or(u64::MAX)).max(status.anchor + 1);
            self.read(Reader { is_exact: false, ..Reader::new(EventStart::Index(from)) }, count).await
        };
        let mut events = read(limit).await?;
        if events.len() < limit && status.index > limit as u64 && sees_only_projects(self.connection).await {
            events = read(limit.max(SEARCHED_MAX)).await?;
        }
        Ok(events.split_off(events.len().saturating_sub(limit)))
    }

    /// Reads one event.
    pub async fn get(self, index: u64) -> Result<Event, Failure> {
        let found = self.list(EventStart::Index(index.max(1)), 1).await?.pop();
        let found = found.filter(|event| event.index == index.max(1));
        found.ok_or_else(|| Failure::not_found(format!("there is no event {index}: the log ends before it")))
    }

    /// Streams the events from this position, and then each new event. The stream survives restarts of daemons.
    pub fn follow(self, start: EventStart) -> EventsWatch {
        EventsWatch { connection: self.connection.clone(), reader: Reader::new(start), replies: None, is_lost: false }
    }

    /// Proposes a change that reverts an entry.
    pub async fn undo(self, index: u64) -> Result<WriteReply, Failure> {
        self.connection.call::<Undo>(CLUSTER, UndoRequest { index }).await
    }

    /// Lets the node verify the hash chain of its stored log. This can take a while.
    pub async fn verify(self) -> Result<VerifyLogReply, Failure> {
        self.connection.call::<VerifyLog>(CLUSTER, Empty {}).await
    }
}

/// Stream of events.
#[derive(Debug)]
pub struct EventsWatch {
    connection: Connection,
    reader: Reader,
    replies: Option<Replies<ReadLog>>,
    is_lost: bool,
}

impl EventsWatch {
    /// Waits for the next events. On `Unavailable`, the stream was lost; the next call continues after the last event.
    ///
    /// # Errors
    /// Fails if reading cannot continue, as for [`Events::list`].
    pub async fn next(&mut self) -> Result<Vec<Event>, Failure> {
        let answer = self.try_next().await;
        if answer.is_err() {
            self.replies = None;
            self.is_lost = true;
        }
        answer
    }

    async fn try_next(&mut self) -> Result<Vec<Event>, Failure> {
        if std::mem::take(&mut self.is_lost) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let replies = match &mut self.replies {
            Some(replies) => replies,
            None => {
                self.reader.last = None;
                let request = self.reader.start.request(true);
                let replies = self.connection.service(CLUSTER)?.stream::<ReadLog>(request).await?;
                self.replies.insert(replies)
            }
        };
        let reply =
            replies.next().await.unwrap_or_else(|| Err(Failure::unavailable("the stream of log entries ended")))?;
        self.reader.take_from(&self.connection, reply).await
    }
}

/// Number of entries among which the newest events of a project are searched.
const SEARCHED_MAX: usize = 2_000;

async fn sees_only_projects(connection: &Connection) -> bool {
    let caller = connection.call::<acp_wire_api::auth::GetCaller>(acp_wire_model::user::AUTH, Empty {}).await;
    caller.is_ok_and(|caller| caller.rights.is_some_and(|rights| !rights.reads_cluster()))
}

/// Accepts entries in order and checks that none is missing.
#[derive(Debug)]
struct Reader {
    start: EventStart,
    /// Index of the last entry received on the current stream.
    last: Option<u64>,
    /// Whether the first entry must have exactly the requested index. Otherwise, the oldest entry after it is accepted
    /// too.
    is_exact: bool,
    /// Whether the node leaves out the entries of other projects.
    is_filtered: bool,
}

impl Reader {
    const fn new(start: EventStart) -> Self {
        Self { start, last: None, is_exact: true, is_filtered: false }
    }

    async fn take_from(&mut self, connection: &Connection, reply: ReadLogReply) -> Result<Vec<Event>, Failure> {
        let mut last = self.last;
        let mut indexes = reply.entries.iter().filter_map(|one| one.entry["index"].as_u64());
        let has_gap = indexes.any(|index| self.check(last.replace(index), index).is_err());
        self.is_filtered |= has_gap && sees_only_projects(connection).await;
        self.take(reply)
    }

    fn take(&mut self, reply: ReadLogReply) -> Result<Vec<Event>, Failure> {
        let events: Vec<_> = reply.entries.into_iter().map(Event::from).collect();
        for event in &events {
            self.check(self.last, event.index)?;
            self.last = Some(event.index);
            self.start = EventStart::After(event.cursor.clone());
        }
        Ok(events)
    }

    fn check(&self, last: Option<u64>, index: u64) -> Result<(), Failure> {
        let wanted = match (&self.start, last) {
            (_, Some(last)) => last + 1,
            (EventStart::Index(first), None) if self.is_exact => *first,
            // The node validates the cursor.
            (EventStart::After(_) | EventStart::Index(_), None) => index,
        };
        if index == wanted || self.is_filtered {
            return Ok(());
        }
        Err(Failure::precondition(format!(
            "this node no longer stores log entry {wanted}: begin with entry {index}, the oldest that is available, \
             or ask another node"
        )))
    }
}

#[cfg(test)]
mod tests {
    use acp_base::Code;
    use serde_json::json;

    use super::*;

    /// Builds a reply with these indexes.
    fn reply(indexes: std::ops::RangeInclusive<u64>) -> ReadLogReply {
        let entry = |index: u64| {
            json!({
                "index": index, "epoch": {"number": 1, "id": "00000000-0000-0000-0000-0000000000aa"}, "time": 5,
                "actor": "root", "request": "", "action": {"type": "feature_level", "level": 2},
            })
        };
        let said = |index: u64| {
            let cursor = format!("1-000000aa:{index}");
            LogEntry { entry: entry(index), hash: "00".into(), refused: None, cursor, summary: None }
        };
        ReadLogReply { entries: indexes.map(said).collect() }
    }

    fn start(text: &str) -> EventStart {
        text.parse().expect(text)
    }

    fn indexes(taken: Result<Vec<Event>, Failure>) -> Vec<u64> {
        taken.expect("taken").iter().map(|event| event.index).collect()
    }

    #[test]
    fn start_position_parses_as_index_or_cursor() {
        assert_eq!(start("17").request(true), ReadLogRequest { from: 17, cursor: None, follow: true, describe: true });
        let cursor = Some("1-000000aa:4".to_owned());
        assert_eq!(
            start("1-000000aa:4").request(false),
            ReadLogRequest { from: 0, cursor, follow: false, describe: true }
        );
        for bad in ["0", "", "-1", "n1"] {
            assert!(bad.parse::<EventStart>().is_err(), "{bad}");
        }
    }

    #[test]
    fn missing_log_entries_are_reported_as_errors() {
        let mut reader = Reader::new(start("2"));
        assert!(reader.take(reply(9..=9)).expect_err("trimmed").message.contains("begin with entry 9"));
        assert_eq!(indexes(reader.take(reply(2..=3))), [2, 3]);
        assert_eq!(reader.take(reply(5..=5)).expect_err("a hole").code, Code::FailedPrecondition);
        assert_eq!(reader.start, start("1-000000aa:3"), "it is taken up again behind the last one");
        let mut newest = Reader { is_exact: false, ..Reader::new(start("2")) };
        assert_eq!(indexes(newest.take(reply(9..=9))), [9]);
        assert_eq!(indexes(Reader::new(start("1-000000aa:3")).take(reply(4..=4))), [4]);
    }

    #[test]
    fn an_entry_of_unknown_kind_is_passed_through() {
        let mut strange = reply(1..=1);
        strange.entries[0].entry = json!({"index": 1, "unreadable": "a kind of tomorrow"});
        let mut reader = Reader::new(start("1"));
        let event = reader.take(strange).expect("taken").remove(0);
        assert_eq!((event.index, event.entry.is_none()), (1, true));
        assert_eq!(indexes(reader.take(reply(2..=2))), [2]);
    }
}
