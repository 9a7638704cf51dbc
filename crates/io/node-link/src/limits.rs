//! Limits of links, with the reason for each.

use std::time::Duration;

/// Time limit for a handshake: three round trips over the longest distance, and a busy host.
pub const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);

/// Maximum number of pending handshakes. Each uses about 40 KB. Beyond the limit, the newest handshake replaces the
/// oldest one, so that clients that connect without sending anything do not block others for long.
pub const HANDSHAKES_MAX: usize = 256;

/// Maximum number of pending handshakes from one address. A node only needs one per class.
pub const HANDSHAKES_PER_ADDRESS_MAX: usize = 32;

/// Time limit for a rejected peer to read the reason, and the maximum amount of data that is still read from it.
pub const PARTING_LIMIT: Duration = Duration::from_millis(500);
/// See [`PARTING_LIMIT`].
pub const PARTING_BYTES_MAX: u64 = 64 * 1024;

/// Maximum number of open conversations per link and direction. The services of a node have a few dozen with each peer.
pub const CONVERSATIONS_MAX: u32 = 256;

/// Maximum size of the opening message in its header, in bytes. It contains a service and a context. The longest part
/// is a forwarded API key.
pub const OPENING_BYTES_MAX: usize = 8 * 1024;

/// Maximum size of all headers of a request, in bytes.
pub const HEADERS_BYTES_MAX: u32 = 16 * 1024;

/// Flow-control window of one conversation in bytes. It is large enough for calls, because bulk data has its own
/// connections. It is small enough that a small call takes less than a millisecond next to a busy stream
/// (docs/adr/0011).
pub const STREAM_WINDOW_BYTES: u32 = 64 * 1024;

/// Flow-control window of a link in bytes. It is the sum of all its conversations. So conversations whose callers do
/// not read, like a paused console, do not block others.
pub const LINK_WINDOW_BYTES: u32 = CONVERSATIONS_MAX * STREAM_WINDOW_BYTES;

/// Size of one chunk in bytes. Together with the frame header of 9 bytes, it fills a TLS record.
pub const CHUNK_BYTES: usize = 16_375;

/// Maximum number of chunks that wait between a conversation and its link.
pub const CHUNKS_MAX: usize = 4;

/// Time without data after which a link is checked with a ping. The link is closed if there is no answer within the
/// same time.
pub const KEEPALIVE: Duration = Duration::from_secs(5);

/// Default time limit for opening a conversation.
pub const OPEN_LIMIT: Duration = Duration::from_secs(10);

/// Time limit for a TCP connection to a node.
pub const CONNECT_LIMIT: Duration = Duration::from_secs(3);

/// Maximum number of streams that a peer may have reset while they were being opened. The link is closed if there are
/// more (CVE-2023-44487).
pub const RESETS_MAX: usize = 64;

/// Size of the buffer for forwarding data, in bytes. It needs fewer system calls than the 16 KiB of a TLS record, and
/// still fits into the CPU cache.
pub const SPLICE_BYTES: usize = 64 * 1024;

/// Initial size of this buffer, in bytes. It is enough for most calls. A node forwards thousands of conversations with
/// two buffers each.
pub const SPLICE_FIRST_BYTES: usize = 4 * 1024;

/// Maximum number of unsent bytes in the socket of a bulk stream. During a live migration, the guest is paused until
/// the data before the last part of its memory was sent.
pub const BULK_UNSENT_BYTES_MAX: u32 = 64 * 1024;
