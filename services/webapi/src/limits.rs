//! Limits of the server, with their reasons.

use std::time::Duration;

/// Maximum number of connections whose client may be anybody. A browser opens a few.
pub(crate) const STRANGERS_MAX: usize = 1024;
/// Maximum number of them from one address. So no address can use all of them, and users behind one proxy have enough.
pub(crate) const CONNECTIONS_PER_ADDRESS_MAX: usize = 128;
/// Maximum number of connections of `acpctl` that have authenticated.
pub(crate) const CONNECTIONS_MAX: usize = 512;
/// Number of them that only admins get.
pub(crate) const CONNECTIONS_RESERVED: usize = 128;
/// Maximum number of connections of one user, and of the admins at one address. `tunnel --listen` uses up to 48.
pub(crate) const CONNECTIONS_PER_OWNER_MAX: usize = 128;
/// Time limit for the TLS handshake, and for the head of a request.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a browser to receive data.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time in milliseconds after which a connection is closed if the other side acknowledges no data. It is the same as
/// the allowed silence while a volume is downloaded.
pub(crate) const UNREAD_MS_MAX: u32 = 60_000;
/// Maximum size of a browser's frame in bytes, the same as for request bodies in the API.
pub(crate) const FRAME_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of messages in one request in bytes, the same as in the API.
pub(crate) const MESSAGES_BYTES_MAX: usize = 900 * 1024;
/// Time limit for the API to accept them. It allows for a busy disk.
pub(crate) const SEND_TIMEOUT: Duration = Duration::from_secs(35);
/// Maximum size of a part of an image file in bytes, the same as in the API.
pub(crate) const PART_BYTES_MAX: usize = 1 << 20;
/// Maximum silence during the transfer of a volume.
pub(crate) const VOLUME_SILENCE: Duration = Duration::from_secs(60);
/// Time limit for preparing a volume for a download, or checking it after an upload. A volume of several TiB has to be
/// read and written for this.
pub(crate) const VOLUME_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// Time for which the rest of a request is read and discarded after it was answered.
pub(crate) const HEARD_WITHIN: Duration = Duration::from_secs(10);
/// Time limit for a body that is read as a whole: enough for the largest one on a slow connection.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a forwarded answer in bytes. A thousand objects need less than 4 MiB.
pub(crate) const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum size of an event in bytes.
pub(crate) const EVENT_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of simultaneous calls, watches and consoles of one browser.
pub(crate) const TASKS_MAX: usize = 64;
/// Maximum number of received pieces of a watch that are combined in one frame. With a frame for each of 20,000
/// systems, the frames would cost more than their content.
pub(crate) const CHUNKS_AT_ONCE: usize = 64;
/// Maximum size of a frame to a browser in bytes, unless a single event is larger. A browser sees only complete frames,
/// and considers the server dead after 12 s without one. This size is suitable for connections with 22 kbit/s or more.
pub(crate) const TOLD_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of frames that wait to be sent to a browser.
pub(crate) const OUTGOING_MAX: usize = 64;
/// Maximum number of keystrokes that wait for a guest.
pub(crate) const TYPED_MAX: usize = 64;
/// Lifetime of a session.
pub(crate) const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// Maximum number of sessions of all users.
pub(crate) const SESSIONS_MAX: usize = 1024;
/// Maximum number of sessions with one API key.
pub(crate) const SESSIONS_PER_KEY_MAX: usize = 20;
/// Lifetime of a sign-in link.
pub(crate) const LINK_LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of unused sign-in links.
pub(crate) const LINKS_MAX: usize = 64;
/// Time limit for the API to identify the owner of a key.
pub(crate) const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the agent to connect a remote program to a service. It is below the program's own limit, so that the
/// reason for a failure reaches it.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for ending the session of a user in the cluster.
pub(crate) const SIGN_OUT_TIMEOUT: Duration = Duration::from_secs(3);
/// Lifetime of the code of a program that waits for approval.
pub(crate) const CODE_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of such codes.
pub(crate) const CODES_MAX: usize = 64;
/// Maximum number of such codes for one address.
pub(crate) const CODES_PER_ADDRESS_MAX: usize = 4;

/// Time limit for opening the disks of a backup, and maximum time without data. The first use builds the appliance of libguestfs.
pub(crate) const FILES_TIMEOUT: Duration = Duration::from_secs(960);
