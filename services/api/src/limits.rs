//! Limits of the HTTP server, with their reasons.

use std::time::Duration;

/// Maximum number of connections. A browser uses six, a program a few. Beyond the limit, the oldest connection without
/// an authenticated request is closed.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// Maximum size of the request line and headers in bytes. A key, an ID and the headers of a browser need less than 2
/// KiB.
pub(crate) const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of headers of a request.
pub(crate) const HEADERS_MAX: usize = 64;
/// Size of the read buffer and of the write buffer of a connection, in bytes.
pub(crate) const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Size of the kernel's send buffer for clients that read slowly, in bytes.
pub(crate) const SEND_BUFFER_BYTES: usize = 256 * 1024;
/// Timeout for the head of a request, and for idle connections.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a request body in bytes. The largest spec is far smaller.
pub(crate) const BODY_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of the messages in one request, in bytes. Together with the overhead they fit into one message of the
/// bus.
pub(crate) const MESSAGES_BYTES_MAX: usize = 900 * 1024;
/// Maximum size of one part of an image upload, in bytes. The storage service accepts no larger ones.
pub(crate) const PART_BYTES_MAX: usize = 1 << 20;
/// Timeout for receiving a request body.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a client that does not read its response.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Default timeout of a request, the same as for calls of acpctl.
pub(crate) const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);
/// Timeout for finding out on which node a system is.
pub(crate) const HOME_LIMIT: Duration = Duration::from_secs(3);
/// Part of a request's timeout that is reserved for the response: waiting for nodes ends earlier, so that the response
/// can name the missing ones.
pub(crate) const ANSWER_RESERVE: Duration = Duration::from_secs(1);
/// Maximum timeout of a request, in milliseconds. Longer operations are jobs.
pub(crate) const TIMEOUT_MS_MAX: u64 = 600_000;
/// Maximum length of a request ID. The IDs of common tracing systems fit.
pub(crate) const REQUEST_ID_MAX: usize = 128;

/// Default page size of lists.
pub(crate) const LIMIT_DEFAULT: usize = 100;
/// Maximum page size. The cluster service returns that many objects in a few batches.
pub(crate) const LIMIT_MAX: usize = 1_000;
/// Maximum length of the position in a list. The name of a volume consists of two names and a slash.
pub(crate) const AFTER_MAX: usize = 256;
/// Maximum number of log lines in one response, the same as in the framework.
pub(crate) const LINES_MAX: u32 = 10_000;
/// Number of lines from the end of a service's log in which those of a job are looked for.
pub(crate) const LINES_OF_JOBS: u32 = 5_000;
/// Default number of log lines.
pub(crate) const LINES_DEFAULT: u32 = 100;

/// Minimum width of a scaled screenshot in pixels.
pub(crate) const WIDTH_MIN: u32 = 16;
/// Maximum width of a scaled screenshot in pixels, that of the largest displays.
pub(crate) const WIDTH_MAX: u32 = 7680;

/// Maximum number of watches of all keys. It is below the cluster service's limit for one user, because the API is a
/// single user there.
pub(crate) const WATCHES_MAX: usize = 64;
/// Maximum number of watches of one key, so that one key cannot use all of them.
pub(crate) const WATCHES_PER_KEY_MAX: usize = 16;
/// Time to wait for an error before the response of a watch without news is started. Later errors are sent as events.
pub(crate) const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval of keep-alive comments in a watch. Proxies and clients close silent connections after a minute.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Maximum length of `Last-Event-ID`. A cursor has about 100 characters.
pub(crate) const EVENT_ID_MAX: usize = 256;

/// Cache time of an API key's identity. Scopes are checked by the called service, so the only effect is that a key
/// revoked less than a second ago may be reported as lacking a scope instead of as unknown.
pub(crate) const KNOWN_FOR: Duration = Duration::from_secs(1);
/// Maximum number of cached identities.
pub(crate) const KNOWN_MAX: usize = 256;
/// Delay of the response to a request without a valid key.
pub(crate) const PENALTY: Duration = Duration::from_millis(500);
/// Maximum number of delayed responses. Further ones are rejected at once with "try again".
pub(crate) const PENALTIES_MAX: usize = 16;
/// Minimum time between two log messages with the same reason for a refusal. The message contains the number of
/// refusals since the last one.
pub(crate) const REFUSAL_PERIOD: Duration = Duration::from_secs(60);

/// Maximum length of an idempotency key. UUIDs and hashes fit.
pub(crate) const IDEMPOTENCY_KEY_MAX: usize = 255;
/// Retention time of stored responses in milliseconds.
pub const ANSWER_KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
/// Maximum number of stored responses. They usually need 2 MiB on disk and, while the API starts, in memory; at most 32
/// MiB.
pub(crate) const ANSWERS_MAX: usize = 4_096;
/// Maximum number of stored responses of one API key, so that one key cannot use all of them.
pub const ANSWERS_PER_KEY_MAX: usize = 1_024;
/// Maximum size of a stored response body in bytes. Of a larger response, only the status is stored.
pub(crate) const ANSWER_BYTES_MAX: usize = 8 * 1024;
/// Interval for the removal of expired responses, in milliseconds.
pub(crate) const SWEEP_MS: u64 = 10 * 60 * 1_000;

/// Interval of the checks whether the agent answers.
pub(crate) const AGENT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of such a check.
pub(crate) const AGENT_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the control plane to report which nodes are online. After that, members are listed without this state.
pub(crate) const PRESENCE_TIMEOUT: Duration = Duration::from_secs(2);
