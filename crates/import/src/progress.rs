//! How far the target is: in tables, in rows, and in the source's log.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use crate::error::{ImportError, Result};
use crate::link::Link;
use crate::sides::Sides;
use crate::sql::user_relations;
use crate::tables::Name;

const LOOK_EVERY: Duration = Duration::from_millis(500);
const PRINT_EVERY: Duration = Duration::from_secs(2);

/// The wait fails after so many looks that found an error, with no progress between them. The subscription tries again
/// every five seconds, and another node takes over within ten.
const FAILED_LOOKS_MAX: u32 = 40;

pub(crate) struct Progress {
    pub(crate) is_running: bool,
    pub(crate) error: Option<String>,
    tables: usize,
    copied: usize,
    /// Both counts of rows rest on the source's estimates.
    rows: u64,
    rows_copied: u64,
    /// The target has all commits up to this position of the source's log, which ends at `end`.
    place: u64,
    end: u64,
    /// The source keeps its log from here on.
    kept_from: Option<u64>,
}

/// Reads an LSN such as `16/B374D848`.
fn position(lsn: &str) -> Option<u64> {
    let (high, low) = lsn.split_once('/')?;
    Some((u64::from_str_radix(high, 16).ok()? << 32) | u64::from_str_radix(low, 16).ok()?)
}

fn size(bytes: u64) -> String {
    match bytes {
        0..10_240 => format!("{bytes} bytes"),
        10_240..10_485_760 => format!("{} kB", bytes >> 10),
        _ => format!("{} MB", bytes >> 20),
    }
}

impl Progress {
    pub(crate) async fn read(sides: &mut Sides, link: &Link) -> Result<Progress> {
        let name = &link.name;
        let sql = format!("SELECT enabled, place, error FROM meridian.subscriptions WHERE name = '{name}'");
        let Some([is_enabled, place, error]) = sides.target.rows::<3>(&sql).await?.pop() else {
            return Err(ImportError::NoImport { database: sides.database.clone() });
        };
        let tables = link.subscribed(&mut sides.target).await?;
        let sql = format!(
            "SELECT pg_current_wal_flush_lsn(), (SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = '{name}'),
                    (SELECT sum(tuples_processed) FROM pg_stat_progress_copy JOIN pg_stat_activity USING (pid)
                     WHERE application_name = '{name}')"
        );
        let [end, kept_from, in_flight] = sides.source.row::<3>(&sql).await?;
        let sql = format!(
            "SELECT n.nspname, o.relname, greatest(o.reltuples::bigint, pg_stat_get_live_tuples(o.oid))
             FROM {} AND o.relkind = 'r'",
            user_relations()
        );
        let estimate =
            |[schema, name, rows]: [String; 3]| (Name::new(schema, name), rows.parse().unwrap_or(0));
        let estimates: BTreeMap<Name, u64> =
            sides.source.rows::<3>(&sql).await?.into_iter().map(estimate).collect();
        let copied: Vec<&Name> =
            tables.iter().filter(|(_, is_copied)| *is_copied).map(|(table, _)| table).collect();
        let rows_copied = copied.iter().filter_map(|table| estimates.get(*table)).sum::<u64>();
        Ok(Progress {
            is_running: is_enabled == "t",
            error: Some(error).filter(|error| !error.is_empty()),
            tables: tables.len(),
            copied: copied.len(),
            rows: tables.iter().filter_map(|(table, _)| estimates.get(table)).sum(),
            rows_copied: rows_copied + in_flight.parse::<u64>().unwrap_or(0),
            place: position(&place).unwrap_or(0),
            end: position(&end).unwrap_or(u64::MAX),
            kept_from: position(&kept_from),
        })
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Progress { tables, copied, rows, rows_copied, .. } = *self;
        write!(out, "tables {copied} of {tables}, rows about {rows_copied} of {}", rows.max(rows_copied))?;
        match self.kept_from {
            Some(from) => {
                let (lag, kept) =
                    (self.end.saturating_sub(self.place.max(from)), self.end.saturating_sub(from));
                write!(out, ", lag {}, log kept on the source {}", size(lag), size(kept))
            }
            None => write!(out, ", no usable slot on the source"),
        }
    }
}

/// Prints the progress until all tables are copied, and the target has what the source had committed by then.
pub(crate) async fn catch_up(sides: &mut Sides, link: &Link) -> Result<()> {
    let (mut goal, mut reached, mut failed_looks) = (None::<u64>, (0, 0), 0);
    let (mut printed, mut told) = (None::<Instant>, None::<String>);
    let mut rows_copied = 0;
    loop {
        let error = match Progress::read(sides, link).await {
            Ok(progress) if !progress.is_running => return Err(ImportError::NotRunning),
            Ok(mut progress) => {
                // The source forgets a table's count once it has sent the rows, which the target may still be storing.
                rows_copied = progress.rows_copied.max(rows_copied);
                progress.rows_copied = rows_copied;
                let is_done =
                    progress.copied == progress.tables && progress.place >= *goal.get_or_insert(progress.end);
                if is_done || printed.is_none_or(|at| at.elapsed() >= PRINT_EVERY) {
                    println!("{progress}");
                    printed = Some(Instant::now());
                }
                if is_done {
                    return Ok(());
                }
                if reached != (progress.copied, progress.place) {
                    (reached, failed_looks) = ((progress.copied, progress.place), 0);
                }
                progress.error.map(|error| ImportError::Stalled { error })
            }
            // The session's node may have died, and the copy goes on without it.
            Err(error @ ImportError::Server { side: "target", .. }) => {
                if let Ok(target) = sides.target.open_another().await {
                    sides.target = target;
                }
                Some(error)
            }
            Err(error) => return Err(error),
        };
        if let Some(error) = error {
            failed_looks += 1;
            if failed_looks >= FAILED_LOOKS_MAX {
                return Err(error);
            }
            let text = error.to_string();
            if told.as_ref() != Some(&text) {
                println!("{text}");
                told = Some(text);
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
