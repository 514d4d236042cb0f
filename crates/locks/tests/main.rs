//! The lock table under scripted and random requests.

mod random;
mod trace;
