//! Lets schema changes wait for work that cannot run again (docs/decisions/0165).

pub mod closure;
pub mod registry;
pub mod write_locks;
