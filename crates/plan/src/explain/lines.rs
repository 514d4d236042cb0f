//! The lines of a plan, and the two forms in which they are shown.

use std::time::Duration;

use meridian_kv_api::Traffic;
use meridian_kv_api::trips::Trips;

use super::cost::Expected;
use super::json::{Json, Object};
use super::stats::{OperatorStats, Spent};

/// A line of a plan.
#[derive(Debug)]
pub(super) enum Line {
    /// An operator, `depth` inputs below the outermost one.
    Operator { depth: usize, title: String, expected: Expected, stats: Option<OperatorStats> },
    /// `Name: value`, or a remark, on the operator above.
    Detail { depth: usize, text: String },
    /// `Name: value, value`
    List { depth: usize, name: &'static str, values: Vec<String> },
    /// What the operator above has needed.
    Spent { depth: usize, spent: Spent },
    /// What the scan above has read, in blocks of 8 kB: of pages that its node keeps in memory, and of others.
    Buffers { depth: usize, hit: u64, read: u64 },
    /// The plan of a WITH query follows.
    Cte(usize),
    /// What a schema change does.
    Title(String),
}

/// What came of a statement that was run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Rows that it gave.
    pub rows: u64,
    /// Rows that it wrote.
    pub written: u64,
    /// How long it took.
    pub took: Duration,
    /// Where its reads have gone, if that was asked for.
    pub traffic: Option<Traffic>,
    /// The round trips between regions that it has waited for; `None` in a cluster of one region.
    pub trips: Option<Trips>,
}

impl Outcome {
    fn milliseconds(&self) -> f64 {
        self.took.as_secs_f64() * 1e3
    }
}

/// The text form.
pub(super) fn text(
    lines: &[Line],
    costs: bool,
    outcome: Option<&Outcome>,
    cache: Option<&str>,
) -> Vec<String> {
    let mut out: Vec<String> = lines.iter().map(|line| line.text(costs)).collect();
    if let Some(outcome) = outcome {
        out.push(format!("Actual rows: {}, written: {}", outcome.rows, outcome.written));
        if let Some(Traffic { shards, remote_bytes, locks, tied }) = outcome.traffic {
            out.push(format!("Shards: {shards}  From Other Nodes: {}kB", remote_bytes.div_ceil(1024)));
            out.extend((tied > 0).then(|| format!("Tied Reads: {tied}")));
            out.push(format!("Lock Time: {:.3} ms", locks.as_secs_f64() * 1e3));
        }
        out.extend(outcome.trips.iter().map(|trips| format!("Round Trips: {trips}")));
    }
    out.extend(cache.map(|verdict| format!("Result Cache: {verdict}")));
    out.extend(outcome.map(|outcome| format!("Execution Time: {:.3} ms", outcome.milliseconds())));
    out
}

fn detail(depth: usize, text: &str) -> String {
    let indent = if depth == 0 { 2 } else { depth * 6 + 2 };
    format!("{}{text}", " ".repeat(indent))
}

impl Line {
    fn text(&self, costs: bool) -> String {
        match self {
            Line::Operator { depth, title, expected, stats } => {
                let arrow = match depth {
                    0 => String::new(),
                    _ => format!("{}->  ", "      ".repeat(depth - 1) + "  "),
                };
                let cost = if costs { expected.to_string() } else { String::new() };
                let stats = stats.as_ref().map_or_else(String::new, OperatorStats::to_string);
                format!("{arrow}{title}{cost}{stats}")
            }
            Line::Detail { depth, text } => detail(*depth, text),
            Line::List { depth, name, values } => detail(*depth, &format!("{name}: {}", values.join(", "))),
            Line::Spent { depth, spent } => detail(*depth, &spent.to_string()),
            Line::Buffers { depth, hit, read } => {
                detail(*depth, &format!("Buffers: shared hit={hit} read={read}"))
            }
            Line::Cte(number) => detail(0, &format!("CTE {number}")),
            Line::Title(title) => title.clone(),
        }
    }
}

/// The JSON form: one document of several lines.
pub(super) fn json(lines: &[Line], costs: bool, outcome: Option<&Outcome>, cache: Option<&str>) -> String {
    let mut rest = lines;
    let mut plan = if lines.is_empty() { Object::new() } else { operator(&mut rest, costs) };
    while let Some(next) = rest.first() {
        let cte = match next {
            Line::Cte(number) => Some(format!("CTE {number}")),
            _ => None,
        };
        rest = if cte.is_some() { &rest[1..] } else { rest };
        let mut more = operator(&mut rest, costs);
        if let Some(cte) = cte {
            more.insert(1, ("Parent Relationship".to_owned(), "InitPlan".into()));
            more.insert(2, ("Subplan Name".to_owned(), cte.as_str().into()));
        }
        add_input(&mut plan, more);
    }
    let mut document = vec![("Plan".to_owned(), Json::Object(plan))];
    if let Some(outcome) = outcome {
        document.push(("Actual Rows".to_owned(), outcome.rows.into()));
        document.push(("Rows Written".to_owned(), outcome.written.into()));
        if let Some(Traffic { shards, remote_bytes, locks, tied }) = outcome.traffic {
            document.push(("Shards".to_owned(), shards.into()));
            document.push(("Bytes From Other Nodes".to_owned(), remote_bytes.into()));
            document.extend((tied > 0).then(|| ("Tied Reads".to_owned(), tied.into())));
            document.push(("Lock Time".to_owned(), Json::milliseconds(locks.as_secs_f64() * 1e3)));
        }
        if let Some(trips) = &outcome.trips {
            let causes = trips.counts().iter().map(|(trip, count)| (trip.to_string(), Json::from(*count)));
            document.push(("Round Trips".to_owned(), trips.total().into()));
            document.extend(
                (trips.total() > 0).then(|| ("Round Trip Causes".to_owned(), Json::Object(causes.collect()))),
            );
        }
    }
    document.extend(cache.map(|verdict| ("Result Cache".to_owned(), verdict.into())));
    document.extend(outcome.map(|run| ("Execution Time".to_owned(), Json::milliseconds(run.milliseconds()))));
    let mut out = String::new();
    Json::List(vec![Json::Object(document)]).write(0, &mut out);
    out
}

fn add_input(plan: &mut Object, input: Object) {
    match plan.last_mut() {
        Some((name, Json::List(plans))) if name == "Plans" => plans.push(Json::Object(input)),
        _ => plan.push(("Plans".to_owned(), Json::List(vec![Json::Object(input)]))),
    }
}

/// Takes the lines of the first operator, and of all below it.
fn operator(rest: &mut &[Line], costs: bool) -> Object {
    let Some((first, behind)) = rest.split_first() else { panic!("a plan has an operator") };
    *rest = behind;
    let (mut plan, own_depth) = match first {
        Line::Operator { depth, title, expected, stats } => {
            let mut plan = node(title);
            if costs {
                plan.extend(expected.fields());
            }
            plan.extend(stats.iter().flat_map(OperatorStats::fields));
            (plan, *depth)
        }
        Line::Title(title) => (vec![("Node Type".to_owned(), title.as_str().into())], 0),
        other => panic!("a plan begins with an operator, not with {other:?}"),
    };
    while let Some((line, behind)) = rest.split_first() {
        match line {
            Line::Spent { spent, .. } => plan.extend(spent.fields()),
            Line::Buffers { hit, read, .. } => {
                plan.push(("Shared Hit Blocks".to_owned(), (*hit).into()));
                plan.push(("Shared Read Blocks".to_owned(), (*read).into()));
            }
            Line::List { name, values, .. } => {
                let values = values.iter().map(|value| value.as_str().into()).collect();
                plan.push(((*name).to_owned(), Json::List(values)));
            }
            Line::Detail { text, .. } => {
                let (name, value) = text.split_once(": ").unwrap_or(("Remark", text));
                plan.push((name.to_owned(), value.into()));
            }
            Line::Operator { .. } | Line::Cte(_) | Line::Title(_) => break,
        }
        *rest = behind;
    }
    while let Some(Line::Operator { depth, .. }) = rest.first()
        && *depth > own_depth
    {
        let mut input = operator(rest, costs);
        input.insert(1, ("Parent Relationship".to_owned(), "Outer".into()));
        add_input(&mut plan, input);
    }
    plan
}

/// The kind of a join, and what it is without: `Hash Left Join` is a `Hash Join`, `Nested Loop Left Join` a `Nested Loop`.
fn join(node: &str) -> Option<(String, &'static str)> {
    let kinds = ["Left", "Right", "Full", "Semi", "Anti"];
    let named = kinds.into_iter().find_map(|kind| Some((node.split_once(&format!(" {kind} Join"))?.0, kind)));
    match (named, node) {
        (Some((base @ ("Hash" | "Merge" | "Lookup"), kind)), _) => Some((format!("{base} Join"), kind)),
        (Some((base, kind)), _) => Some((base.to_owned(), kind)),
        (None, "Hash Join" | "Merge Join" | "Lookup Join" | "Nested Loop" | "Apply") => {
            Some((node.to_owned(), "Inner"))
        }
        (None, _) => None,
    }
}

/// What a title says, field by field: `Index Scan on t using t_pkey`.
fn node(title: &str) -> Object {
    let field = |name: &str, value: &str| (name.to_owned(), Json::from(value));
    let (what, index) =
        title.split_once(" using ").map_or((title, None), |(what, index)| (what, Some(index)));
    let (node, relation) = what.split_once(" on ").map_or((what, None), |(node, on)| (node, Some(on)));
    let mut plan = match join(node) {
        Some((node, kind)) => vec![field("Node Type", &node), field("Join Type", kind)],
        None => vec![field("Node Type", node)],
    };
    if let operation @ ("Insert" | "Update" | "Delete" | "Merge") = node.trim_start_matches("Point ") {
        plan.push(field("Operation", operation));
    }
    if let Some(relation) = relation {
        let name = if node == "Function Scan" { "Function Name" } else { "Relation Name" };
        plan.push(field(name, relation));
    }
    plan.extend(index.map(|index| field("Index Name", index)));
    plan
}
