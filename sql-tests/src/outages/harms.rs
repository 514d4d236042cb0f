//! The faults of a mix, the alerts that name them, and the nodes that must serve in spite of them.

use std::os::unix::fs::FileExt;

use rand::Rng;
use rand::rngs::SmallRng;

use crate::Cluster;
use crate::chaos::leader;

pub(super) const NODES: usize = 3;

/// One fault. Nodes and time masters count from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Harm {
    Kill(usize),
    Pause(usize),
    /// No packet passes from the first node to the second.
    Cut(usize, usize),
    /// The same for large packets.
    LosesLarge(usize, usize),
    /// The same for a fifth of all packets.
    LosesShare(usize, usize),
    /// A time master is off by so many seconds.
    WrongMaster(usize, i64),
}

/// The faults that last at one time.
#[derive(Clone, Debug)]
pub(super) struct Mix {
    pub(super) harms: Vec<Harm>,
    /// Each node asks only the time master with its number, as it asks its own daemon with `--clock system`.
    pub(super) has_own_masters: bool,
}

impl Harm {
    fn link(self) -> Option<(usize, usize)> {
        match self {
            Harm::Cut(from, to) | Harm::LosesLarge(from, to) | Harm::LosesShare(from, to) => Some((from, to)),
            Harm::Kill(_) | Harm::Pause(_) | Harm::WrongMaster(..) => None,
        }
    }

    fn is_named_by(self, alert: &str) -> bool {
        match self {
            Harm::Kill(node) | Harm::Pause(node) => alert == format!("node {} does not answer", node + 1),
            Harm::WrongMaster(..) => alert.contains("clock"),
            Harm::Cut(..) | Harm::LosesLarge(..) | Harm::LosesShare(..) => alert.contains("link"),
        }
    }

    pub(super) fn begin(self, cluster: &mut Cluster) {
        match self {
            Harm::Kill(node) => cluster.kill(node),
            Harm::Pause(node) => cluster.signal(node, "STOP"),
            Harm::Cut(from, to) => cluster.network().unwrap().cut(from, to),
            Harm::LosesLarge(from, to) => cluster.network().unwrap().lose_large(from, to),
            Harm::LosesShare(from, to) => cluster.network().unwrap().lose_share(from, to, 20),
            Harm::WrongMaster(master, seconds) => {
                cluster.kill(NODES + master);
                cluster.restart_with(NODES + master, &[&format!("--offset={seconds}s")]);
            }
        }
    }

    pub(super) fn heal(self, cluster: &mut Cluster) {
        match self {
            Harm::Kill(node) => cluster.restart(node),
            Harm::Pause(node) => cluster.signal(node, "CONT"),
            Harm::Cut(..) | Harm::LosesLarge(..) | Harm::LosesShare(..) => cluster.network().unwrap().heal(),
            Harm::WrongMaster(master, _) => {
                cluster.kill(NODES + master);
                cluster.restart(NODES + master);
            }
        }
    }
}

impl Mix {
    /// Draws one to three faults, at most one of each kind. Half of them strike the node that leads most shards.
    pub(super) fn draw(&mut self, cluster: &Cluster, rng: &mut SmallRng) {
        let (leader, kinds) = (leader(cluster), rng.random_range(1..8));
        let mut victim = || if rng.random() { leader } else { rng.random_range(0..NODES) };
        let (stopped, linked, timed) = (victim(), victim(), victim());
        if kinds & 1 != 0 {
            self.harms.push(if rng.random() { Harm::Kill(stopped) } else { Harm::Pause(stopped) });
        }
        if kinds & 2 != 0 {
            let harm = [Harm::Cut as fn(usize, usize) -> Harm, Harm::LosesLarge, Harm::LosesShare]
                [rng.random_range(0..3)];
            let ways = rng.random_range(1..4);
            for other in (1..=rng.random_range(1..NODES)).map(|step| (linked + step) % NODES) {
                self.harms.extend((ways & 1 != 0).then(|| harm(linked, other)));
                self.harms.extend((ways & 2 != 0).then(|| harm(other, linked)));
            }
        }
        if kinds & 4 != 0 {
            let seconds = [-3_600, -5, 60, 3_600][rng.random_range(0..4)];
            let masters = if self.has_own_masters { 1 } else { rng.random_range(1..=2) };
            self.harms.extend((0..masters).map(|step| Harm::WrongMaster((timed + step) % NODES, seconds)));
        }
    }

    /// The part of the mix that these alerts name.
    pub(super) fn named_by(&self, alerts: &[&str]) -> Mix {
        let is_named = |harm: &Harm| alerts.iter().any(|alert| harm.is_named_by(alert));
        Mix { harms: self.harms.iter().copied().filter(is_named).collect(), ..self.clone() }
    }

    pub(super) fn runs(&self, node: usize) -> bool {
        !self.harms.contains(&Harm::Kill(node)) && !self.harms.contains(&Harm::Pause(node))
    }

    fn is_sound(&self, node: usize) -> bool {
        let is_wrong =
            |master| self.harms.iter().any(|harm| matches!(harm, Harm::WrongMaster(m, _) if *m == master));
        let wrong = (0..NODES).filter(|master| is_wrong(*master)).count();
        self.runs(node) && if self.has_own_masters { !is_wrong(node) } else { wrong < 2 }
    }

    fn is_linked(&self, a: usize, b: usize) -> bool {
        self.harms.iter().filter_map(|harm| harm.link()).all(|link| link != (a, b) && link != (b, a))
    }

    /// True if the node is sound, and reaches another sound node. Of three nodes, those two are a majority.
    pub(super) fn must_serve(&self, node: usize) -> bool {
        self.is_sound(node)
            && (0..NODES).any(|other| other != node && self.is_sound(other) && self.is_linked(node, other))
    }
}

/// Flips a bit of a stopped node's largest table file. Each node has its own third of the file, so that every row keeps
/// a sound copy.
pub(super) fn flip_a_bit(cluster: &Cluster, node: usize, rng: &mut SmallRng) {
    let files =
        std::fs::read_dir(cluster.folder(node).join("data")).unwrap().map(|entry| entry.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let largest =
        tables.max_by_key(|path| path.metadata().unwrap().len()).expect("a restart writes table files");
    let file = std::fs::File::options().read(true).write(true).open(&largest).unwrap();
    let share = 0.05 + 0.3 * node as f64 + rng.random_range(0.0..0.2);
    let (at, mut byte) = ((file.metadata().unwrap().len() as f64 * share) as u64, [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << rng.random_range(0..8))], at).unwrap();
}
