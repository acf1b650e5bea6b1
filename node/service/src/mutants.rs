//! Mutants of the service, which the simulator enables one at a time ([`Runtime::mutant_enabled`](evenkeel_host::Runtime::mutant_enabled)).

use evenkeel_host::Mutant;

/// A request for a split partition is rejected although the child that owns its key is here.
pub const KEY_NOT_FORWARDED: Mutant = Mutant("service: a request is not forwarded to a child partition");
/// A reader that means the right child's shard gets the left child's records.
pub const STREAM_READ_FORWARDED: Mutant =
    Mutant("service: the left child answers a stream read for its parent");
/// The sender takes one child's cursor for both, and skips rows that the other lacks.
pub const BATCH_FORWARDED: Mutant = Mutant("service: a child answers an index batch for its parent");
/// A range of a split partition is read from the one child that is here.
pub const ABSENT_CHILD_SKIPPED: Mutant = Mutant("service: a range skips a child partition that is not here");
/// A page that fills up with the last item of one child claims to be the last page.
pub const RANGE_ENDS_AT_SPLIT: Mutant = Mutant("service: a full page ends its range at the split key");
/// The capacity reserved for a write is refunded although the write is applied.
pub const WRITE_NOT_CHARGED: Mutant = Mutant("service: a write is not charged");
/// A native client is treated like a router, which has charged the table already.
pub const TABLE_QUOTA_IGNORED: Mutant = Mutant("service: native clients bypass their table's throughput");
/// A write is applied, and its client is told that it was throttled.
pub const THROTTLED_WRITE_APPLIED: Mutant = Mutant("service: a throttled write is applied");
/// A client that cannot reach a leader gets no help from its followers.
pub const DETOUR_DECLINED: Mutant = Mutant("service: no request is passed on to the leader");
/// A node that reaches only followers of the catalogue counts as down.
pub const HEARTBEAT_NOT_RELAYED: Mutant = Mutant("service: no heartbeat is passed on to the leader");
/// A shard with a slow drive or a lossy network keeps leading.
pub const SLOWNESS_IGNORED: Mutant = Mutant("service: a slow shard keeps its work");
/// Writers that outrun the flushes are rejected.
pub const WRITES_NOT_PACED: Mutant = Mutant("service: writes do not wait for room");
/// A wiped node finds its name among the initial members, and creates the catalogue again.
pub const INITIAL_MEMBER_BY_NAME: Mutant = Mutant("service: a wiped node is still an initial member");
/// A region with lossy links sends its eventually consistent reads across them.
pub const LOSS_SHEDS_READS: Mutant = Mutant("service: packet loss between regions moves reads");
