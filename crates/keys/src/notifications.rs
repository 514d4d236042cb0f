//! Keys of notifications in a database with regions (docs/decisions/0045). Each region has a lane in its
//! [`Home`].
//!
//! ```text
//!   home | time node transaction number        `time` is when the commit began
//! ```

use std::ops::Range;

use meridian_types::{Key, NodeId, Span, Timestamp};

use crate::Direction;
use crate::home::{Home, Kind};

fn key(home: Home<'_>, columns: &[u64]) -> Key {
    let mut key = home.key(Kind::Notifications);
    columns.iter().for_each(|column| key.push_int(*column as i64, Direction::Ascending));
    key.finish()
}

/// The key of a notification. `transaction` counts those of the node, and `number` the transaction's notifications.
pub fn entry(home: Home<'_>, time: Timestamp, node: NodeId, transaction: u64, number: u64) -> Key {
    key(home, &[time.as_nanos(), node.get().into(), transaction, number])
}

/// The notifications whose times lie in a range.
pub fn during(home: Home<'_>, times: Range<Timestamp>) -> Span {
    Span::new(key(home, &[times.start.as_nanos()]), Some(key(home, &[times.end.as_nanos()])))
}
