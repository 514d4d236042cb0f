//! The checker against known histories, and against a search by brute force.

mod brute_force;
mod known;
mod levels;
