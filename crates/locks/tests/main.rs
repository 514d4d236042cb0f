//! The lock table under scripted and random requests.

mod families;
mod random;
mod trace;
mod upgrades;
