//! Seeds of the simulated cores.

mod cluster;
mod paxos;
