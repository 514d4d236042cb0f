//! Asks a publisher whether it has the history that a subscription has followed so far (H-1).

use meridian_catalog::{FORKED, Subscription};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_publisher::{Connection, PublisherError, Target};
use meridian_session::subscriptions::{publisher_error, quoted_list};
use meridian_stream::Lsn;

/// The server and database at the other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Publisher {
    /// Zero for a publisher without receipts, such as PostgreSQL.
    pub(super) lineage: u128,
    /// The answer to `IDENTIFY_SYSTEM`.
    pub(super) system: Option<u64>,
}

/// Stops a subscription whose tables no longer follow from the publisher's changes.
pub(super) fn forked(reason: impl std::fmt::Display) -> SqlError {
    let message = format!("{FORKED}: {reason}; make the subscription anew, and copy its tables again");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// The error of `START_REPLICATION`. Both Meridian and PostgreSQL refuse a lost slot in these words.
pub(super) fn start_error(error: PublisherError) -> SqlError {
    match error {
        PublisherError::Server { message, .. } if message.starts_with("cannot read from logical") => {
            forked(message)
        }
        error => publisher_error(error),
    }
}

/// The first value of a query's answer.
pub(super) async fn value(publisher: &mut Connection, sql: &str) -> Result<Option<String>> {
    let rows = publisher.query(sql).await.map_err(publisher_error)?;
    Ok(rows.into_iter().next().and_then(|row| row.into_iter().next().flatten()))
}

pub(super) async fn identify(publisher: &mut Connection) -> Result<Publisher> {
    let lineage = value(publisher, "SELECT pg_catalog.current_setting('lineage', true)").await?;
    let system = value(publisher, "IDENTIFY_SYSTEM").await?;
    Ok(Publisher {
        lineage: lineage.and_then(|text| u128::from_str_radix(&text, 16).ok()).unwrap_or(0),
        system: system.and_then(|text| text.parse().ok()),
    })
}

/// Refuses a PostgreSQL server whose log ends before `place`, or whose timeline has left `timeline` before it. Returns
/// its present timeline.
pub(super) async fn check_log(
    publisher: &mut Connection,
    timeline: Option<u32>,
    place: u64,
) -> Result<Option<u32>> {
    let identity = publisher.query("IDENTIFY_SYSTEM").await.map_err(publisher_error)?;
    let field = |at: usize| identity.first()?.get(at)?.as_deref();
    let present = field(1).and_then(|text| text.parse::<u32>().ok());
    if let Some(end) = field(2).and_then(|text| text.parse::<Lsn>().ok()).filter(|end| end.0 < place) {
        return Err(forked(format!("its log ends at {end}, but the tables stand at {}", Lsn(place))));
    }
    if let (Some(known), Some(present)) = (timeline, present)
        && known != present
        && place > 0
    {
        let mut rows = Vec::new();
        if known < present {
            rows = publisher.query(&format!("TIMELINE_HISTORY {present}")).await.map_err(publisher_error)?;
        }
        let history = rows.first().and_then(|row| row.get(1)?.as_deref()).unwrap_or_default();
        if end_of_timeline(history, known).is_none_or(|end| end < place) {
            return Err(forked(format!("its timeline {present} lacks changes of timeline {known}")));
        }
    }
    Ok(present)
}

/// The place at which a history file leaves a timeline. Each line has a timeline, that place and a reason.
pub(super) fn end_of_timeline(history: &str, timeline: u32) -> Option<u64> {
    history.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next()?.parse().ok().filter(|own: &u32| *own == timeline)?;
        words.next()?.parse::<Lsn>().ok().map(|end| end.0)
    })
}

/// The place up to which the slot is confirmed. The caller must hold the slot, so that no other client moves it.
pub(super) async fn confirmed_place(target: &Target, subscription: &Subscription) -> Result<u64> {
    let mut publisher = Connection::open(target, false).await.map_err(publisher_error)?;
    let sql = format!(
        "SELECT confirmed_flush_lsn FROM pg_catalog.pg_replication_slots WHERE slot_name OPERATOR(pg_catalog.=) {}",
        quoted_list(subscription.slot.as_slice(), '\'')
    );
    let place = value(&mut publisher, &sql).await?.and_then(|text| text.parse::<Lsn>().ok());
    let unknown =
        || SqlError::new(SqlState::CONNECTION_FAILURE, "the publisher does not say where the slot stands");
    place.map(|place| place.0).ok_or_else(unknown)
}
