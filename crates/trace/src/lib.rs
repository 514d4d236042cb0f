//! Spans of the statements that clients trace, in OpenTelemetry's model. This crate knows neither SQL nor the network.
//!
//! ```text
//!   comment --Context--> session --task's context--> node --field of a call--> other node
//!                           |                          |                           |
//!                           +------- Span::end --------+--> queue of the process --> exporter (server)
//! ```
//! A statement without a context makes no span, reads no clock and allocates nothing.
//!
//! Invariant: the queue holds at most [`QUEUED_MAX`] spans, and nothing ever waits for the exporter.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod context;
mod span;

pub use context::{Context, current, scope, set_current, with};
pub use span::{Kind, QUEUED_MAX, Span, Value, is_on, take, turn_on};
