//! Subscriptions: a database follows what another server publishes.
//!
//! ```text
//!   follow       one node follows each subscription: copies tables, then takes in changes
//!   identity     whether the publisher still has the history that was followed
//!   resent       the same for PostgreSQL, by the transactions that it sends again
//!   lag          how far the tables are behind the publisher
//!   regions      the regions of rows that another Meridian cluster publishes
//!   import       how the subscription of `meridian import` differs
//!   apply        changes as statements of a session, with the place that they end at
//!   find         the condition that finds the old row of a change
//! ```
//! The rows of a transaction and its place are committed together (see [`Subscription`](meridian_catalog::Subscription)).

mod apply;
mod confirm;
mod find;
pub(crate) mod follow;
mod identity;
mod import;
mod lag;
mod regions;
mod resent;
#[cfg(test)]
mod tests;
