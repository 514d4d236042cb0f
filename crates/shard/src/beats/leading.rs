//! The side of the node that leads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meridian_paxos::{LeaderBeats, LeaseRequest, RestingPoint};
use meridian_types::{Duration, GroupId, NodeId, Timestamp, TtInterval};
use smallvec::SmallVec;

use super::{Beat, BeatAnswer, Join, LeaderCarried};
use crate::Now;

/// One other member of a group.
#[derive(Debug)]
struct Member {
    node: NodeId,
    /// It counts towards a quorum.
    votes: bool,
    /// It is in no stream, and is not invited to one.
    is_absent: bool,
    /// The beat that said so; `None` until it is sent.
    joined: Option<u64>,
    confirmed: bool,
    /// What its vote carried when its stream ended.
    kept: Timestamp,
}

#[derive(Debug)]
struct Group {
    point: RestingPoint,
    /// The number of promises when it joined. Only later ones have heeded its lease.
    promises: u64,
    members: SmallVec<[Member; 4]>,
}

impl Group {
    /// The votes that the leader needs beside its own.
    fn votes_needed(&self) -> usize {
        self.members.iter().filter(|m| m.votes).count().div_ceil(2)
    }

    fn has_quorum(&self) -> bool {
        self.members.iter().filter(|m| m.votes && m.confirmed).count() >= self.votes_needed()
    }

    fn is_confirmed(&self) -> bool {
        self.has_quorum() && self.members.iter().all(|m| m.confirmed || m.is_absent)
    }

    /// The time up to which a quorum's votes carry its lease.
    fn lease_end(&self, streams: &BTreeMap<NodeId, Stream>) -> Timestamp {
        let mut ends: SmallVec<[Timestamp; 4]> =
            self.members.iter().filter(|m| m.votes).map(|m| m.lease_end(streams)).collect();
        ends.sort_unstable();
        let reached = ends.get(ends.len() - self.votes_needed());
        reached.map_or(Timestamp::MAX, |end| self.point.lease_end.max(*end))
    }
}

impl Member {
    fn lease_end(&self, streams: &BTreeMap<NodeId, Stream>) -> Timestamp {
        let stream = streams.get(&self.node).filter(|_| self.confirmed);
        stream.map_or(self.kept, |stream| stream.lease_end.max(self.kept))
    }
}

#[derive(Debug)]
struct Stream {
    id: u64,
    /// Sequence of the next beat.
    next: u64,
    /// Beats that ask for an answer: sequence, and when they were sent.
    unanswered: VecDeque<(u64, Timestamp)>,
    /// The votes in it carry leases to here.
    lease_end: Timestamp,
    /// Confirmed members.
    confirmed: usize,
    joins: BTreeSet<GroupId>,
    leaves: Vec<GroupId>,
    /// Sent and not answered.
    joining: BTreeSet<GroupId>,
}

/// What an answer settled.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Settled {
    /// A quorum rests, and so does every member that is not away: so may the leader.
    pub resting: Vec<GroupId>,
    /// These have to go on by themselves.
    pub rouse: Vec<GroupId>,
}

/// The groups that a node leads and that rest, or are about to, and the streams to the other nodes.
///
/// Invariant: a group's `confirmed` member has the group in its stream, unless it has said otherwise in an answer that is
/// still under way; `closed` is below the end of every lease of a group here. Each group is either in
/// `unconfirmed`, or has a quorum of confirmed members.
#[derive(Debug)]
pub struct Leading {
    length: Duration,
    next_stream: u64,
    streams: BTreeMap<NodeId, Stream>,
    groups: BTreeMap<GroupId, Group>,
    /// The clock at the last round.
    asked: Option<TtInterval>,
    closed: Timestamp,
    closes: bool,
    /// The greatest timestamp of [`Leading::promise`], and the number of promises.
    promised: Timestamp,
    promises: u64,
    /// The groups that are joining or are to be roused, with the ends of their leases.
    unconfirmed: BTreeMap<GroupId, Timestamp>,
    /// The nodes that have granted no vote since their stream ended, or since they refused one.
    away: BTreeSet<NodeId>,
    /// The groups from which each node is absent.
    absences: BTreeMap<NodeId, BTreeSet<GroupId>>,
}

impl Leading {
    /// `first_stream` is beyond every stream of earlier incarnations of this node.
    pub fn new(length: Duration, first_stream: u64) -> Self {
        Leading {
            length,
            next_stream: first_stream,
            streams: BTreeMap::new(),
            groups: BTreeMap::new(),
            asked: None,
            closed: Timestamp::ZERO,
            closes: false,
            promised: Timestamp::ZERO,
            promises: 0,
            unconfirmed: BTreeMap::new(),
            away: BTreeSet::new(),
            absences: BTreeMap::new(),
        }
    }

    /// `group` has come to rest at `point` on this node; `others` are its other members, and whether they vote.
    ///
    /// # Panics
    /// When it is here already.
    pub fn join(
        &mut self,
        group: GroupId,
        point: RestingPoint,
        others: impl Iterator<Item = (NodeId, bool)>,
    ) {
        let member = |(node, votes)| Member {
            node,
            votes,
            is_absent: self.is_away(node),
            joined: None,
            confirmed: false,
            kept: Timestamp::ZERO,
        };
        let joining = Group { point, promises: self.promises, members: others.map(member).collect() };
        for member in &joining.members {
            if member.is_absent {
                self.absences.entry(member.node).or_default().insert(group);
            } else {
                let stream =
                    self.streams.entry(member.node).or_insert_with(|| new_stream(&mut self.next_stream));
                stream.joins.insert(group);
            }
        }
        if !joining.is_confirmed() {
            self.unconfirmed.insert(group, point.lease_end);
        }
        let former = self.groups.insert(group, joining);
        assert!(former.is_none(), "group {group} rests twice");
    }

    /// True if groups rest without this node. Its beats are the one probe for all of them.
    pub fn is_away(&self, node: NodeId) -> bool {
        self.away.contains(&node)
    }

    /// Invites the nodes that have returned into the groups that rest without them, until `most` joins are unanswered.
    /// A replica that has missed nothing joins, and wakes no other. One that lags declines, which rouses its leader.
    pub fn invite_back(&mut self, most: usize) {
        self.absences.retain(|_, groups| !groups.is_empty());
        for (node, groups) in self.absences.iter_mut().filter(|(node, _)| !self.away.contains(node)) {
            let Some(stream) = self.streams.get_mut(node) else { continue };
            while stream.joins.len() + stream.joining.len() < most
                && let Some(id) = groups.pop_first()
            {
                let group = self.groups.get_mut(&id).expect("an absence ends with its group's rest");
                group.members.iter_mut().filter(|m| m.node == *node).for_each(|m| m.is_absent = false);
                stream.joins.insert(id);
            }
        }
    }

    /// True once the leader of `group` may rest; in a group of one at once.
    pub fn is_confirmed(&self, group: GroupId) -> bool {
        self.groups.contains_key(&group) && !self.unconfirmed.contains_key(&group)
    }

    /// What the beats have carried for `group`.
    pub fn carried(&self, group: GroupId) -> Option<LeaderCarried> {
        let group = self.groups.get(&group)?;
        let own = self.asked.map(|tt| (tt.earliest() + self.length, tt.latest() + self.length));
        let votes = group.members.iter().map(|m| (m.node, m.lease_end(&self.streams))).collect();
        let closed =
            if self.promises > group.promises { self.closed.max(self.promised) } else { self.closed };
        Some(LeaderCarried { beats: LeaderBeats { own, votes }, closed })
    }

    /// `group` rests no more. The next beats say so.
    pub fn leave(&mut self, group: GroupId) -> Option<LeaderCarried> {
        let carried = self.carried(group);
        let left = self.groups.remove(&group)?;
        self.unconfirmed.remove(&group);
        for member in left.members {
            if let Some(groups) = self.absences.get_mut(&member.node) {
                groups.remove(&group);
            }
            let Some(stream) = self.streams.get_mut(&member.node) else { continue };
            stream.joins.remove(&group);
            stream.joining.remove(&group);
            stream.confirmed -= usize::from(member.confirmed);
            if member.joined.is_some() {
                stream.leaves.push(group);
            }
        }
        carried
    }

    /// Reads the clock for the beats that follow. What they close lies `lag` behind it, and below every lease.
    pub fn begin_round(&mut self, now: Now, lag: Duration) {
        self.closes = now.tt.is_some();
        let Some(tt) = now.tt else { return };
        self.asked = Some(tt);
        self.closed = self.closed.max(tt.earliest().saturating_sub(lag).min(self.first_lease_end().prev()));
    }

    /// Promises for all groups here that no later commit is at or below `until`. Each leader takes that over before it
    /// assigns a timestamp. False if some lease does not reach so far.
    pub fn promise(&mut self, until: Timestamp, now: Now) -> bool {
        let (Some(tt), Some(asked)) = (now.tt, self.asked) else { return false };
        let promised = self.promised.max(until);
        let lease_end = self.first_lease_end().min(asked.earliest() + self.length);
        if promised.max(tt.latest()) >= lease_end || until > tt.latest() + crate::timestamp::FUTURE_MAX {
            return false;
        }
        self.promised = promised;
        self.promises += 1;
        true
    }

    /// The time up to which the other members' votes carry the leases of all groups here.
    fn first_lease_end(&self) -> Timestamp {
        let resting = self.streams.values().filter(|s| s.confirmed > 0).map(|s| s.lease_end);
        resting.chain(self.unconfirmed.values().copied()).min().unwrap_or(Timestamp::MAX)
    }

    /// The next beat for `peer`. With `ask` it asks for an extension; so does every one with something to settle.
    pub fn beat(&mut self, peer: NodeId, ask: bool, mono: Timestamp) -> Beat {
        let next_stream = &mut self.next_stream;
        let stream = self.streams.entry(peer).or_insert_with(|| new_stream(next_stream));
        let sequence = stream.next;
        stream.next += 1;
        let mut joins = Vec::with_capacity(stream.joins.len());
        for id in std::mem::take(&mut stream.joins) {
            let group = self.groups.get_mut(&id).expect("what joins is here");
            let member = group.members.iter_mut().find(|m| m.node == peer).expect("it joins as a member");
            member.joined = Some(sequence);
            let RestingPoint { ballot, through, .. } = group.point;
            joins.push(Join { group: id, ballot, through });
            stream.joining.insert(id);
        }
        let is_asking = self.closes && (ask || !joins.is_empty() || self.away.contains(&peer));
        let request = |tt: TtInterval| LeaseRequest { leader_earliest: tt.earliest(), length: self.length };
        let lease = self.asked.filter(|_| is_asking).map(request);
        if lease.is_some() {
            stream.unanswered.push_back((sequence, mono));
        }
        Beat {
            stream: stream.id,
            sequence,
            lease,
            closed: self.closes.then_some(self.closed),
            leaves: std::mem::take(&mut stream.leaves),
            joins,
            // The node's, which knows its disk.
            ..Beat::default()
        }
    }

    /// Takes an answer.
    pub fn answer(&mut self, from: NodeId, answer: &BeatAnswer) -> Settled {
        let mut settled = Settled::default();
        let Some(stream) = self.streams.get_mut(&from).filter(|s| s.id == answer.stream) else {
            return settled;
        };
        let is_next = stream.unanswered.front().is_some_and(|(s, _)| *s == answer.sequence);
        if !answer.in_step || !is_next {
            settled.rouse = self.lose(from);
            return settled;
        }
        stream.unanswered.pop_front();
        let is_answered = |m: &Member| m.node == from && m.joined.is_some_and(|at| at <= answer.sequence);
        // Before the grant is counted: it is not for those that left.
        for id in &answer.left {
            let members = self.groups.get_mut(id).map(|g| &mut g.members);
            let Some(member) = members.and_then(|m| m.iter_mut().find(|m| is_answered(m))) else { continue };
            if std::mem::take(&mut member.confirmed) {
                stream.confirmed -= 1;
                member.kept = member.kept.max(stream.lease_end);
            }
            stream.joining.remove(id);
            settled.rouse.push(*id);
        }
        if let Some(grant) = answer.lease {
            stream.lease_end = stream.lease_end.max(grant.leader_earliest + grant.length);
            self.away.remove(&from);
        } else {
            self.away.insert(from);
        }
        for id in std::mem::take(&mut stream.joining) {
            let group = self.groups.get_mut(&id).expect("what joins is here");
            let member = group.members.iter_mut().find(|m| is_answered(m));
            match member {
                None => {
                    stream.joining.insert(id);
                }
                Some(_) if answer.lease.is_none() => settled.rouse.push(id),
                Some(member) => {
                    member.confirmed = true;
                    stream.confirmed += 1;
                    if group.is_confirmed() && self.unconfirmed.remove(&id).is_some() {
                        settled.resting.push(id);
                    }
                }
            }
        }
        self.unconfirm(&settled.rouse);
        settled
    }

    /// Keeps closed timestamps and promises below the leases of groups that are about to be roused.
    fn unconfirm(&mut self, groups: &[GroupId]) {
        self.unconfirmed.extend(groups.iter().map(|id| (*id, self.groups[id].lease_end(&self.streams))));
    }

    /// Ends the stream to `peer`. Returns the groups to rouse: those that were still joining, or have no quorum left.
    pub fn lose(&mut self, peer: NodeId) -> Vec<GroupId> {
        self.away.insert(peer);
        // A dead node loses an empty stream in every round, which must not visit the groups.
        let has_groups = |s: &Stream| s.confirmed + s.joins.len() + s.joining.len() > 0;
        let Some(stream) = self.streams.remove(&peer).filter(has_groups) else { return Vec::new() };
        let mut lost = Vec::new();
        for (id, group) in &mut self.groups {
            let Some(member) = group.members.iter_mut().find(|m| m.node == peer && !m.is_absent) else {
                continue;
            };
            if member.confirmed {
                member.kept = member.kept.max(stream.lease_end);
            }
            (member.is_absent, member.confirmed, member.joined) = (true, false, None);
            self.absences.entry(peer).or_default().insert(*id);
            if !group.has_quorum() || self.unconfirmed.contains_key(id) {
                lost.push(*id);
            }
        }
        self.unconfirm(&lost);
        lost
    }

    /// The peers that leave an answer due for `patience`. Votes that are not extended must not hold up their groups.
    pub fn overdue(&self, mono: Timestamp, patience: Duration) -> Vec<NodeId> {
        let is_late = |s: &Stream| s.unanswered.front().is_some_and(|(_, at)| mono.since(*at) >= patience);
        self.streams.iter().filter(|(_, s)| is_late(s)).map(|(n, _)| *n).collect()
    }

    /// The peers whose votes end before `t`, although groups rest on them.
    pub fn running_out(&self, t: Timestamp) -> Vec<NodeId> {
        self.streams.iter().filter(|(_, s)| s.confirmed > 0 && s.lease_end < t).map(|(n, _)| *n).collect()
    }

    /// How many groups rest or are about to.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// True when no group rests.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

fn new_stream(next: &mut u64) -> Stream {
    let id = *next;
    *next += 1;
    Stream {
        id,
        next: 0,
        unanswered: VecDeque::new(),
        lease_end: Timestamp::ZERO,
        confirmed: 0,
        joins: BTreeSet::new(),
        leaves: Vec::new(),
        joining: BTreeSet::new(),
    }
}
