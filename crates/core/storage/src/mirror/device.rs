//! State of a DRBD device, from the text of `/proc/drbd` (DRBD 8.4).

use acp_base::ByteSize;
use acp_wire_model::mirror::{MirrorPhase, SystemMirror};

use super::{Connection, DiskState, MirrorRole};

/// State of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceState {
    /// State of the local copy.
    pub disk: DiskState,
    /// State of the connection.
    pub connection: Connection,
    /// Whether this node is the primary.
    pub is_primary: bool,
    /// Whether all I/O waits.
    pub is_suspended: bool,
    /// Whether the copies are being compared.
    pub is_verifying: bool,
    /// Whether a resync runs, is paused or is being prepared.
    pub is_resyncing: bool,
    /// Data that is known to differ between the copies.
    pub out_of_sync: ByteSize,
    /// Time that a resync or a comparison still needs, in seconds.
    pub seconds_left: Option<u64>,
}

impl DeviceState {
    /// State of a device that does not exist.
    pub const ABSENT: Self = Self {
        disk: DiskState::Diskless,
        connection: Connection::StandAlone,
        is_primary: false,
        is_suspended: false,
        is_verifying: false,
        is_resyncing: false,
        out_of_sync: ByteSize(0),
        seconds_left: None,
    };

    /// Finds a device by its minor number.
    pub fn parse(text: &str, minor: u32) -> Self {
        let start = format!("{minor}: ");
        let mut lines = text.lines().map(str::trim_start).skip_while(|line| !line.starts_with(&start));
        let (states, counters) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
        let pair = |key| value(states, key)?.split_once('/');
        let (Some(connection), Some(roles), Some(disks)) = (value(states, "cs:"), pair("ro:"), pair("ds:")) else {
            return Self::ABSENT;
        };
        let is_resyncing = connection.contains("Sync") || connection.starts_with("WFBitMap");
        let is_verifying = connection.starts_with("Verify");
        let is_connected = connection == "Connected" || is_resyncing || is_verifying;
        let finish = lines
            .take_while(|line| !line.contains(" cs:"))
            .find_map(|line| line.strip_prefix("finish: ")?.split(' ').next());
        Self {
            seconds_left: finish
                .and_then(|time| time.split(':').try_fold(0, |sum, part| Some(sum * 60 + part.parse::<u64>().ok()?))),
            disk: disk(disks.0),
            connection: match connection {
                "StandAlone" => Connection::StandAlone,
                _ if is_connected => {
                    Connection::Connected { partner: disk(disks.1), is_partner_primary: roles.1 == "Primary" }
                }
                _ => Connection::Connecting,
            },
            is_primary: roles.0 == "Primary",
            is_suspended: states.rsplit(' ').next().is_some_and(|flags| flags.starts_with('s')),
            is_verifying,
            is_resyncing,
            out_of_sync: ByteSize(
                value(counters, "oos:").and_then(|kib| kib.parse::<u64>().ok()).unwrap_or_default() << 10,
            ),
        }
    }

    /// Returns the state of the other copy, if it is connected.
    pub const fn partner(self) -> Option<DiskState> {
        match self.connection {
            Connection::Connected { partner, .. } => Some(partner),
            Connection::StandAlone | Connection::Connecting => None,
        }
    }

    /// Whether both copies are connected and up to date.
    pub fn is_in_sync(self) -> bool {
        self.disk == DiskState::UpToDate && self.partner() == Some(DiskState::UpToDate)
    }

    /// Whether the connected copies differ, and DRBD does nothing about it.
    pub fn lacks_resync(self) -> bool {
        let differs = |partner| partner == DiskState::Inconsistent || self.is_in_sync() && self.out_of_sync.0 > 0;
        self.disk == DiskState::UpToDate && !self.is_resyncing && self.partner().is_some_and(differs)
    }

    /// Whether the device is as it should be in a mirror with two equal copies.
    pub fn needs_nothing(self, is_owner: bool) -> bool {
        let connected = Connection::Connected { partner: DiskState::UpToDate, is_partner_primary: !is_owner };
        self == Self { disk: DiskState::UpToDate, connection: connected, is_primary: is_owner, ..Self::ABSENT }
    }

    /// Returns the role of this node.
    pub const fn role(self) -> MirrorRole {
        match self.is_primary {
            false => MirrorRole::Secondary,
            true if self.is_suspended || self.partner().is_some() => MirrorRole::Primary,
            true => MirrorRole::Alone,
        }
    }

    /// Returns the state of the local copy for the rules. It differs from DRBD's only after an operator has overruled the log.
    pub fn trusted_disk(self, mirror: &SystemMirror) -> DiskState {
        match (self.disk, mirror.phase) {
            _ if !mirror.is_forced => self.disk,
            (DiskState::Outdated, MirrorPhase::Sole) => DiskState::Consistent,
            // A recovery may have brought back an owner that had lost the system.
            (DiskState::UpToDate, MirrorPhase::Resync) if !self.is_primary && self.partner().is_none() => {
                DiskState::Consistent
            }
            _ => self.disk,
        }
    }
}

/// Returns the number of completed requests of these block devices, if others are in progress. The texts are their files `stat`.
pub fn progress_while_busy(stats: impl Iterator<Item = String>) -> Option<u64> {
    const COMPLETED: [usize; 4] = [0, 4, 11, 15];
    const IN_PROGRESS: usize = 8;
    let (mut completed, mut is_busy) = (0, false);
    for stat in stats {
        let field =
            |index| stat.split_whitespace().nth(index).and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
        completed += COMPLETED.map(field).iter().sum::<u64>();
        is_busy |= field(IN_PROGRESS) > 0;
    }
    is_busy.then_some(completed)
}

fn value<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    line.split(' ').find_map(|word| word.strip_prefix(key))
}

/// States in which a disk comes or goes count as no disk.
fn disk(text: &str) -> DiskState {
    match text {
        "UpToDate" => DiskState::UpToDate,
        "Consistent" => DiskState::Consistent,
        "Outdated" => DiskState::Outdated,
        "Inconsistent" => DiskState::Inconsistent,
        _ => DiskState::Diskless,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "version: 8.4.11 (api:1/proto:86-101)
 1: cs:Unconfigured
41: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:2048
	[=>..................] sync'ed: 10.0% (2048/2276)K
	finish: 0:01:05 speed: 32 (32) K/sec
4001: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s---d-
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0
4002: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4
";

    #[test]
    fn a_primary_is_alone_only_when_its_io_goes_on_without_a_partner() {
        let [syncing, frozen, alone] = [41, 4001, 4002].map(|minor| DeviceState::parse(TEXT, minor));
        assert_eq!(
            [syncing, frozen, alone].map(DeviceState::role),
            [MirrorRole::Primary, MirrorRole::Primary, MirrorRole::Alone]
        );
        assert_eq!((syncing.partner(), syncing.out_of_sync), (Some(DiskState::Inconsistent), ByteSize::mib(2)));
        assert_eq!([syncing.seconds_left, frozen.seconds_left], [Some(65), None]);
        assert_eq!((frozen.connection, alone.connection), (Connection::Connecting, Connection::StandAlone));
        assert_eq!([1, 2].map(|minor| DeviceState::parse(TEXT, minor)), [DeviceState::ABSENT; 2]);
    }

    #[test]
    fn copies_that_differ_without_a_resync_are_noticed() {
        let lacks_resync = |(connection, partner, kib)| {
            let text = format!("1: cs:{connection} ro:Primary/Secondary ds:UpToDate/{partner} C r-----\n oos:{kib}");
            DeviceState::parse(&text, 1).lacks_resync()
        };
        assert_eq!([("Connected", "Inconsistent", 0), ("Connected", "UpToDate", 4)].map(lacks_resync), [true; 2]);
        let others = [("Connected", "UpToDate", 0), ("Connected", "Diskless", 4), ("WFBitMapS", "Inconsistent", 4)];
        assert_eq!(others.map(lacks_resync), [false; 3]);
    }

    #[test]
    fn every_deviation_from_two_equal_copies_needs_attention() {
        let well = "1: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----\n ns:8 oos:0";
        let needs_nothing = |text: &str, is_owner| DeviceState::parse(text, 1).needs_nothing(is_owner);
        assert!(needs_nothing(well, true) && !needs_nothing(well, false));
        assert!(needs_nothing(&well.replace("Primary/Secondary", "Secondary/Primary"), false));
        for (good, bad) in [
            ("Connected", "WFConnection"),
            ("Connected", "VerifyS"),
            ("Primary/", "Secondary/"),
            ("UpToDate/", "Diskless/"),
            ("/UpToDate", "/Diskless"),
            (" r-", " s-"),
            ("oos:0", "oos:4"),
        ] {
            assert!(!needs_nothing(&well.replace(good, bad), true), "{bad}");
        }
    }
}
