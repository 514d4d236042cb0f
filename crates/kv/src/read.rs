//! Reads that may touch several shards, for both kinds of transaction.
//!
//! Keys are grouped by shard, and all shards get their one message in parallel. Keys whose shard has moved are grouped
//! again. A page of a scan never crosses a shard border.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use meridian_kv_api::{KvError, ScanPage, ScanRequest, SpansRequest};
use meridian_shard::{ReadOp, ReadResult, ShardError};
use meridian_types::{Key, Span, Timestamp};

use crate::call::{Failure, Tries, unexpected};
use crate::gateway::Core;
use crate::limits::{PAGE_BYTES, PAGE_ROWS};
use crate::planted::Planted;
use crate::router::{Route, Shard};

/// How a transaction reads from one shard.
pub(crate) trait Reader: Sync {
    fn core(&self) -> &Core;

    /// Called before the shards are asked, with whether all of the operation lies in one shard.
    fn before_round(&self, _is_one_shard: bool) -> Result<(), KvError> {
        Ok(())
    }

    /// Reads from one shard that holds all of `ops`. `is_point` tells single keys from scans. The answer may lack the last
    /// results of many keys or spans.
    fn read_shard(
        &self,
        shard: &Arc<Shard>,
        ops: Vec<ReadOp>,
        is_point: bool,
        tries: &mut Tries,
    ) -> impl Future<Output = Result<Vec<ReadResult>, Failure>> + Send;
}

/// The keys of one operation that lie in one shard, by their position in it.
///
/// Invariant: `route.span` has all of them. The cache may learn of a merge between two keys, so the same shard can have
/// a second, wider route.
struct Group {
    route: Route,
    positions: Vec<usize>,
}

/// Reads single keys; the answers are in the order of the keys.
pub(crate) async fn points<R: Reader>(reader: &R, keys: &[Key]) -> Result<Vec<Option<Bytes>>, KvError> {
    let mut values = vec![None; keys.len()];
    let mut missing: Vec<usize> = (0..keys.len()).collect();
    let mut tries = Tries::new();
    while !missing.is_empty() {
        let groups = group(reader.core(), |at| &keys[at], &missing, &mut tries).await?;
        reader.before_round(groups.len() == 1 && missing.len() == keys.len())?;
        let asks = groups
            .iter()
            .map(|group| async { read_group(reader, group, true, |at| ReadOp::Get(keys[at].clone())).await });
        let answers = join_all(asks).await;
        missing.clear();
        for (group, answer) in groups.iter().zip(answers) {
            match answer {
                Ok(results) => fill(&mut values, &group.positions, results)?,
                Err(Failure::Moved) => missing.extend(&group.positions),
                Err(failure) => return Err(failure.into()),
            }
        }
        if !missing.is_empty() {
            tries.pause(reader.core(), "the shards of a read keep moving").await?;
        }
    }
    Ok(values)
}

/// Reads the positions of a group. Another node answers only the first ones if their rows are large. The rest is then
/// asked for in pieces of that length, because the node reads all rows before it drops some.
async fn read_group<R: Reader>(
    reader: &R,
    group: &Group,
    is_point: bool,
    op: impl Fn(usize) -> ReadOp,
) -> Result<Vec<ReadResult>, Failure> {
    let (mut results, mut step) = (Vec::new(), group.positions.len());
    loop {
        let ops = group.positions[results.len()..].iter().take(step).map(|at| op(*at)).collect();
        let answered = reader.read_shard(&group.route.shard, ops, is_point, &mut Tries::new()).await?;
        step = answered.len();
        if results.is_empty() {
            results = answered;
        } else {
            results.extend(answered);
        }
        if step == 0 || results.len() >= group.positions.len() {
            return Ok(results);
        }
    }
}

async fn group<'k>(
    core: &Core,
    key: impl Fn(usize) -> &'k Key,
    wanted: &[usize],
    tries: &mut Tries,
) -> Result<Vec<Group>, KvError> {
    let mut groups: Vec<Group> = Vec::new();
    for &i in wanted {
        let has_key = |group: &Group| group.route.span.contains(key(i).as_bytes());
        // Lists are mostly sorted: the shard of the key before is the likeliest.
        if let Some(last) = groups.last_mut().filter(|last| has_key(last)) {
            last.positions.push(i);
            continue;
        }
        let route = match core.router.route(key(i)) {
            Some(route) => route,
            None => core.route(key(i), tries).await?,
        };
        let fits = |group: &Group| {
            group.route.shard.group() == route.shard.group()
                && (has_key(group) || core.has(Planted::GroupUnderOlderRoute))
        };
        match groups.iter_mut().rev().find(|group| fits(group)) {
            Some(group) => group.positions.push(i),
            None => groups.push(Group { route, positions: vec![i] }),
        }
    }
    Ok(groups)
}

fn fill(values: &mut [Option<Bytes>], positions: &[usize], results: Vec<ReadResult>) -> Result<(), KvError> {
    if results.len() != positions.len() {
        return Err(unexpected("Read of several keys", &results));
    }
    for (&i, result) in positions.iter().zip(results) {
        values[i] = value_of(result)?;
    }
    Ok(())
}

/// The value in the answer to a `Get`.
pub(crate) fn value_of(result: ReadResult) -> Result<Option<Bytes>, KvError> {
    match result {
        ReadResult::Value(value) => Ok(value),
        other => Err(unexpected("Get", &other)),
    }
}

/// True if no row in `spans` has changed between `since` and the reader's timestamp.
pub(crate) async fn is_unchanged<R: Reader>(
    reader: &R,
    spans: Vec<Span>,
    since: Timestamp,
) -> Result<bool, KvError> {
    let (mut rest, mut tries) = (spans, Tries::new());
    while !rest.is_empty() {
        let parts = cut_by_shard(reader.core(), std::mem::take(&mut rest), &mut tries).await?;
        let asks = parts.iter().map(|(shard, spans)| async {
            let ops = spans.iter().map(|span| ReadOp::Changed { span: span.clone(), since }).collect();
            reader.read_shard(shard, ops, false, &mut Tries::new()).await
        });
        let answers = join_all(asks).await;
        for ((_, mut spans), answer) in parts.into_iter().zip(answers) {
            match answer {
                Ok(results) if results.iter().all(|result| *result == ReadResult::Changed(false)) => {}
                Ok(results) if results.contains(&ReadResult::Changed(true)) => return Ok(false),
                Ok(results) => return Err(unexpected("Changed", &results)),
                Err(Failure::Moved) => rest.append(&mut spans),
                // The versions to compare may be garbage-collected, so assume a change.
                Err(Failure::Refused(ShardError::BelowHorizon { .. })) => return Ok(false),
                Err(failure) => return Err(failure.into()),
            }
        }
        if !rest.is_empty() {
            tries.pause(reader.core(), "the shards of a proof keep moving").await?;
        }
    }
    Ok(true)
}

/// The parts of some spans by the shard that holds them.
pub(crate) async fn cut_by_shard(
    core: &Core,
    spans: Vec<Span>,
    tries: &mut Tries,
) -> Result<Vec<(Arc<Shard>, Vec<Span>)>, KvError> {
    let mut parts: Vec<(Arc<Shard>, Vec<Span>)> = Vec::new();
    for mut span in spans {
        while !span.is_empty() {
            let route = core.route(&span.start, tries).await?;
            let part = span.intersect(&route.span);
            assert!(!part.is_empty(), "a shard was found for a span that it does not touch");
            let beyond = part.end.clone();
            match parts.iter_mut().rev().find(|(shard, _)| shard.group() == route.shard.group()) {
                Some((shard, parts)) => {
                    Shard::widen(shard, &route.shard);
                    parts.push(part);
                }
                None => parts.push((route.shard, vec![part])),
            }
            match beyond {
                Some(start) => span.start = start,
                None => break,
            }
        }
    }
    Ok(parts)
}

/// Reads one page of a span, without the transaction's buffered writes.
pub(crate) async fn page<R: Reader>(reader: &R, request: &ScanRequest) -> Result<ScanPage, KvError> {
    page_within(reader, request, PAGE_BYTES.get()).await
}

/// Like [`page`], for a page that ends with the row that reaches `limit_bytes`.
pub(crate) async fn page_within<R: Reader>(
    reader: &R,
    request: &ScanRequest,
    limit_bytes: usize,
) -> Result<ScanPage, KvError> {
    let (span, reverse) = (&request.span, request.reverse);
    if span.is_empty() || request.limit == 0 {
        let resume = (!span.is_empty()).then(|| span.clone());
        return Ok(ScanPage { resume, ..ScanPage::default() });
    }
    let mut tries = Tries::new();
    loop {
        let route = if reverse {
            reader.core().route_before(span.end.as_ref(), &mut tries).await?
        } else {
            reader.core().route(&span.start, &mut tries).await?
        };
        let part = span.intersect(&route.span);
        assert!(!part.is_empty(), "a shard was found for a span that it does not touch");
        reader.before_round(part == *span)?;
        let op = ReadOp::Scan {
            span: part.clone(),
            reverse,
            limit_rows: request.limit.min(PAGE_ROWS.get()),
            limit_bytes,
        };
        match reader.read_shard(&route.shard, vec![op], false, &mut tries).await {
            Ok(results) => return page_of(results, span, part, reverse),
            Err(Failure::Moved) => tries.pause(reader.core(), "the shard of a scan keeps moving").await?,
            Err(failure) => return Err(failure.into()),
        }
    }
}

/// Reads the first page of each span, with one message to each shard. Together they are about as large as one page.
/// `known` has the pages that need no read, by position.
pub(crate) async fn pages<R: Reader>(
    reader: &R,
    request: &SpansRequest,
    mut known: Vec<Option<ScanPage>>,
) -> Result<Vec<ScanPage>, KvError> {
    let SpansRequest { ref spans, reverse, limit, locking } = *request;
    known.resize(spans.len(), None);
    let mut missing: Vec<usize> =
        (0..spans.len()).filter(|at| known[*at].is_none() && !spans[*at].is_empty()).collect();
    let limit_bytes = PAGE_BYTES.get() / missing.len().max(1);
    let mut tries = Tries::new();
    while !missing.is_empty() {
        let groups = group(reader.core(), |at| &spans[at].start, &missing, &mut tries).await?;
        reader.before_round(false)?;
        let part = |group: &Group, at: usize| {
            let part = spans[at].intersect(&group.route.span);
            assert!(
                !part.is_empty() || reader.core().has(Planted::GroupUnderOlderRoute),
                "a shard was found for a span that it does not touch"
            );
            part
        };
        let asks = groups.iter().map(|group| async move {
            let limit_rows = limit.min(PAGE_ROWS.get());
            let op = |at: usize| ReadOp::Scan { span: part(group, at), reverse, limit_rows, limit_bytes };
            read_group(reader, group, false, op).await
        });
        let answers = join_all(asks).await;
        missing.clear();
        for (group, answer) in groups.iter().zip(answers) {
            match answer {
                Ok(results) if results.len() == group.positions.len() => {
                    for (&at, result) in group.positions.iter().zip(results) {
                        let own = part(group, at);
                        known[at] = Some(if reverse && own.end != spans[at].end {
                            // The span's last rows lie in a later shard.
                            let whole = ScanRequest { span: spans[at].clone(), reverse, limit, locking };
                            Box::pin(page_within(reader, &whole, limit_bytes)).await?
                        } else {
                            page_of([result], &spans[at], own, reverse)?
                        });
                    }
                }
                Ok(results) => return Err(unexpected("Read of several spans", &results)),
                Err(Failure::Moved) => missing.extend(&group.positions),
                Err(failure) => return Err(failure.into()),
            }
        }
        if !missing.is_empty() {
            tries.pause(reader.core(), "the shards of a read keep moving").await?;
        }
    }
    Ok(known.into_iter().map(Option::unwrap_or_default).collect())
}

/// Builds a page from one shard's reply. Its resume span includes the part of `span` in further shards.
fn page_of(
    results: impl IntoIterator<Item = ReadResult>,
    span: &Span,
    part: Span,
    reverse: bool,
) -> Result<ScanPage, KvError> {
    let mut results = results.into_iter();
    let (Some(ReadResult::Rows { rows, resume }), None) = (results.next(), results.next()) else {
        return Err(unexpected("Scan", &part));
    };
    if resume.is_some() && rows.len() >= PAGE_ROWS.get() {
        PAGE_ROWS.note_crossing();
    }
    if resume.is_some() && rows.bytes() >= PAGE_BYTES.get() {
        PAGE_BYTES.note_crossing();
    }
    let rest = match (resume, reverse) {
        (Some(rest), false) => span.starting_at(rest.start),
        (Some(rest), true) => span.ending_at(rest.end),
        (None, false) => match part.end {
            Some(end) => span.starting_at(end),
            None => return Ok(ScanPage { rows, resume: None }),
        },
        (None, true) => span.ending_at(Some(part.start)),
    };
    Ok(ScanPage { rows, resume: (!rest.is_empty()).then_some(rest) })
}
