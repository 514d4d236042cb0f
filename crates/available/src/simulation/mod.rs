//! A seeded simulation of three copies and two nodes that keep hints, over the real log, gossip and merge rules.
//!
//! Messages are lost, repeated and overtaken. Nodes are cut off and restart, their clocks differ, their bases lag, and
//! every copy commits. At the end one copy loses its disk. The strict store is a list of tables, so the faults of its
//! replicas are left to the simulation of whole nodes.

mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use meridian_types::{NodeId, Timestamp};

use self::table::{Change, Table};
use crate::merge::Action;
use crate::planted::{Bug, plant};
use crate::{Author, Context, Dot, Gossip, Log, Message, VersionVector, Write};

const COPIES: usize = 3;
const NODES: usize = 5;
const QUORUM: usize = 2;
const STEPS: usize = 500;

/// A set of writes, with one bit for each.
type Writes = u128;
type Checked = Result<(), String>;

fn members(writes: Writes) -> impl Iterator<Item = usize> {
    let rests = std::iter::successors(Some(writes), |rest| Some(rest & rest.wrapping_sub(1)));
    rests.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as usize)
}

fn ensure(holds: bool, invariant: &str, fault: &str) -> Checked {
    if holds { Ok(()) } else { Err(format!("{invariant}: {fault}")) }
}

fn index_of(write: &Write) -> usize {
    write.payload[0].into()
}

struct Node {
    disk: BTreeMap<Dot, Bytes>,
    /// A position in the list of commits.
    base: usize,
    log: Log,
    gossip: Gossip,
    author: Author,
    side: usize,
    shown: Table,
    tentative: Vec<Arc<Write>>,
    /// Its writes since its start.
    own: Vec<Arc<Write>>,
    /// A quorum read, with the writes that were answered before it began.
    read: Option<(u64, Writes)>,
}

#[derive(Default)]
struct World {
    random: u64,
    now: u64,
    nodes: Vec<Node>,
    commits: Vec<(Timestamp, Table)>,
    changes: Vec<Change>,
    network: Vec<(usize, usize, Message)>,
    /// The writes that were answered by a quorum of copies, and by a sloppy one.
    answered: [Writes; 2],
    /// The tables that copies have shown, by base and writes.
    states: BTreeMap<(usize, Writes), Table>,
    reads: usize,
}

impl World {
    /// SplitMix64.
    fn token(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.token() % bound as u64) as usize
    }

    fn start(&mut self, n: usize, disk: BTreeMap<Dot, Bytes>, base: usize, shown: Table) -> Node {
        let mut log =
            Log::recover(disk.values().map(|bytes| Arc::new(Write::decode(bytes).unwrap())).collect());
        log.keep_hints(n >= COPIES);
        if n < COPIES {
            log.rebase(self.commits[base].0, &self.commits[base].1.vector);
        }
        let (gossip, author) = (Gossip::new(self.token()), Author::new(n as u32 + 1, self.token()));
        Node {
            disk,
            base,
            log,
            gossip,
            author,
            side: 0,
            shown,
            tentative: Vec::new(),
            own: Vec::new(),
            read: None,
        }
    }

    fn step(&mut self) -> Checked {
        self.now += 10;
        let (n, copy) = (self.below(NODES), self.below(COPIES));
        match self.below(100) {
            0..10 => return self.write(copy),
            10..16 => self.offer(n, copy),
            16..19 if self.nodes[copy].side == 0 => return self.commit(copy),
            19..23 if self.nodes[copy].side == 0 => return self.advance(copy, self.commits.len() - 1),
            23 if self.nodes[copy].side == self.nodes[n].side => {
                return self.advance(copy, self.nodes[n].base);
            }
            24..27 => self.nodes[n].side = self.below(3) / 2,
            27 => {
                let node = &self.nodes[n];
                let (disk, base, shown) = (node.disk.clone(), node.base, node.shown.clone());
                self.nodes[n] = self.start(n, disk, base, shown);
                return self.show(n);
            }
            28..33 | 92.. => return self.read(copy, n % COPIES),
            33..36 => {
                let node = &mut self.nodes[n];
                for dot in node.log.take_garbage() {
                    node.disk.remove(&dot);
                }
            }
            fate if !self.network.is_empty() => {
                let at = self.below(self.network.len());
                let message = if fate < 40 { self.network[at].clone() } else { self.network.swap_remove(at) };
                return if fate < 84 { self.deliver(message) } else { Ok(()) };
            }
            _ => {}
        }
        Ok(())
    }

    fn write(&mut self, n: usize) -> Checked {
        let (key, choice, added) = (self.below(3), self.below(8), self.below(7) as i64 - 3);
        let clock = Timestamp::from_nanos(self.now.saturating_sub(1000 * n as u64));
        let node = &mut self.nodes[n];
        let old = node.shown.rows.get(&key).cloned();
        let (action, added) = match (&old, choice) {
            (None, _) => (Action::Insert, added.abs()),
            (_, 0) => (Action::Replace, added.abs()),
            (_, 1 | 2) => (Action::Delete, 0),
            (Some(old), _) => (Action::Update, added.max(-old.values[0])),
        };
        let free = (0..3).find(|key| !node.shown.rows.contains_key(key));
        let moves_to = free.filter(|_| action == Action::Update && choice < 6);
        let context =
            Context { base: self.commits[node.base].0, seen: node.tentative.iter().map(|w| w.dot).collect() };
        let newest = node.tentative.iter().map(|write| write.stamp.at).max().unwrap_or_default();
        let write =
            Arc::new(node.author.write(clock, newest, context, vec![self.changes.len() as u8].into()));
        let saw = node.shown.writes;
        node.shown.writes |= 1 << self.changes.len();
        self.changes.push(Change {
            key,
            action,
            old: old.unwrap_or_default(),
            moves_to,
            added,
            stamp: write.stamp,
            saw,
        });
        node.disk.insert(write.dot, write.encode());
        node.log.insert(std::slice::from_ref(&write));
        node.own.push(write.clone());
        let push = Gossip::push(&node.log, vec![write]);
        (0..NODES).filter(|to| *to != n).try_for_each(|to| self.exchange((n, to, push.clone())))?;
        self.show(n)
    }

    fn offer(&mut self, from: usize, to: usize) {
        self.nodes[from].gossip.tick();
        self.network.push((from, to, Gossip::offer(&self.nodes[from].log)));
    }

    fn read(&mut self, n: usize, peer: usize) -> Checked {
        let node = &mut self.nodes[n];
        let (read, _) =
            *node.read.get_or_insert_with(|| (node.gossip.begin_read(&node.log), self.answered[0]));
        let question = (n, peer, Gossip::ask(&node.log, read));
        self.exchange(question)?;
        self.show(n)
    }

    /// Sends a message. Half of them are answered at once, because quorums must often be faster than gossip.
    fn exchange(&mut self, message: (usize, usize, Message)) -> Checked {
        let (others, is_quick) = (self.network.len(), self.below(2) == 0);
        self.network.push(message);
        while is_quick && self.network.len() > others {
            let message = self.network.pop().unwrap();
            self.deliver(message)?;
        }
        Ok(())
    }

    fn deliver(&mut self, (from, to, message): (usize, usize, Message)) -> Checked {
        if from == to || self.nodes[from].side != self.nodes[to].side {
            return Ok(());
        }
        let (node, received) = (&mut self.nodes[to], [(NodeId::new(from as u32 + 1), message)]);
        let admitted = node.gossip.admit(&mut node.log, &received);
        node.disk.extend(admitted.iter().map(|write| (write.dot, write.encode())));
        node.log.insert(&admitted);
        let reply = node.gossip.answer(&node.log, received[0].0, &received[0].1);
        self.network.extend(reply.map(|reply| (to, from, reply)));
        for (answered, is_sloppy) in self.answered.iter_mut().zip([false, true]) {
            let held =
                node.own.iter().filter(|w| node.gossip.has_quorum(&node.log, w.dot, QUORUM, is_sloppy));
            *answered = held.fold(*answered, |all, write| all | 1 << index_of(write));
        }
        if admitted.is_empty() && node.read.is_none() { Ok(()) } else { self.show(to) }
    }

    fn commit(&mut self, n: usize) -> Checked {
        let (most, (mut at, mut table)) = (1 + self.below(8), self.commits.last().unwrap().clone());
        for write in self.nodes[n].log.pending(&table.vector, most, usize::MAX) {
            ensure(
                write.follows(&table.vector),
                "A-1",
                "a write would be rejected for a context that is not lost",
            )?;
            table.apply(&self.changes, index_of(&write), "A-1")?;
            table.vector.add(write.dot);
            at = at.max(write.stamp.at);
        }
        self.commits.push((at.next().max(Timestamp::from_nanos(self.now)), table));
        Ok(())
    }

    fn advance(&mut self, n: usize, base: usize) -> Checked {
        let node = &mut self.nodes[n];
        node.base = node.base.max(base);
        // The state at a new base is built before the log drops what that base has.
        self.show(n)?;
        let node = &mut self.nodes[n];
        node.log.rebase(self.commits[node.base].0, &self.commits[node.base].1.vector);
        self.show(n)
    }

    /// Builds a copy's tentative state, and answers its quorum read if it can.
    fn show(&mut self, n: usize) -> Checked {
        let Some(node) = self.nodes[..COPIES].get_mut(n) else { return Ok(()) };
        let (base, mut table) = self.commits[node.base].clone();
        node.tentative = node.log.showable(base, &table.vector, &VersionVector::default());
        for write in &node.tentative {
            table.apply(&self.changes, index_of(write), "A-2")?;
            table.vector.add(write.dot);
        }
        ensure(node.shown.writes & !table.writes == 0, "A-5", "a copy shows fewer writes than before")?;
        let other = self.states.entry((node.base, table.writes)).or_insert_with(|| table.clone());
        ensure(*other == table, "A-4", "equal bases and logs show different rows")?;
        if let Some((read, before)) = node.read
            && node.gossip.read_needs(read, QUORUM).is_some_and(|needed| table.vector.covers(needed))
        {
            ensure(before & !table.writes == 0, "A-6", "a quorum read misses an answered write")?;
            node.gossip.end_read(read);
            node.read = None;
            self.reads += 1;
        }
        node.shown = table;
        Ok(())
    }

    /// The first copy loses its disk. The others must commit every write that had a quorum, and end with empty logs.
    fn heal(&mut self) -> Checked {
        self.nodes.iter_mut().enumerate().for_each(|(n, node)| node.side = usize::from(n == 0));
        for round in 0..200 {
            let copy = 1 + round % (COPIES - 1);
            (1..NODES).for_each(|n| self.offer(n, copy));
            while let Some(message) = self.network.pop() {
                self.deliver(message)?;
            }
            self.commit(copy)?;
            (1..COPIES).try_for_each(|n| self.advance(n, self.commits.len() - 1))?;
            if self.nodes[1..].iter().all(|node| node.log.status().writes == 0) {
                break;
            }
        }
        let (_, committed) = self.commits.last().unwrap();
        ensure(self.answered[1] & !committed.writes == 0, "W", "an answered write is never decided")?;
        ensure(self.nodes[1..].iter().all(|node| node.log.status().writes == 0), "W", "a log stays")?;
        ensure(self.nodes[1..COPIES].iter().all(|node| node.shown == *committed), "A-4", "copies end unequal")
    }
}

fn run(seed: u64) -> Result<World, String> {
    let commits = vec![(Timestamp::from_nanos(1), Table::converted())];
    let mut world = World { random: seed, commits, ..World::default() };
    world.nodes = (0..NODES).map(|n| world.start(n, BTreeMap::new(), 0, Table::default())).collect();
    (0..STEPS).try_for_each(|_| world.step())?;
    world.heal().map(|()| world)
}

#[test]
fn the_invariants_hold_under_partitions_and_restarts() {
    let seeds = std::env::var("MERIDIAN_SEEDS").map_or(60, |seeds| seeds.parse().unwrap());
    let (mut answered, mut reads) = (0, 0);
    for seed in 0..seeds {
        let world = run(seed).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        answered += u64::from(world.answered[0].count_ones());
        reads += world.reads as u64;
    }
    assert!(answered > 10 * seeds && reads > seeds, "{answered} writes and {reads} reads had quorums");
}

#[test]
fn planted_bugs_are_found() {
    let bugs = [
        (Bug::CommittedTwice, "A-1"),
        (Bug::CommittedBeforeContext, "A-1"),
        (Bug::AppliesWhatBaseHas, "A-2"),
        (Bug::NoneHeldBack, "A-2"),
        (Bug::DropsForLaterBase, "A-5"),
        (Bug::DotsUsedAgain, "A-5"),
        (Bug::RawClock, "A-5"),
        (Bug::UpdateInserts, "A-3"),
        (Bug::DeletesUnseenRow, "A-3"),
        (Bug::KnownByStampAlone, "A-3"),
        (Bug::CounterAsValue, "COUNTER"),
        (Bug::ReadAsksTooFew, "A-6"),
        (Bug::ReadSkipsHeldBack, "A-6"),
        (Bug::HintLacksPredecessors, "W"),
    ];
    let is_missed = |(bug, invariant): &(Bug, &str)| {
        plant(Some(*bug));
        let seed = (0..200).find(|seed| run(*seed).is_err_and(|fault| fault.starts_with(invariant)));
        plant(None);
        println!("{bug:?} is found by seed {seed:?}");
        seed.is_none_or(|seed| run(seed).is_err())
    };
    assert_eq!(bugs.into_iter().filter(is_missed).collect::<Vec<_>>(), []);
}
