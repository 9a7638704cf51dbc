//! Task that keeps a console connected to QEMU. Output on the connection triggers reading the log, and input is sent to
//! QEMU.

use std::{path::PathBuf, time::Duration};

use tokio::{
    net::UnixStream,
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};
use tracing::{debug, info, warn};

use super::{Console, INPUT_BYTES_MAX};
use crate::{
    degradations::{Degradations, Part},
    metrics,
    service::Machine,
};

/// Pause between attempts to connect. The log is read after each attempt.
const CONNECT_PAUSE: Duration = Duration::from_millis(250);

/// Pauses before the log is read after data arrived on the connection. QEMU writes to the connection first and to the
/// log later, so several attempts are needed. If the data is still missing after the last one, the log counts as
/// broken.
const LOOKS: [Duration; 4] =
    [Duration::from_millis(2), Duration::from_millis(10), Duration::from_millis(50), Duration::from_millis(250)];

/// The same after connecting. QEMU accepts connections late, and earlier output of the guest only appears in the log.
const LOOKS_AFTER_CONNECT: [Duration; 4] =
    [Duration::from_millis(20), Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(5)];

/// Time without output after input was sent. Then a key is pressed on the guest's keyboard, because a suspended guest
/// reacts to that, but not to its serial port.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// Number of reads from the connection in one turn. The limit keeps a flood of output from delaying other work.
const READS_MAX: usize = 16;

/// Task that keeps one console connected; see [`Console::feed`].
#[derive(Debug)]
pub(crate) struct Feed {
    console: Console,
    socket: PathBuf,
    machine: Machine,
    typed: mpsc::Receiver<Vec<u8>>,
    degradations: Degradations,
    /// Input on its way to QEMU.
    outgoing: Vec<u8>,
    /// When input was sent to the guest, if there was no output since.
    typed_at: Option<Instant>,
    /// Remaining pauses before the log is read again, and the time of the next read.
    looks: &'static [Duration],
    due: Instant,
    is_log_broken: bool,
}

impl Feed {
    pub(super) fn new(
        console: Console,
        socket: PathBuf,
        machine: Machine,
        typed: mpsc::Receiver<Vec<u8>>,
        degradations: Degradations,
    ) -> Self {
        Self {
            console,
            socket,
            machine,
            typed,
            degradations,
            outgoing: Vec::new(),
            typed_at: None,
            looks: &[],
            due: Instant::now(),
            is_log_broken: false,
        }
    }

    /// Connects, transfers data, and connects again after a failure. Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            match UnixStream::connect(&self.socket).await {
                Ok(stream) => self.attend(&stream).await,
                Err(error) => debug!(%error, "cannot connect to the console yet"),
            }
            self.look();
            sleep(CONNECT_PAUSE).await;
        }
    }

    async fn attend(&mut self, stream: &UnixStream) {
        info!("console connected");
        self.look();
        self.console.settled();
        self.schedule(&LOOKS_AFTER_CONNECT);
        while self.turn(stream).await.is_continue() {}
        info!("console disconnected");
        self.look();
        self.console.show_waiting();
        self.console.settled();
        self.console.finish();
        // This input was for the guest that has ended, not for the next one.
        self.outgoing.clear();
        self.typed_at = None;
        while self.typed.try_recv().is_ok() {}
    }

    async fn turn(&mut self, stream: &UnixStream) -> std::ops::ControlFlow<()> {
        let is_idle = self.outgoing.is_empty();
        let is_looking = !self.looks.is_empty();
        let silent_at = self.typed_at.map(|typed| typed + SILENT_MAX);
        let outcome = tokio::select! {
            ready = stream.readable() => ready.and_then(|()| self.receive(stream)),
            ready = stream.writable(), if !is_idle => ready.and_then(|()| self.send(stream)),
            Some(input) = self.typed.recv(), if is_idle => {
                self.outgoing = input;
                self.typed_at.get_or_insert_with(Instant::now);
                Ok(true)
            }
            () = sleep_until(silent_at.unwrap_or(self.due)), if silent_at.is_some() => {
                self.typed_at = None;
                self.machine.wake().await;
                Ok(true)
            }
            () = sleep_until(self.due), if is_looking => { self.looked(); Ok(true) }
        };
        self.trim().await;
        match outcome {
            Ok(true) => std::ops::ControlFlow::Continue(()),
            Ok(false) => std::ops::ControlFlow::Break(()),
            Err(error) => {
                debug!(%error, "the connection to the console failed");
                std::ops::ControlFlow::Break(())
            }
        }
    }

    /// Receives data from QEMU. Returns whether the connection is still open.
    fn receive(&mut self, stream: &UnixStream) -> std::io::Result<bool> {
        self.look();
        self.typed_at = None;
        let mut chunk = [0; INPUT_BYTES_MAX];
        for _ in 0..READS_MAX {
            match stream.try_read(&mut chunk) {
                Ok(0) => return Ok(false),
                Ok(count) => self.console.received(&chunk[..count]),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    self.console.settled();
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        self.look();
        self.schedule(&LOOKS);
        Ok(true)
    }

    fn send(&mut self, stream: &UnixStream) -> std::io::Result<bool> {
        match stream.try_write(&self.outgoing) {
            Ok(count) => {
                self.outgoing.drain(..count);
                Ok(true)
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(true),
            Err(error) => Err(error),
        }
    }

    fn schedule(&mut self, looks: &'static [Duration]) {
        // If the log is known to be broken, there is only one attempt.
        self.looks = if self.is_log_broken { &looks[..1] } else { looks };
        self.due = Instant::now() + looks[0];
    }

    /// Reads the log as scheduled, and schedules the next read. After the last one, shows the output that is missing in
    /// the log.
    fn looked(&mut self) {
        self.look();
        self.looks = self.looks.split_first().map_or(&[], |(_, rest)| rest);
        if let Some(next) = self.looks.first() {
            self.due = Instant::now() + *next;
            return;
        }
        let is_broken = self.console.is_waiting();
        if is_broken {
            self.console.show_waiting();
        }
        if is_broken != self.is_log_broken {
            self.log_broken(is_broken);
        }
    }

    fn log_broken(&mut self, is_broken: bool) {
        self.is_log_broken = is_broken;
        if is_broken {
            warn!("the guest's output cannot be written to its log");
            let reason = "the console's log does not take the output (is its disk full?): only those attached see it";
            self.degradations.set(Part::ConsoleLog, Some(reason.to_owned()));
        } else {
            info!("the guest's output is written to its log again");
            self.degradations.set(Part::ConsoleLog, None);
        }
    }

    fn look(&self) {
        if let Err(error) = self.console.read_log() {
            debug!(%error, "cannot read the console log");
        }
    }

    async fn trim(&self) {
        match self.console.trim().await {
            Ok(true) => metrics::trimmed(),
            Ok(false) => {}
            Err(error) => warn!(%error, "cannot trim the console log"),
        }
    }
}
