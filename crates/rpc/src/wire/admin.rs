//! The administrative service.

use meridian_kv_api::{Awaited, SessionStatus};
use meridian_shard::beats::Room;
use meridian_shard::{LoadShape, LockStatus, ReplicaStatus, ShardWork};
use meridian_types::{FolderId, GroupId, Key, NodeId, Slot, Spoken, Timestamp, Version};

use super::{WireError, all, each, need, proto};
use crate::admin::{
    BootstrapRequest, ClockSourceStatus, ClockStatus, DiskStatus, EpsilonParts, InitReply, JoinReply,
    JoinRequest, NodeAddress, NodeStatus, TransactionStatus,
};

impl From<NodeAddress> for proto::NodeAddress {
    fn from(a: NodeAddress) -> Self {
        proto::NodeAddress {
            node: a.node.get(),
            address: a.address,
            sql_address: a.sql_address,
            http_address: a.http_address,
            region: a.region,
            zone: a.zone,
            version: a.version,
            folder_high: (a.folder.get() >> 64) as u64,
            folder_low: a.folder.get() as u64,
            home: a.home,
            starts: a.starts,
            utc: a.utc as u32,
        }
    }
}

impl From<proto::NodeAddress> for NodeAddress {
    fn from(a: proto::NodeAddress) -> Self {
        NodeAddress {
            node: NodeId::new(a.node),
            address: a.address,
            sql_address: a.sql_address,
            http_address: a.http_address,
            region: a.region,
            zone: a.zone,
            version: a.version,
            folder: FolderId::new((u128::from(a.folder_high) << 64) | u128::from(a.folder_low)),
            home: a.home,
            starts: a.starts,
            utc: a.utc.into(),
        }
    }
}

impl From<InitReply> for proto::InitReply {
    fn from(r: InitReply) -> Self {
        proto::InitReply { cluster: Some(r.cluster.into()), nodes: each(r.nodes) }
    }
}

impl TryFrom<proto::InitReply> for InitReply {
    type Error = WireError;
    fn try_from(r: proto::InitReply) -> Result<Self, WireError> {
        Ok(InitReply { cluster: need(r.cluster, "init_reply.cluster")?.into(), nodes: each(r.nodes) })
    }
}

impl From<JoinRequest> for proto::JoinRequest {
    fn from(r: JoinRequest) -> Self {
        let heard = r.heard.into_iter().map(|(node, mark)| (node.get(), mark.into())).collect();
        proto::JoinRequest { node: Some(r.node.into()), cluster: r.cluster.map(Into::into), heard }
    }
}

impl TryFrom<proto::JoinRequest> for JoinRequest {
    type Error = WireError;
    fn try_from(r: proto::JoinRequest) -> Result<Self, WireError> {
        let heard = r.heard.into_iter().map(|(node, mark)| (NodeId::new(node), mark.into())).collect();
        Ok(JoinRequest { node: need(r.node, "join.node")?.into(), cluster: r.cluster.map(Into::into), heard })
    }
}

impl From<JoinReply> for proto::JoinReply {
    fn from(r: JoinReply) -> Self {
        proto::JoinReply {
            cluster: r.cluster.map(Into::into),
            node: r.node.map_or(0, NodeId::get),
            yours: Some(r.yours.into()),
            nodes: each(r.nodes),
        }
    }
}

impl From<proto::JoinReply> for JoinReply {
    fn from(r: proto::JoinReply) -> Self {
        JoinReply {
            cluster: r.cluster.map(Into::into),
            node: (r.node != 0).then(|| NodeId::new(r.node)),
            yours: r.yours.map(Into::into).unwrap_or_default(),
            nodes: each(r.nodes),
        }
    }
}

impl From<BootstrapRequest> for proto::BootstrapRequest {
    fn from(r: BootstrapRequest) -> Self {
        proto::BootstrapRequest {
            cluster: Some(r.cluster.into()),
            node: r.node.get(),
            nodes: each(r.nodes),
            shards: each(r.shards),
            campaign: r.campaign.into_iter().map(GroupId::get).collect(),
        }
    }
}

impl TryFrom<proto::BootstrapRequest> for BootstrapRequest {
    type Error = WireError;
    fn try_from(r: proto::BootstrapRequest) -> Result<Self, WireError> {
        Ok(BootstrapRequest {
            cluster: need(r.cluster, "bootstrap.cluster")?.into(),
            node: NodeId::new(r.node),
            nodes: each(r.nodes),
            shards: all(r.shards)?,
            campaign: r.campaign.into_iter().map(GroupId::new).collect(),
        })
    }
}

impl From<ClockSourceStatus> for proto::ClockSource {
    fn from(s: ClockSourceStatus) -> Self {
        proto::ClockSource {
            master: s.master,
            low_ns: s.low_ns,
            high_ns: s.high_ns,
            accepted: s.accepted,
            reason: s.reason,
            round_trip_ns: s.round_trip_ns,
            uncertainty_ns: s.uncertainty_ns,
            age_ns: s.age_ns,
            failures: s.failures,
        }
    }
}

impl From<proto::ClockSource> for ClockSourceStatus {
    fn from(s: proto::ClockSource) -> Self {
        ClockSourceStatus {
            master: s.master,
            low_ns: s.low_ns,
            high_ns: s.high_ns,
            accepted: s.accepted,
            reason: s.reason,
            round_trip_ns: s.round_trip_ns,
            uncertainty_ns: s.uncertainty_ns,
            age_ns: s.age_ns,
            failures: s.failures,
        }
    }
}

impl From<ClockStatus> for proto::Clock {
    fn from(c: ClockStatus) -> Self {
        proto::Clock {
            interval: c.interval.map(|(earliest, latest)| proto::clock::Interval {
                earliest: earliest.as_nanos(),
                latest: latest.as_nanos(),
            }),
            unsure: c.unsure,
            sources: each(c.sources),
            parts: c.parts.map(|p| proto::clock::Parts {
                masters_ns: p.masters_ns,
                network_ns: p.network_ns,
                drift_ns: p.drift_ns,
            }),
            drift_faults: c.drift_faults,
            detects_migrations: c.detects_migrations,
            past: c.past.as_nanos(),
            source: c.source.map(Timestamp::as_nanos),
            jump_ns: c.jump_ns,
            keeping: c.keeping.map(Into::into),
            contradictions: c
                .contradictions
                .into_iter()
                .map(|(node, offset_ns)| proto::clock::Contradiction { node: node.get(), offset_ns })
                .collect(),
        }
    }
}

impl TryFrom<proto::Clock> for ClockStatus {
    type Error = WireError;
    fn try_from(c: proto::Clock) -> Result<Self, WireError> {
        let interval =
            c.interval.map(|i| (Timestamp::from_nanos(i.earliest), Timestamp::from_nanos(i.latest)));
        if interval.is_some_and(|(earliest, latest)| earliest > latest) {
            return Err(WireError::OutOfRange { field: "clock.interval" });
        }
        let parts = c.parts.map(|p| EpsilonParts {
            masters_ns: p.masters_ns,
            network_ns: p.network_ns,
            drift_ns: p.drift_ns,
        });
        let (drift_faults, sources) = (c.drift_faults, each(c.sources));
        Ok(ClockStatus {
            interval,
            unsure: c.unsure,
            parts,
            drift_faults,
            detects_migrations: c.detects_migrations,
            sources,
            past: Timestamp::from_nanos(c.past),
            source: c.source.map(Timestamp::from_nanos),
            jump_ns: c.jump_ns,
            keeping: c.keeping.map(Into::into),
            contradictions: c.contradictions.iter().map(|c| (NodeId::new(c.node), c.offset_ns)).collect(),
        })
    }
}

impl From<ReplicaStatus> for proto::Replica {
    fn from(r: ReplicaStatus) -> Self {
        proto::Replica {
            descriptor: Some(r.descriptor.into()),
            leader: r.leader.map(NodeId::get),
            is_leader: r.is_leader,
            lease_end: r.lease_end.map(Timestamp::as_nanos),
            ballot: Some(r.ballot.into()),
            committed: r.committed.get(),
            applied: r.applied.get(),
            safe_time: r.safe_time.as_nanos(),
            prepared: r.prepared as u64,
            lock_holders: r.lock_holders as u64,
            lock_waiters: r.lock_waiters as u64,
            bytes: r.bytes,
            reads: r.work.reads,
            writes: r.work.writes,
            micros: r.work.micros,
            is_overloaded: r.work.is_overloaded,
            is_shared: r.work.is_shared,
            is_loading: r.work.is_loading,
            is_distrusted: r.is_distrusted,
            split_at: r.work.split_at.map(Key::into_bytes),
            shape: r.work.shape.map(|shape| {
                let (kind, key) = match shape {
                    LoadShape::Key(key) => (1, key),
                    LoadShape::Rising(key) => (2, key),
                    LoadShape::Spread(key) => (3, key),
                };
                proto::LoadShape { kind, key: key.into_bytes() }
            }),
        }
    }
}

/// A shape that a later build knows is none here.
fn shape(shape: proto::LoadShape) -> Option<LoadShape> {
    let key = Key::new(shape.key);
    match shape.kind {
        1 => Some(LoadShape::Key(key)),
        2 => Some(LoadShape::Rising(key)),
        3 => Some(LoadShape::Spread(key)),
        _ => None,
    }
}

fn count(n: u64, field: &'static str) -> Result<usize, WireError> {
    usize::try_from(n).map_err(|_| WireError::OutOfRange { field })
}

impl TryFrom<proto::Replica> for ReplicaStatus {
    type Error = WireError;
    fn try_from(r: proto::Replica) -> Result<Self, WireError> {
        Ok(ReplicaStatus {
            descriptor: need(r.descriptor, "replica.descriptor")?.try_into()?,
            leader: r.leader.map(NodeId::new),
            is_leader: r.is_leader,
            lease_end: r.lease_end.map(Timestamp::from_nanos),
            ballot: need(r.ballot, "replica.ballot")?.into(),
            committed: Slot::new(r.committed),
            applied: Slot::new(r.applied),
            safe_time: Timestamp::from_nanos(r.safe_time),
            prepared: count(r.prepared, "replica.prepared")?,
            lock_holders: count(r.lock_holders, "replica.lock_holders")?,
            lock_waiters: count(r.lock_waiters, "replica.lock_waiters")?,
            is_distrusted: r.is_distrusted,
            bytes: r.bytes,
            work: ShardWork {
                reads: r.reads,
                writes: r.writes,
                micros: r.micros,
                is_overloaded: r.is_overloaded,
                is_shared: r.is_shared,
                is_loading: r.is_loading,
                split_at: r.split_at.map(Key::new),
                shape: r.shape.and_then(shape),
            },
        })
    }
}

/// Nodes of the first version send none.
fn version(number: u32) -> Version {
    Version::new(number).max(Version::FIRST)
}

impl From<crate::admin::RegionAutonomy> for proto::RegionAutonomy {
    fn from(a: crate::admin::RegionAutonomy) -> Self {
        proto::RegionAutonomy { region: a.region, until: a.until.as_nanos(), stands_alone: a.stands_alone }
    }
}

impl From<proto::RegionAutonomy> for crate::admin::RegionAutonomy {
    fn from(a: proto::RegionAutonomy) -> Self {
        let until = meridian_types::Timestamp::from_nanos(a.until);
        crate::admin::RegionAutonomy { region: a.region, until, stands_alone: a.stands_alone }
    }
}

fn numbers_to_wire(numbers: Vec<(String, u64)>) -> Vec<proto::Counter> {
    numbers.into_iter().map(|(name, value)| proto::Counter { name, value }).collect()
}

fn numbers_from_wire(numbers: Vec<proto::Counter>) -> Vec<(String, u64)> {
    numbers.into_iter().map(|number| (number.name, number.value)).collect()
}

impl From<NodeStatus> for proto::NodeStatusReply {
    fn from(s: NodeStatus) -> Self {
        proto::NodeStatusReply {
            node: Some(s.node.into()),
            cluster: s.cluster.map(Into::into),
            clock: Some(s.clock.into()),
            replicas: each(s.replicas),
            mapped: each(s.mapped),
            unserved: each(s.unserved),
            trusted_lag_ns: s.trusted_lag_ns,
            autonomy: each(s.autonomy),
            report: s.report.number,
            misplaced: s.misplaced.into_iter().map(GroupId::get).collect(),
            is_partial: s.report.is_partial,
            gone: s.report.gone.into_iter().map(GroupId::get).collect(),
            sessions: s.sessions,
            transactions: s.transactions,
            page_bytes: s.page_bytes,
            disk_failed: s.disk_failed,
            disk: Some(proto::Disk {
                free: s.disk.free,
                total: s.disk.total,
                room: s.disk.room.number().into(),
                delay_ns: s.disk.delay_ns,
                late: s.disk.is_late,
                unfit: s.disk.is_unfit,
                damaged_ranges: s.disk.damaged_ranges,
                lost_ranges: s.disk.lost_ranges,
                damaged_replicas: s.disk.damaged_replicas,
            }),
            draining: s.draining,
            survey_round: s.survey_round,
            uptime_ns: s.uptime_ns,
            counters: numbers_to_wire(s.counters),
            gauges: numbers_to_wire(s.gauges),
            troubles: numbers_to_wire(s.troubles),
            forked: numbers_to_wire(s.forked),
            speaks_from: s.spoken.oldest.get(),
            speaks_to: s.spoken.newest.get(),
            cluster_version: s.version.get(),
            links: Some(s.links.into()),
            round_trips: s
                .round_trips
                .into_iter()
                .map(|(node, ns)| proto::RoundTrip { node: node.get(), ns })
                .collect(),
        }
    }
}

impl TryFrom<proto::NodeStatusReply> for NodeStatus {
    type Error = WireError;
    fn try_from(s: proto::NodeStatusReply) -> Result<Self, WireError> {
        Ok(NodeStatus {
            node: need(s.node, "node_status.node")?.into(),
            cluster: s.cluster.map(Into::into),
            clock: need(s.clock, "node_status.clock")?.try_into()?,
            replicas: all(s.replicas)?,
            mapped: all(s.mapped)?,
            unserved: each(s.unserved),
            trusted_lag_ns: s.trusted_lag_ns,
            autonomy: each(s.autonomy),
            misplaced: s.misplaced.into_iter().map(GroupId::new).collect(),
            report: crate::admin::Report {
                number: s.report,
                is_partial: s.is_partial,
                gone: s.gone.into_iter().map(GroupId::new).collect(),
            },
            sessions: s.sessions,
            transactions: s.transactions,
            page_bytes: s.page_bytes,
            disk_failed: s.disk_failed,
            disk: s.disk.map_or_else(DiskStatus::default, |d| DiskStatus {
                free: d.free,
                total: d.total,
                room: Room::of_number(d.room),
                delay_ns: d.delay_ns,
                is_late: d.late,
                is_unfit: d.unfit,
                damaged_ranges: d.damaged_ranges,
                lost_ranges: d.lost_ranges,
                damaged_replicas: d.damaged_replicas,
            }),
            draining: s.draining,
            survey_round: s.survey_round,
            uptime_ns: s.uptime_ns,
            counters: numbers_from_wire(s.counters),
            gauges: numbers_from_wire(s.gauges),
            troubles: numbers_from_wire(s.troubles),
            forked: numbers_from_wire(s.forked),
            spoken: Spoken { oldest: version(s.speaks_from), newest: version(s.speaks_to) },
            version: version(s.cluster_version),
            links: s.links.map(Into::into).unwrap_or_default(),
            round_trips: s.round_trips.into_iter().map(|r| (NodeId::new(r.node), r.ns)).collect(),
        })
    }
}

impl From<crate::admin::UnservedShard> for proto::UnservedShard {
    fn from(s: crate::admin::UnservedShard) -> Self {
        proto::UnservedShard { group: s.group.get(), seconds: s.seconds, refused: s.is_refused }
    }
}

impl From<proto::UnservedShard> for crate::admin::UnservedShard {
    fn from(s: proto::UnservedShard) -> Self {
        Self { group: GroupId::new(s.group), seconds: s.seconds, is_refused: s.refused }
    }
}

impl From<crate::admin::DataKeyInfo> for proto::DataKey {
    fn from(key: crate::admin::DataKeyInfo) -> Self {
        let crate::admin::DataKeyInfo { number, created, is_active, files, bytes } = key;
        proto::DataKey { number, created_ns: created.as_nanos(), is_active, files, bytes }
    }
}

impl From<proto::DataKey> for crate::admin::DataKeyInfo {
    fn from(key: proto::DataKey) -> Self {
        let proto::DataKey { number, created_ns, is_active, files, bytes } = key;
        Self { number, created: meridian_types::Timestamp::from_nanos(created_ns), is_active, files, bytes }
    }
}

impl From<LockStatus> for proto::Lock {
    fn from(l: LockStatus) -> Self {
        proto::Lock {
            group: l.group.get(),
            span: Some(l.span.into()),
            txn: Some(l.txn.into()),
            mode: proto::LockMode::from(l.mode).into(),
            keeps_key: l.keeps_key,
            granted: l.granted,
        }
    }
}

impl TryFrom<proto::Lock> for LockStatus {
    type Error = WireError;
    fn try_from(l: proto::Lock) -> Result<Self, WireError> {
        Ok(LockStatus {
            group: GroupId::new(l.group),
            mode: l.mode().try_into()?,
            keeps_key: l.keeps_key,
            span: need(l.span, "lock.span")?.into(),
            txn: need(l.txn, "lock.txn")?.into(),
            granted: l.granted,
        })
    }
}

impl From<TransactionStatus> for proto::Transaction {
    fn from(t: TransactionStatus) -> Self {
        proto::Transaction { txn: Some(t.txn.into()), buffered_bytes: t.buffered_bytes }
    }
}

impl TryFrom<proto::Transaction> for TransactionStatus {
    type Error = WireError;
    fn try_from(t: proto::Transaction) -> Result<Self, WireError> {
        Ok(TransactionStatus {
            txn: need(t.txn, "transaction.txn")?.into(),
            buffered_bytes: t.buffered_bytes,
        })
    }
}

impl From<SessionStatus> for proto::Session {
    fn from(s: SessionStatus) -> Self {
        proto::Session {
            node: s.node.get(),
            id: s.id,
            pid: s.pid,
            user: s.user,
            database: s.database,
            application: s.application,
            client: s.client.map(|address| address.to_string()),
            state: s.state,
            query: s.query,
            started: s.started,
            transaction_started: s.transaction_started,
            query_started: s.query_started,
            state_changed: s.state_changed,
            txn: s.txn,
            awaits: s.awaits.number(),
            written: s.written.into_iter().collect(),
            waits_for: s.waits_for,
            job: s.job,
            job_txns: s.job_txns,
        }
    }
}

impl TryFrom<proto::Session> for SessionStatus {
    type Error = WireError;
    fn try_from(s: proto::Session) -> Result<Self, WireError> {
        let client = s.client.map(|address| address.parse()).transpose();
        Ok(SessionStatus {
            node: NodeId::new(s.node),
            id: s.id,
            pid: s.pid,
            user: s.user,
            database: s.database,
            application: s.application,
            client: client.map_err(|_| WireError::OutOfRange { field: "session.client" })?,
            state: s.state,
            query: s.query,
            started: s.started,
            transaction_started: s.transaction_started,
            query_started: s.query_started,
            state_changed: s.state_changed,
            txn: s.txn,
            awaits: Awaited::of_number(s.awaits),
            written: s.written.into_iter().collect(),
            waits_for: s.waits_for,
            job: s.job,
            job_txns: s.job_txns,
        })
    }
}
