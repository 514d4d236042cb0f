//! Running a fragment for another node.

use std::sync::Arc;
use std::time::Duration;

use async_trait::boxed;
use meridian_datum::{Batch, Column, Datum, Result};
use meridian_kv_api::{FragmentPage, FragmentRequest, Kv, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_tuning::tunable;
use meridian_types::{KeyValues, limits};
use prost::Message;
use tokio::time::Instant;

use super::{Fragment, encoded, malformed, wire};
use crate::admission::{Admission, SessionAccount};
use crate::eval::Scope;
use crate::kv_error::sql_error;
use crate::ops::partial::Groups;
use crate::ops::{JoinFilter, passing_kept};
use crate::run::AbortOnDrop;
use crate::{CancelHandle, NodeMemory, Supervisor};

/// A request stops after the page that exceeds this time. It is long compared with a round trip between continents, and
/// it bounds the work wasted on a cancelled statement.
const TIME_SLICE: Duration = Duration::from_millis(250);

tunable! {
    /// A request also stops after the page that brings its result to this size.
    const OUTPUT_BYTES: usize = 1 << 20, small = 64;
}

/// Memory reserved for a request: a stored page, its decoded form, and the result.
const WORKING_BYTES: usize = 2 * limits::SCAN_PAGE_BYTES + OUTPUT_BYTES.usual();

/// Cancelling a statement does not reach its fragments. So a slow fragment times out, and the gateway does the work.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a fragment on the first rows of its span, on the threads of its role's priority. The result says where to resume.
///
/// # Errors
/// A read or an expression fails; 53200 if this node lacks memory; XX000 for a fragment of another version.
#[boxed]
pub async fn serve_fragment(
    kv: Arc<dyn Kv>,
    admission: &Arc<Admission>,
    memory: &Arc<NodeMemory>,
    request: FragmentRequest,
) -> Result<FragmentPage> {
    let role = admission.role(super::role_of_work(&request.fragment));
    let room = memory.holding_of(&role);
    room.resize(WORKING_BYTES)?;
    let cancel = CancelHandle::default();
    let stop = cancel.clone();
    let work = crate::contained(async move { serve(&*kv, request, &stop).await });
    match admission.threads(role.priority()) {
        Some(threads) => {
            cancel.set_timeout(Some(TIMEOUT));
            let supervisor =
                Supervisor::new(cancel, memory.clone(), SessionAccount::new(admission.clone(), role));
            AbortOnDrop(threads.spawn(supervisor.task(work))).await
        }
        None => work.await,
    }
}

async fn serve(kv: &dyn Kv, request: FragmentRequest, cancel: &CancelHandle) -> Result<FragmentPage> {
    let FragmentRequest { at, span, reverse, fragment, .. } = request;
    let fragment = Fragment::decode(&fragment).ok_or_else(malformed)?;
    let began = Instant::now();
    let txn = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false });
    if let Some(lookup) = &fragment.lookup {
        return super::along::serve(&*txn, at, &fragment.reader, lookup).await;
    }
    let mut groups = fragment.partial.as_ref().map(Groups::new);
    let (mut rows, mut resume) = (fragment.reader.batch(0), Some(span));
    let (mut rows_read, mut passed) = (0, 0);
    while let Some(span) = resume.take() {
        let request =
            ScanRequest { span, reverse, limit: fragment.reader.page_rows(), locking: Locking::PLAIN };
        let page = txn.scan(request).await.map_err(sql_error)?;
        let batch = passing(&fragment, &page.rows)?;
        (rows_read, passed, resume) =
            (rows_read + page.rows.len() as u64, passed + batch.len() as u64, page.resume);
        let held = if let Some(groups) = &mut groups {
            groups.feed(Scope::of_row_in(&fragment.eval), &batch)?;
            groups.heap_size()
        } else {
            rows.append(&batch);
            rows.len() + rows.columns().iter().map(Column::heap_size).sum::<usize>()
        };
        if OUTPUT_BYTES.is_reached_by(held) || began.elapsed() >= TIME_SLICE {
            break;
        }
        crate::supervisor::yield_turn(false, cancel).await?;
    }
    let rows = groups.map_or(Ok(rows), Groups::finish)?;
    Ok(FragmentPage { output: output(&rows, passed).encode_to_vec().into(), rows_read, resume })
}

/// The rows of a page that pass the fragment's filters.
fn passing(fragment: &Fragment, page: &KeyValues) -> Result<Batch> {
    let Fragment { eval, reader, filter, joins, .. } = fragment;
    let scope = Scope::of_row_in(eval);
    if let Some(batch) = passing_kept(scope, (reader, page), joins, Some(filter))? {
        return Ok(batch);
    }
    let batch = JoinFilter::thin(joins, reader.read_page(page)?);
    let kept = scope.filter(filter, &batch)?;
    Ok(if kept.len() == batch.len() { batch } else { batch.gather(&kept) })
}

fn output(rows: &Batch, passed: u64) -> wire::Output {
    let column =
        |column: &Column| encoded(&(0..rows.len()).map(|row| column.get(row)).collect::<Vec<Datum>>());
    wire::Output { rows: rows.len() as u64, passed, columns: rows.columns().iter().map(column).collect() }
}
