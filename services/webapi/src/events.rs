//! Parser for server-sent events of the API.

use acp_base::Failure;

use crate::limits::EVENT_BYTES_MAX;

/// An event.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) name: String,
    pub(crate) cursor: Option<String>,
    /// Data as JSON.
    pub(crate) data: String,
}

/// Splits the bytes of a stream into events.
#[derive(Debug, Default)]
pub(crate) struct Events {
    unread: Vec<u8>,
    event: Event,
}

impl Events {
    /// Adds bytes and returns all complete events.
    ///
    /// # Errors
    ///
    /// If an event is too long.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Result<Vec<Event>, Failure> {
        self.unread.extend_from_slice(bytes);
        let mut events = Vec::new();
        let mut begin = 0;
        while let Some(length) = self.unread[begin..].iter().position(|byte| *byte == b'\n') {
            let line = String::from_utf8_lossy(&self.unread[begin..begin + length]).into_owned();
            begin += length + 1;
            events.extend(self.line(line.trim_end_matches('\r')));
        }
        self.unread.drain(..begin);
        if self.unread.len() + self.event.data.len() > EVENT_BYTES_MAX {
            return Err(Failure::internal("an event of the API is too long"));
        }
        Ok(events)
    }

    /// Processes a line. An empty line ends an event, and one that starts with a colon is a heartbeat.
    fn line(&mut self, line: &str) -> Option<Event> {
        if line.is_empty() {
            let event = std::mem::take(&mut self.event);
            return (event != Event::default()).then_some(event);
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => value.clone_into(&mut self.event.name),
            "id" => self.event.cursor = Some(value.to_owned()),
            "data" => self.event.data.push_str(value),
            _comment => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_parsed_regardless_of_chunk_boundaries() {
        let text = ": here\n\nevent: put\nid: 7\ndata: {\"a\":1}\n\nevent: synced\ndata: {}\n\n";
        let put = || Event { name: "put".into(), cursor: Some("7".into()), data: "{\"a\":1}".into() };
        let synced = || Event { name: "synced".into(), cursor: None, data: "{}".into() };
        assert_eq!(Events::default().read(text.as_bytes()).expect("short"), [put(), synced()]);
        let mut events = Events::default();
        let singly: Vec<Event> = text.as_bytes().chunks(1).flat_map(|byte| events.read(byte).expect("short")).collect();
        assert_eq!(singly, [put(), synced()]);
    }

    #[test]
    fn an_event_without_an_end_is_refused() {
        assert!(Events::default().read(&vec![b'x'; EVENT_BYTES_MAX + 1]).is_err());
    }
}
