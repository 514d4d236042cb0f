//! Keys that stay on their node: the Paxos log and what a replica keeps beside its data. They are not versioned.
//!
//! `group`, `slot` are 8 bytes, `txn` is 20 (first start, node, sequence), `chunk` is 4, all big-endian, so that
//! they sort as numbers and that everything of one group is one span.
//!
//! | family | bytes | what | written |
//! |---|---|---|---|
//! | Log | `group 01` | [`hard_state`]: promised ballot, lease vote, membership | synced |
//! | Log | `group 02` | [`log_truncated`]: the slot below which the log is gone | synced |
//! | Log | `group 03` | [`log_removed`]: the generation of the descriptor by which the node left the group | synced |
//! | Log | `group 04` | [`log_archive`]: the truncated entries that are kept for absent members | synced |
//! | Log | `group 10 slot` | [`log_entry`]: an accepted entry | synced |
//! | State | `group 01` | [`applied`]: the slot whose effects are in State, Staged and Data | with those effects |
//! | State | `group 02` | [`descriptor`]: the shard's descriptor | when applied |
//! | State | `group 03` | [`closed`]: no commit at or below this timestamp comes any more | when applied |
//! | State | `group 04` | [`last_commit`]: the greatest commit timestamp applied | when applied |
//! | State | `group 05` | [`gc_horizon`]: reads below it are refused | when applied |
//! | State | `group 06` | [`statistics`]: the shard's size, as applied | when applied |
//! | State | `group 07` | [`snapshot_state`]: a snapshot is being received | when it starts and ends |
//! | State | `group 08 table` | [`schema_barrier`]: a table's schema version change | when applied |
//! | State | `group 09` | [`dataless`]: the replica applies no data: a witness | when it is created |
//! | State | `group 0a` | [`seal`]: the shard waits to be merged into its left neighbour | when applied |
//! | State | `group 0b` | [`border`]: since which generation a shard that came of a merge ends where it does | when applied |
//! | State | `group 0c` | [`odd`]: a scrub has found that this node's replica differs | synced, until a snapshot |
//! | State | `group 10 txn` | [`prepared`]: a prepare record | when applied |
//! | State | `group 11 txn` | [`outcome`]: how a transaction ended | when applied |
//! | State | `group 12 at span` | [`abandoned`]: keys that nobody reaches at or above a timestamp | when applied |
//! | State | `group 13 at` | [`load_mark`]: what hides, or has hidden, versions of a load | when applied |
//! | State | `group 14 txn` | [`hold`]: the locks of a transaction after PREPARE TRANSACTION | when applied |
//! | Staged | `group txn chunk` | [`staged`]: writes of an undecided transaction | when applied |
//! | Files | `group slot` | [`file`]: a sorted file of versions, until it is settled | when applied |
//! | Node | `01` | [`NODE_IDENTITY`]: cluster id, node id | when the node joins |
//! | Node | `02` | [`NODE_FORMAT`]: version of the disk format | when the folder is created |
//! | Node | `03` | [`NODE_INCARNATION`]: counts starts of the process | at start |
//! | Node | `04` | [`NODE_PEERS`]: the address book as last known | when it changes |
//! | Node | `05` | [`NODE_FOLDER`]: the folder's own id, in the log's and in the data's engine | when the folder is made |
//! | Node | `06` | [`NODE_PLAN`]: the first nodes of the cluster, and whether this one has its first replicas | at `init` |
//! | Node | `07` | [`NODE_DAMAGED`]: the holes of the data engine | synced, before a bad block goes |
//! | Node | `08 number` | [`mark`]: a sign of where this folder's history has got to | once a second, with the log |
//! | Node | `09 node` | [`heard_mark`]: the last mark of another node | when it has changed, once a second |
//! | Node | `0a` | [`NODE_WENT_BACK`]: another node remembers more of this one than its folder | when it is found |
//! | Node | `0b` | [`NODE_COPIES`]: the copies of databases, and the bases here | synced, with the data |
//! | Node | `0c database key` | [`tentative`]: a record of a log of tentative writes | synced, with the log |
//! | Node | `0d` | [`NODE_CLOCK`]: a time that has passed, and a refused jump | once a second, with the log |
//! | Node | `0e` | [`NODE_TIME_SET`]: the keepers of the cluster's time, or UTC | synced, with the log |
//! | Node | `10 group` | [`node_replica`]: a replica lives here | when it is created |
//! | Node | `11 group chunk` | [`snapshot_chunk`]: a part of a snapshot that is being received | as it comes |
//! | Node | `12 group` | [`snapshot_complete`]: all chunks are here, to be put in place | until they are |
//! | Node | `13 group found` | [`odd_copy`]: the rows of an odd replica are kept, or will be | until an operator drops them |
//! | Node | `14 group found chunk` | [`odd_chunk`]: a part of those rows | before a snapshot or a removal |
//! | Node | `20` | [`NODE_SHIFT`]: the total of the time shifts that this folder has made | when one is complete |
//! | Node | `21` | [`NODE_SHIFT_ORDERED`]: the total that it has to reach at the next start | synced, with the log |
//! | Node | `22` | [`NODE_SHIFT_PROGRESS`]: how far an engine has been rewritten | with each batch of a shift |
//! | Node | `28` | [`NODE_SALVAGED`]: damaged rows were given up | synced, with the log |
//! | Node | `30 node number` | [`sample`]: ten seconds of a node's history, for the console's charts | synced, with the log |

use bytes::Bytes;
use meridian_types::{FamilyMember, GroupId, Key, NodeId, Slot, Span, Timestamp, TxnId};

use crate::{KeyError, KeyReader, TableId};

const LOG_HARD_STATE: u8 = 0x01;
const LOG_TRUNCATED: u8 = 0x02;
const LOG_REMOVED: u8 = 0x03;
const LOG_ARCHIVE: u8 = 0x04;
const LOG_ENTRY: u8 = 0x10;

const STATE_APPLIED: u8 = 0x01;
const STATE_DESCRIPTOR: u8 = 0x02;
const STATE_CLOSED: u8 = 0x03;
const STATE_LAST_COMMIT: u8 = 0x04;
const STATE_GC_HORIZON: u8 = 0x05;
const STATE_STATISTICS: u8 = 0x06;
const STATE_SNAPSHOT: u8 = 0x07;
const STATE_SCHEMA_BARRIER: u8 = 0x08;
const STATE_DATALESS: u8 = 0x09;
const STATE_SEAL: u8 = 0x0a;
const STATE_BORDER: u8 = 0x0b;
const STATE_ODD: u8 = 0x0c;
const STATE_PREPARED: u8 = 0x10;
const STATE_OUTCOME: u8 = 0x11;
const STATE_ABANDONED: u8 = 0x12;
const STATE_LOAD_MARK: u8 = 0x13;
const STATE_HOLD: u8 = 0x14;

/// In [`abandoned`], precedes the member of a family.
const MEMBER_FOLLOWS: u8 = 2;

/// Node: cluster id and node id.
pub const NODE_IDENTITY: &[u8] = &[0x01];
/// Node: version of the disk format.
pub const NODE_FORMAT: &[u8] = &[0x02];
/// Node: how often the process has started on this folder.
pub const NODE_INCARNATION: &[u8] = &[0x03];
/// Node: the address book as last known, so that a restarted node finds the others before it has SQL.
pub const NODE_PEERS: &[u8] = &[0x04];
/// Node: the folder's own id, drawn when it was made.
pub const NODE_FOLDER: &[u8] = &[0x05];
/// Node: the first nodes of the cluster, and whether this one has created its first replicas.
pub const NODE_PLAN: &[u8] = &[0x06];
/// Node: the holes of the data engine. Release 0.3 wrote a text here, and rebuilds all data if it finds any value.
pub const NODE_DAMAGED: &[u8] = &[0x07];
const NODE_MARK: u8 = 0x08;
const NODE_HEARD_MARK: u8 = 0x09;
/// Node: another node remembers a later state of this one than its folder has: how it was found.
pub const NODE_WENT_BACK: &[u8] = &[0x0a];
/// Node: the copies of the databases with available tables, and the bases of those that are here.
pub const NODE_COPIES: &[u8] = &[0x0b];
const NODE_TENTATIVE: u8 = 0x0c;
/// Node: a time that has passed, and the jump of its time source that the clock refuses.
pub const NODE_CLOCK: &[u8] = &[0x0d];
/// The cluster's sources of time. Absent until the cluster has had keepers.
pub const NODE_TIME_SET: &[u8] = &[0x0e];
const NODE_REPLICA: u8 = 0x10;
const NODE_SNAPSHOT_CHUNK: u8 = 0x11;
const NODE_SNAPSHOT_COMPLETE: u8 = 0x12;
const NODE_ODD_COPY: u8 = 0x13;
const NODE_ODD_CHUNK: u8 = 0x14;
/// Node: the total of the time shifts that this folder has made.
pub const NODE_SHIFT: &[u8] = &[0x20];
/// Node: the total that the folder has to reach at the next start.
pub const NODE_SHIFT_ORDERED: &[u8] = &[0x21];
/// Node: how far this engine has been rewritten for a time shift.
pub const NODE_SHIFT_PROGRESS: &[u8] = &[0x22];
/// Damaged rows were given up, and the cluster has not recorded that yet.
pub const NODE_SALVAGED: &[u8] = &[0x28];
const NODE_SAMPLE: u8 = 0x30;

fn group_kind(group: GroupId, kind: u8, room: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(9 + room);
    key.extend_from_slice(&group.get().to_be_bytes());
    key.push(kind);
    key
}

fn push_txn(key: &mut Vec<u8>, txn: &TxnId) {
    key.extend_from_slice(&txn.first_start.as_nanos().to_be_bytes());
    key.extend_from_slice(&txn.node.get().to_be_bytes());
    key.extend_from_slice(&txn.seq.to_be_bytes());
}

fn read_u64(r: &mut KeyReader<'_>) -> Result<u64, KeyError> {
    let raw = r.take(8)?.try_into().expect("eight bytes were taken");
    Ok(u64::from_be_bytes(raw))
}

fn read_u32(r: &mut KeyReader<'_>) -> Result<u32, KeyError> {
    let raw = r.take(4)?.try_into().expect("four bytes were taken");
    Ok(u32::from_be_bytes(raw))
}

fn read_txn(r: &mut KeyReader<'_>) -> Result<TxnId, KeyError> {
    Ok(TxnId {
        first_start: Timestamp::from_nanos(read_u64(r)?),
        node: NodeId::new(read_u32(r)?),
        seq: read_u64(r)?,
    })
}

fn expect_kind(r: &mut KeyReader<'_>, kind: u8) -> Result<(), KeyError> {
    let at = r.position();
    match r.take(1)?[0] {
        found if found == kind => Ok(()),
        tag => Err(KeyError::UnexpectedTag { at, tag }),
    }
}

/// Everything of one group, in any of the families Log, State, Staged and Files.
pub fn group_span(group: GroupId) -> Span {
    Span::prefix(&Key::copy_from(&group.get().to_be_bytes()))
}

/// The group that a key of the families Log, State, Staged and Files belongs to.
pub fn group_of(key: &[u8]) -> Result<GroupId, KeyError> {
    read_u64(&mut KeyReader::new(key)).map(GroupId::new)
}

/// Log: promised ballot, lease vote, membership.
pub fn hard_state(group: GroupId) -> Bytes {
    group_kind(group, LOG_HARD_STATE, 0).into()
}

/// Log: the slot up to which the log is gone.
pub fn log_truncated(group: GroupId) -> Bytes {
    group_kind(group, LOG_TRUNCATED, 0).into()
}

/// Log: the generation of the descriptor by which this node left the group.
pub fn log_removed(group: GroupId) -> Bytes {
    group_kind(group, LOG_REMOVED, 0).into()
}

/// Log: the truncated entries that are kept for absent members.
pub fn log_archive(group: GroupId) -> Bytes {
    group_kind(group, LOG_ARCHIVE, 0).into()
}

/// Log: an accepted entry.
pub fn log_entry(group: GroupId, slot: Slot) -> Bytes {
    let mut key = group_kind(group, LOG_ENTRY, 8);
    key.extend_from_slice(&slot.get().to_be_bytes());
    key.into()
}

/// Log: the entries `from..end` (`end` exclusive, `None` for all that follow).
pub fn log_entries(group: GroupId, from: Slot, end: Option<Slot>) -> Span {
    let start = Key::new(log_entry(group, from));
    let beyond = || Key::new(group_kind(group, LOG_ENTRY + 1, 0));
    let end = end.map_or_else(beyond, |slot| Key::new(log_entry(group, slot)));
    Span::new(start, Some(end))
}

/// The group and slot of [`log_entry`].
pub fn decode_log_entry(key: &[u8]) -> Result<(GroupId, Slot), KeyError> {
    let mut r = KeyReader::new(key);
    let group = GroupId::new(read_u64(&mut r)?);
    expect_kind(&mut r, LOG_ENTRY)?;
    let slot = Slot::new(read_u64(&mut r)?);
    r.expect_end()?;
    Ok((group, slot))
}

/// State: the applied slot.
pub fn applied(group: GroupId) -> Bytes {
    group_kind(group, STATE_APPLIED, 0).into()
}

/// State: the shard's descriptor.
pub fn descriptor(group: GroupId) -> Bytes {
    group_kind(group, STATE_DESCRIPTOR, 0).into()
}

/// State: the closed timestamp.
pub fn closed(group: GroupId) -> Bytes {
    group_kind(group, STATE_CLOSED, 0).into()
}

/// State: the greatest commit timestamp applied.
pub fn last_commit(group: GroupId) -> Bytes {
    group_kind(group, STATE_LAST_COMMIT, 0).into()
}

/// State: the garbage-collection horizon.
pub fn gc_horizon(group: GroupId) -> Bytes {
    group_kind(group, STATE_GC_HORIZON, 0).into()
}

/// State: the shard's size.
pub fn statistics(group: GroupId) -> Bytes {
    group_kind(group, STATE_STATISTICS, 0).into()
}

/// State: a snapshot is being received.
pub fn snapshot_state(group: GroupId) -> Bytes {
    group_kind(group, STATE_SNAPSHOT, 0).into()
}

/// State: the mark of a replica without data.
pub fn dataless(group: GroupId) -> Bytes {
    group_kind(group, STATE_DATALESS, 0).into()
}

/// State: the seal of a shard that waits to be merged.
pub fn seal(group: GroupId) -> Bytes {
    group_kind(group, STATE_SEAL, 0).into()
}

/// State: the generation at which a shard got its end.
pub fn border(group: GroupId) -> Bytes {
    group_kind(group, STATE_BORDER, 0).into()
}

/// State: the mark of a replica that a scrub has found odd.
pub fn odd(group: GroupId) -> Bytes {
    group_kind(group, STATE_ODD, 0).into()
}

/// State: a table's schema barrier.
pub fn schema_barrier(group: GroupId, table: TableId) -> Bytes {
    let mut key = group_kind(group, STATE_SCHEMA_BARRIER, 8);
    key.extend_from_slice(&table.get().to_be_bytes());
    key.into()
}

/// The group and table of [`schema_barrier`].
pub fn decode_schema_barrier(key: &[u8]) -> Result<(GroupId, TableId), KeyError> {
    let mut r = KeyReader::new(key);
    let group = GroupId::new(read_u64(&mut r)?);
    expect_kind(&mut r, STATE_SCHEMA_BARRIER)?;
    let table = TableId::new(read_u64(&mut r)?);
    r.expect_end()?;
    Ok((group, table))
}

/// State: a prepare record.
pub fn prepared(group: GroupId, txn: &TxnId) -> Bytes {
    let mut key = group_kind(group, STATE_PREPARED, 20);
    push_txn(&mut key, txn);
    key.into()
}

/// State: all prepare records of a group, in order of transaction.
pub fn all_prepared(group: GroupId) -> Span {
    Span::prefix(&Key::new(group_kind(group, STATE_PREPARED, 0)))
}

/// State: the durable locks of a transaction.
pub fn hold(group: GroupId, txn: &TxnId) -> Bytes {
    let mut key = group_kind(group, STATE_HOLD, 20);
    push_txn(&mut key, txn);
    key.into()
}

/// State: all durable locks of a group.
pub fn all_holds(group: GroupId) -> Span {
    Span::prefix(&Key::new(group_kind(group, STATE_HOLD, 0)))
}

/// The group and transaction of [`prepared`].
pub fn decode_prepared(key: &[u8]) -> Result<(GroupId, TxnId), KeyError> {
    decode_group_txn(key, STATE_PREPARED)
}

/// State: how a transaction ended.
pub fn outcome(group: GroupId, txn: &TxnId) -> Bytes {
    let mut key = group_kind(group, STATE_OUTCOME, 20);
    push_txn(&mut key, txn);
    key.into()
}

/// State: all outcomes of a group, in order of transaction (and so roughly of age).
pub fn all_outcomes(group: GroupId) -> Span {
    Span::prefix(&Key::new(group_kind(group, STATE_OUTCOME, 0)))
}

/// The group and transaction of [`outcome`].
pub fn decode_outcome(key: &[u8]) -> Result<(GroupId, TxnId), KeyError> {
    decode_group_txn(key, STATE_OUTCOME)
}

/// State: keys that nobody reaches at or above `at`, until their versions are removed.
pub fn abandoned(group: GroupId, at: Timestamp, span: &Span) -> Bytes {
    let start = span.start.as_bytes();
    let end = span.end.as_ref().map(Key::as_bytes);
    let mut key = group_kind(group, STATE_ABANDONED, 13 + start.len() + end.map_or(0, <[u8]>::len));
    key.extend_from_slice(&at.as_nanos().to_be_bytes());
    key.extend_from_slice(&u32::try_from(start.len()).expect("a key fits into 4 GiB").to_be_bytes());
    key.extend_from_slice(start);
    if span.member().is_some() {
        let (storage, index) = FamilyMember::numbers(span.member());
        key.push(MEMBER_FOLLOWS);
        key.extend([storage, index].into_iter().flat_map(u32::to_be_bytes));
    }
    if let Some(end) = end {
        key.push(1);
        key.extend_from_slice(end);
    }
    key.into()
}

/// State: everything of a group that is abandoned, in order of time.
pub fn all_abandoned(group: GroupId) -> Span {
    Span::prefix(&Key::new(group_kind(group, STATE_ABANDONED, 0)))
}

/// The group, time and keys of [`abandoned`].
pub fn decode_abandoned(key: &[u8]) -> Result<(GroupId, Timestamp, Span), KeyError> {
    let mut r = KeyReader::new(key);
    let group = GroupId::new(read_u64(&mut r)?);
    expect_kind(&mut r, STATE_ABANDONED)?;
    let at = Timestamp::from_nanos(read_u64(&mut r)?);
    let start = read_u32(&mut r)? as usize;
    let start = Key::copy_from(r.take(start)?);
    let mut span = Span::new(start, None);
    if r.rest().first() == Some(&MEMBER_FOLLOWS) {
        r.take(1)?;
        let member = FamilyMember::from_numbers(read_u32(&mut r)?, read_u32(&mut r)?);
        span = span.of_member(Some(member.ok_or(KeyError::Malformed { at: r.position() })?));
    }
    if r.is_at_end() {
        return Ok((group, at, span));
    }
    expect_kind(&mut r, 1)?;
    Ok((group, at, span.ending_at(Some(Key::copy_from(r.rest())))))
}

/// State: what hides, or has hidden, versions that name this mark.
pub fn load_mark(group: GroupId, mark: Timestamp) -> Bytes {
    let mut key = group_kind(group, STATE_LOAD_MARK, 8);
    key.extend_from_slice(&mark.as_nanos().to_be_bytes());
    key.into()
}

/// State: all marks of loads of a group, in order of time.
pub fn load_marks(group: GroupId) -> Span {
    Span::prefix(&Key::new(group_kind(group, STATE_LOAD_MARK, 0)))
}

/// The group and the mark of [`load_mark`].
pub fn decode_load_mark(key: &[u8]) -> Result<(GroupId, Timestamp), KeyError> {
    let mut r = KeyReader::new(key);
    let group = GroupId::new(read_u64(&mut r)?);
    expect_kind(&mut r, STATE_LOAD_MARK)?;
    let mark = Timestamp::from_nanos(read_u64(&mut r)?);
    r.expect_end()?;
    Ok((group, mark))
}

fn decode_group_txn(key: &[u8], kind: u8) -> Result<(GroupId, TxnId), KeyError> {
    let mut r = KeyReader::new(key);
    let group = GroupId::new(read_u64(&mut r)?);
    expect_kind(&mut r, kind)?;
    let txn = read_txn(&mut r)?;
    r.expect_end()?;
    Ok((group, txn))
}

/// Staged: one chunk of an undecided transaction's writes.
pub fn staged(group: GroupId, txn: &TxnId, chunk: u32) -> Bytes {
    let mut key = Vec::with_capacity(32);
    key.extend_from_slice(&group.get().to_be_bytes());
    push_txn(&mut key, txn);
    key.extend_from_slice(&chunk.to_be_bytes());
    key.into()
}

/// Staged: all chunks of a transaction, in order.
pub fn all_staged(group: GroupId, txn: &TxnId) -> Span {
    let mut key = Vec::with_capacity(28);
    key.extend_from_slice(&group.get().to_be_bytes());
    push_txn(&mut key, txn);
    Span::prefix(&Key::new(key))
}

/// The group, transaction and chunk of [`staged`].
pub fn decode_staged(key: &[u8]) -> Result<(GroupId, TxnId, u32), KeyError> {
    let mut r = KeyReader::new(key);
    let group = GroupId::new(read_u64(&mut r)?);
    let txn = read_txn(&mut r)?;
    let chunk = read_u32(&mut r)?;
    r.expect_end()?;
    Ok((group, txn, chunk))
}

/// Files: a sorted file, by the log entry that it came with.
pub fn file(group: GroupId, slot: Slot) -> Bytes {
    [group.get().to_be_bytes(), slot.get().to_be_bytes()].concat().into()
}

/// Node: a mark of this node, by its number.
pub fn mark(number: u64) -> Bytes {
    let mut key = vec![NODE_MARK];
    key.extend_from_slice(&number.to_be_bytes());
    key.into()
}

/// Node: all marks of this node.
pub fn marks() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_MARK]))
}

/// The number of [`mark`].
pub fn decode_mark(key: &[u8]) -> Result<u64, KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_MARK)?;
    let number = read_u64(&mut r)?;
    r.expect_end()?;
    Ok(number)
}

/// Node: the last mark that was heard of another node.
pub fn heard_mark(node: NodeId) -> Bytes {
    let mut key = vec![NODE_HEARD_MARK];
    key.extend_from_slice(&u64::from(node.get()).to_be_bytes());
    key.into()
}

/// Node: the last marks of all other nodes.
pub fn heard_marks() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_HEARD_MARK]))
}

/// The node of [`heard_mark`].
pub fn decode_heard_mark(key: &[u8]) -> Result<NodeId, KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_HEARD_MARK)?;
    let node = NodeId::new(read_u64(&mut r)? as u32);
    r.expect_end()?;
    Ok(node)
}

/// Node: a sample of this node's history, or a copy of another node's.
pub fn sample(node: NodeId, number: u64) -> Bytes {
    [&[NODE_SAMPLE][..], &node.get().to_be_bytes()[..], &number.to_be_bytes()[..]].concat().into()
}

/// Node: the samples of all nodes, by node and number.
pub fn samples() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_SAMPLE]))
}

/// The node and the number of [`sample`].
pub fn decode_sample(key: &[u8]) -> Result<(NodeId, u64), KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_SAMPLE)?;
    let (node, number) = (NodeId::new(read_u32(&mut r)?), read_u64(&mut r)?);
    r.expect_end()?;
    Ok((node, number))
}

/// Node: a record of a database's log of tentative writes.
pub fn tentative(database: u64, key: &[u8]) -> Bytes {
    [&[NODE_TENTATIVE][..], &database.to_be_bytes()[..], key].concat().into()
}

/// Node: the records of all logs of tentative writes.
pub fn all_tentative() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_TENTATIVE]))
}

/// The database and the key of [`tentative`].
pub fn decode_tentative(key: &[u8]) -> Result<(u64, Bytes), KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_TENTATIVE)?;
    Ok((read_u64(&mut r)?, Bytes::copy_from_slice(r.rest())))
}

/// Node: a replica lives here.
pub fn node_replica(group: GroupId) -> Bytes {
    let mut key = vec![NODE_REPLICA];
    key.extend_from_slice(&group.get().to_be_bytes());
    key.into()
}

/// The group of [`node_replica`].
pub fn decode_node_replica(key: &[u8]) -> Result<GroupId, KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_REPLICA)?;
    let group = GroupId::new(read_u64(&mut r)?);
    r.expect_end()?;
    Ok(group)
}

fn odd_key(kind: u8, group: GroupId, found: Timestamp) -> Vec<u8> {
    [&[kind][..], &group.get().to_be_bytes()[..], &found.as_nanos().to_be_bytes()[..]].concat()
}

/// Node: describes the kept rows of a replica that was found odd at `found`.
pub fn odd_copy(group: GroupId, found: Timestamp) -> Bytes {
    odd_key(NODE_ODD_COPY, group, found).into()
}

/// Node: all records of [`odd_copy`].
pub fn odd_copies() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_ODD_COPY]))
}

/// The group and the time of [`odd_copy`].
pub fn decode_odd_copy(key: &[u8]) -> Result<(GroupId, Timestamp), KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_ODD_COPY)?;
    let (group, found) = (GroupId::new(read_u64(&mut r)?), Timestamp::from_nanos(read_u64(&mut r)?));
    r.expect_end()?;
    Ok((group, found))
}

/// Node: a part of the rows of an [`odd_copy`].
pub fn odd_chunk(group: GroupId, found: Timestamp, chunk: u32) -> Bytes {
    [&odd_key(NODE_ODD_CHUNK, group, found)[..], &chunk.to_be_bytes()[..]].concat().into()
}

/// Node: the parts of all odd copies.
pub fn all_odd_chunks() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_ODD_CHUNK]))
}

/// The group, the time and the number of [`odd_chunk`].
pub fn decode_odd_chunk(key: &[u8]) -> Result<(GroupId, Timestamp, u32), KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_ODD_CHUNK)?;
    let (group, found) = (GroupId::new(read_u64(&mut r)?), Timestamp::from_nanos(read_u64(&mut r)?));
    let chunk = read_u32(&mut r)?;
    r.expect_end()?;
    Ok((group, found, chunk))
}

/// Node: all parts of an [`odd_copy`], in order.
pub fn odd_chunks(group: GroupId, found: Timestamp) -> Span {
    Span::prefix(&Key::new(odd_key(NODE_ODD_CHUNK, group, found)))
}

/// Node: a part of a snapshot that is being received.
pub fn snapshot_chunk(group: GroupId, chunk: u32) -> Bytes {
    let mut key = Vec::with_capacity(13);
    key.push(NODE_SNAPSHOT_CHUNK);
    key.extend_from_slice(&group.get().to_be_bytes());
    key.extend_from_slice(&chunk.to_be_bytes());
    key.into()
}

/// Node: all parts of a group's snapshot, in order.
pub fn snapshot_chunks(group: GroupId) -> Span {
    let mut key = vec![NODE_SNAPSHOT_CHUNK];
    key.extend_from_slice(&group.get().to_be_bytes());
    Span::prefix(&Key::new(key))
}

/// Node: the parts of all snapshots that are being received.
pub fn all_snapshot_chunks() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_SNAPSHOT_CHUNK]))
}

/// Node: a snapshot is here as a whole.
pub fn snapshot_complete(group: GroupId) -> Bytes {
    let mut key = vec![NODE_SNAPSHOT_COMPLETE];
    key.extend_from_slice(&group.get().to_be_bytes());
    key.into()
}

/// Node: all snapshots that are here as a whole.
pub fn snapshots_complete() -> Span {
    Span::prefix(&Key::copy_from(&[NODE_SNAPSHOT_COMPLETE]))
}

/// The group of [`snapshot_complete`].
pub fn decode_snapshot_complete(key: &[u8]) -> Result<GroupId, KeyError> {
    let mut r = KeyReader::new(key);
    expect_kind(&mut r, NODE_SNAPSHOT_COMPLETE)?;
    let group = GroupId::new(read_u64(&mut r)?);
    r.expect_end()?;
    Ok(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId::new(0x0102);

    fn txn() -> TxnId {
        TxnId { first_start: Timestamp::from_nanos(3), node: NodeId::new(4), seq: 5 }
    }

    fn span(start: &str, end: Option<&str>) -> Span {
        let key = |text: &str| Key::copy_from(text.as_bytes());
        Span::new(key(start), end.map(key))
    }

    #[test]
    fn golden_bytes() {
        let group = b"\0\0\0\0\0\0\x01\x02";
        let txn_bytes = b"\0\0\0\0\0\0\0\x03\0\0\0\x04\0\0\0\0\0\0\0\x05";
        let cases: Vec<(Bytes, Vec<u8>)> = vec![
            (hard_state(GROUP), b"\x01".to_vec()),
            (log_truncated(GROUP), b"\x02".to_vec()),
            (log_archive(GROUP), b"\x04".to_vec()),
            (log_removed(GROUP), b"\x03".to_vec()),
            (log_entry(GROUP, Slot::new(9)), b"\x10\0\0\0\0\0\0\0\x09".to_vec()),
            (applied(GROUP), b"\x01".to_vec()),
            (descriptor(GROUP), b"\x02".to_vec()),
            (closed(GROUP), b"\x03".to_vec()),
            (last_commit(GROUP), b"\x04".to_vec()),
            (gc_horizon(GROUP), b"\x05".to_vec()),
            (statistics(GROUP), b"\x06".to_vec()),
            (snapshot_state(GROUP), b"\x07".to_vec()),
            (schema_barrier(GROUP, TableId::new(6)), b"\x08\0\0\0\0\0\0\0\x06".to_vec()),
            (dataless(GROUP), b"\x09".to_vec()),
            (prepared(GROUP, &txn()), [b"\x10", &txn_bytes[..]].concat()),
            (outcome(GROUP, &txn()), [b"\x11", &txn_bytes[..]].concat()),
            (
                abandoned(GROUP, Timestamp::from_nanos(3), &span("ab", Some("c"))),
                b"\x12\0\0\0\0\0\0\0\x03\0\0\0\x02ab\x01c".to_vec(),
            ),
            (load_mark(GROUP, Timestamp::from_nanos(3)), b"\x13\0\0\0\0\0\0\0\x03".to_vec()),
            (staged(GROUP, &txn(), 7), [&txn_bytes[..], b"\0\0\0\x07"].concat()),
            (file(GROUP, Slot::new(9)), b"\0\0\0\0\0\0\0\x09".to_vec()),
        ];
        for (key, tail) in cases {
            assert_eq!(key[..], [&group[..], &tail].concat());
            assert_eq!(group_of(&key), Ok(GROUP));
            assert!(group_span(GROUP).contains(&key));
        }
        assert_eq!(&node_replica(GROUP)[..], b"\x10\0\0\0\0\0\0\x01\x02");
    }

    #[test]
    fn keys_are_taken_apart() {
        assert_eq!(decode_log_entry(&log_entry(GROUP, Slot::new(9))), Ok((GROUP, Slot::new(9))));
        let at = Timestamp::from_nanos(9);
        assert_eq!(decode_load_mark(&load_mark(GROUP, at)), Ok((GROUP, at)));
        assert!(load_marks(GROUP).contains(&load_mark(GROUP, at)));
        assert_eq!(decode_prepared(&prepared(GROUP, &txn())), Ok((GROUP, txn())));
        assert_eq!(decode_outcome(&outcome(GROUP, &txn())), Ok((GROUP, txn())));
        assert_eq!(decode_staged(&staged(GROUP, &txn(), 7)), Ok((GROUP, txn(), 7)));
        assert_eq!(
            decode_schema_barrier(&schema_barrier(GROUP, TableId::new(6))),
            Ok((GROUP, TableId::new(6)))
        );
        assert_eq!(decode_node_replica(&node_replica(GROUP)), Ok(GROUP));
        let member = span("a", Some("b")).of_member(FamilyMember::from_numbers(7, 0));
        assert!(abandoned(GROUP, at, &member).ends_with(b"a\x02\0\0\0\x07\0\0\0\0\x01b"));
        for span in [member, Span::ALL, span("a", None), span("", Some("a")), span("a", Some("a\0"))] {
            let (at, key) = (Timestamp::from_nanos(7), abandoned(GROUP, Timestamp::from_nanos(7), &span));
            assert!(all_abandoned(GROUP).contains(&key));
            assert_eq!(decode_abandoned(&key), Ok((GROUP, at, span)));
        }
        assert!(decode_prepared(&outcome(GROUP, &txn())).is_err(), "another kind of record");
        assert!(decode_log_entry(&hard_state(GROUP)).is_err());
    }

    #[test]
    fn spans_hold_what_they_name() {
        let entry = |slot| log_entry(GROUP, Slot::new(slot));
        let some = log_entries(GROUP, Slot::new(3), Some(Slot::new(5)));
        let inside: Vec<bool> = (2..7).map(|s| some.contains(&entry(s))).collect();
        assert_eq!(inside, [false, true, true, false, false]);
        let all = log_entries(GROUP, Slot::ZERO, None);
        assert!(all.contains(&entry(u64::MAX)) && !all.contains(&hard_state(GROUP)));
        assert!(!all.contains(&log_entry(GroupId::new(0x0103), Slot::ZERO)));
        assert!(all_prepared(GROUP).contains(&prepared(GROUP, &txn())));
        assert!(!all_prepared(GROUP).contains(&outcome(GROUP, &txn())));
        assert!(all_staged(GROUP, &txn()).contains(&staged(GROUP, &txn(), u32::MAX)));
    }
}
