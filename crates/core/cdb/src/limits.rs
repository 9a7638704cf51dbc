//! Limits of the database, each with its reason.

use acp_base::ByteSize;

/// Maximum number of users, of grants, and of providers. Each node has a copy of their permissions.
pub const USERS_MAX: usize = 1_000;

/// Maximum number of users and groups in a grant, and of local groups of a user.
pub const GRANTEES_MAX: usize = 100;

/// Devices of one node in a mapping: the most virtual functions that a network card has.
pub const MAPPED_DEVICES_MAX: usize = 256;

/// Maximum number of sessions of a user, and of those that were ended early.
pub const SESSIONS_MAX: usize = 32;

/// Declared objects. Five times the size that one cluster is designed for; 100,000 specs use about 100 MB.
pub const OBJECTS_MAX: usize = 100_000;

/// IDs used in an epoch, including deleted objects. A deleted ID uses 32 bytes until the next epoch starts.
pub const UIDS_MAX: usize = 1_000_000;

/// Size of an encoded entry. A system with 16 disks and 16 interfaces uses 6 KB; the rest is a reserve.
pub const ENTRY_BYTES_MAX: usize = 256 << 10;

/// Nesting depth of an entry or a snapshot. A request has at most 128 levels, which is the limit of the JSON parser; an
/// entry adds two levels.
pub const DEPTH_MAX: usize = 160;

/// Nesting depth of a slot's value. The reply to a watch adds some levels, and its parser accepts 128 in total. Without
/// this limit, a reporter could cause replies that no client can parse.
pub const SLOT_DEPTH_MAX: usize = 32;

/// Reported objects: volumes, units and jobs of a full cluster.
pub const REPORTED_MAX: usize = 200_000;

/// Slots of all reporters: a status and a stats slot for each object.
pub const SLOTS_MAX: usize = 600_000;

/// Size of a slot's value as JSON. Larger data belongs in a log or a file.
pub const SLOT_BYTES_MAX: usize = 64 << 10;

/// Total size of all slot values as JSON: a status and a stats slot of 300 bytes for each of 100,000 objects. This
/// protects the node's memory from a faulty reporter.
pub const SLOTS_BYTES_MAX: usize = 64 << 20;

/// Reporters: a dozen services on each of 1,000 nodes, with a reserve.
pub const REPORTERS_MAX: usize = 16_384;

/// Slots of this node that wait to be sent to other nodes. Above this limit, all slots are sent again, which uses less
/// memory than the list of changes.
pub const UNSENT_MAX: usize = 100_000;

/// Slots in one publication, which is about one Varlink message.
pub const REPORTS_MAX: usize = 1_000;

/// Length of a reported object's name: a pool, a slash and a volume, with room for device paths.
pub const REPORTED_NAME_BYTES_MAX: usize = 128;

/// Changes in the journal: several seconds on a busy node, 4 MB.
pub const JOURNAL_CHANGES_MAX: usize = 65_536;

/// Size of deleted objects in the journal, which are kept for watches that have not reported the deletion yet.
pub const JOURNAL_GONE_BYTES_MAX: usize = 16 << 20;

/// Objects in one batch of a watch or a list: enough to keep the cost for each message low, few enough to be read at
/// once.
pub const BATCH_OBJECTS_MAX: usize = 128;

/// Approximate size of the objects after which a batch is complete: half a socket buffer of current kernels.
pub const BATCH_BYTES: usize = 100 << 10;

/// Smallest memory of a system. No kernel boots with less.
pub const MEMORY_MIN: ByteSize = ByteSize::mib(32);

/// Largest memory of a system: more than any available server has.
pub const MEMORY_MAX: ByteSize = ByteSize::gib(64 << 10);

/// Granularity of a system's memory.
pub const MEMORY_STEP: ByteSize = ByteSize::mib(1);

/// Size of a system's user data for cloud-init. A script that installs a program fits, the program does not.
pub const USER_DATA_BYTES_MAX: usize = 32 << 10;

/// Length of a password hash: `crypt` returns at most 384 bytes.
pub const PASSWORD_BYTES_MAX: usize = 384;

/// SSH keys that may log in to one system: enough for a team.
pub const KEYS_MAX: usize = 64;

/// Length of a public key: RSA with 16,384 bits and a comment.
pub const KEY_BYTES_MAX: usize = 4_096;

/// Rules of one firewall. The kernel checks them for every new connection.
pub const RULES_MAX: usize = 256;

/// Records of one zone. Larger zones need a dedicated name server.
pub const RECORDS_MAX: usize = 1_024;

/// Systems behind one ingress. Larger services need a dedicated load balancer.
pub const INGRESS_SYSTEMS_MAX: usize = 64;

/// Granularity of a disk's size: one sector.
pub const SECTOR: ByteSize = ByteSize(512);

/// Largest disk: half the maximum file size of ext4, so that the disk also fits with the metadata of qcow2.
pub const DISK_MAX: ByteSize = ByteSize::gib(8 << 10);

/// Length of a path: `PATH_MAX` of Linux without the terminating zero.
pub const PATH_BYTES_MAX: usize = 4_095;

/// Length of a free text in a spec.
pub const TEXT_BYTES_MAX: usize = 1_024;

/// Tags of one object. They are meant for filters and groups, not for a complete inventory.
pub const TAGS_MAX: usize = 32;

/// Length of a tag's value: a name or a short sentence.
pub const TAG_VALUE_BYTES_MAX: usize = 256;

/// Message types that one pipeline receives.
pub const TYPES_MAX: usize = 32;

/// Length of a pipeline's command. Longer commands belong in a script.
pub const COMMAND_BYTES_MAX: usize = 4_096;

/// Length of an address or an environment variable: a key or a certificate fits.
pub const SECRET_BYTES_MAX: usize = 8_192;

/// Smallest share with a size limit. A smaller file system has hardly any room besides its own metadata.
pub const SHARE_MIN: ByteSize = ByteSize::mib(16);

/// Granularity of a share's size: whole blocks of any file system.
pub const SHARE_STEP: ByteSize = ByteSize::mib(1);

/// Length of a share's name: the maximum length of a virtiofs mount tag.
pub const TAG_BYTES_MAX: usize = 36;
