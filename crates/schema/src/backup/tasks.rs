//! Divides a backup into tasks by shard, and has the nodes with these shards write them.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_backup::{BackupPlan, Part, Pass, Position, Receipt, uncovered};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_tuning::tunable;
use meridian_types::Span;

use super::history::Life;
use super::selection::{Earlier, Keys, Nest};
use super::writer::{Task, Writer};
use crate::DdlServices;
use crate::jobs::crew::{Assignment, AtOnce, Crew, Terms};
use crate::jobs::{Directive, Running};

tunable! {
    /// The parts of one task. A restore reads a file's whole index for each of its storages.
    const PARTS_MAX: usize = 1_024, small = 2;
}
/// One task reads while the other uploads.
const TASKS_PER_NODE: u32 = 2;

/// All that a backup reads, ascending. `lives` is empty if it has no history.
pub(super) fn parts(
    plan: &BackupPlan,
    nests: &BTreeMap<u32, Nest>,
    earlier: &Earlier<'_>,
    mut lives: BTreeMap<u32, Life>,
) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut add = |storage, pass: Pass, keys: &Keys, (after, until), with_versions| {
        let start = Position { storage, pass: pass.into(), ..Position::default() };
        let part = Part { start, after, until, with_versions, only: keys.only(), ..Part::default() };
        parts.extend(keys.spans.iter().map(|span| part.over(span.clone())));
    };
    let times = (plan.since, plan.until);
    for (&storage, nest) in nests {
        let keys = nest.keys();
        let pass = if earlier.rows_of(nest).is_some() { Pass::Changed } else { Pass::Whole };
        let is_same = |life: &Life| !life.is_new && life.keys == keys && life.times == times;
        let with_versions = pass == Pass::Changed && lives.get(&storage).is_some_and(is_same);
        if with_versions {
            lives.remove(&storage);
        }
        add(storage, pass, &keys, times, with_versions);
    }
    for (storage, life) in lives {
        if life.is_new {
            add(storage, Pass::First, &life.keys, (0, life.times.0), false);
        }
        add(storage, Pass::Versions, &life.keys, life.times, true);
    }
    parts.sort_by(|a, b| a.start.cmp(&b.start));
    parts
}

/// Writes the parts that have no receipt yet. Unless the job was stopped, the receipts then cover each key once, in order.
pub(super) async fn write(
    running: &Running,
    writer: Arc<Writer>,
    parts: Vec<Part>,
    lacks_history: bool,
    receipts: &mut Vec<Receipt>,
) -> Result<Directive> {
    let tasks = by_shard(&writer.services, uncovered(parts.clone(), receipts), lacks_history).await?;
    let terms = Terms {
        setup: writer.prefix.clone().into(),
        at_once: AtOnce::PerNode(TASKS_PER_NODE),
        writes_rows: false,
    };
    let mut crew = Crew::new(running, writer, terms, tasks)?;
    while let Some((Assignment { task, nodes }, receipt)) = crew.next::<Receipt>().await? {
        for parts in uncovered(task.parts, std::slice::from_ref(&receipt)) {
            crew.resume(Assignment { task: Task { parts, lacks_history }, nodes: nodes.clone() });
        }
        receipts.push(receipt);
    }
    receipts.sort_by(|a, b| a.from.cmp(&b.from));
    assert!(
        crew.directive() != Directive::Go || uncovered(parts, receipts).is_empty(),
        "a backup has every key"
    );
    Ok(crew.directive())
}

/// Cuts lists of consecutive parts at the borders of shards.
async fn by_shard(
    services: &DdlServices,
    gaps: Vec<Vec<Part>>,
    lacks_history: bool,
) -> Result<Vec<Assignment<Task>>> {
    let spans = gaps.iter().flatten().map(|part| part.span().bounds());
    let hull = spans.reduce(|a, b| Span::new(a.start.min(b.start), a.end.max(b.end)));
    let Some(hull) = hull else { return Ok(Vec::new()) };
    let shards = services.cluster.holders(hull, true).await.map_err(sql_error)?;
    let mut tasks = Vec::new();
    for gap in gaps {
        let mut cut = Vec::new();
        for part in gap {
            let span = part.span();
            let first = shards.partition_point(|shard| shard.span.start <= span.start) - 1;
            // A shard that holds only a neighbour's keys must not end the search.
            let bounds = span.bounds();
            let own = (first..shards.len()).take_while(|at| shards[*at].span.overlaps(&bounds));
            cut.extend(own.map(|at| (at, part.over(span.intersect(&shards[at].span)))));
        }
        for run in cut.chunk_by(|a, b| a.0 == b.0).flat_map(|run| run.chunks(PARTS_MAX.piece_of(run.len()))) {
            let parts = run.iter().map(|(_, part)| part.clone()).collect();
            tasks.push(Assignment {
                task: Task { parts, lacks_history },
                nodes: shards[run[0].0].nodes.clone(),
            });
        }
    }
    Ok(tasks)
}
