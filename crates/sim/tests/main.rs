//! Seeds of the simulated cores.

mod cluster;
mod failover;
mod paxos;
