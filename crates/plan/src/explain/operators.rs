//! The node of each operator.
//!
//! Columns are shown by name where they have one, so each node has the names of its output. In PostgreSQL's terms an
//! operator takes the nearest node type, and its own name stands in the property `Operator`.

use super::Explainer;
use super::cost::Expected;
use super::document::field;
use super::node::{Node, Property};
use super::outline::{CUT, take};
use super::scans::index_name;
use super::show::{list, show};
use crate::PlanMethod;
use crate::expr::Expr;
use crate::modify::{ConflictAction, InsertSource, Modify, ModifyAction};
use crate::physical::{Aggregate, JoinKind, Operator, Plan, SetFunction, SetOpKind, SortKey};

impl Explainer<'_> {
    /// The node of a plan, with the plans of the subqueries in its expressions.
    pub(super) fn plan(&self, p: &Plan) -> Node {
        if self.outline.as_ref().is_some_and(|left| !take(&left.operators)) {
            let mut node = Node::new(CUT, "Result");
            node.output = vec![CUT.to_owned(); p.types.len()];
            return node;
        }
        let first = self.subplans.borrow().len();
        let mut node = self.operator(p);
        if let Some(stats) = self.run.and_then(|(stats, _)| stats.of(p))
            // PostgreSQL shows no space for an aggregate without groups.
            && (self.form.has_native_names() || !matches!(&p.op, Operator::Aggregate(a) if a.group_by.is_empty()))
        {
            node.properties.extend(stats.spent(&p.op).map(|spent| spent.property()));
        }
        if !self.form.has_native_names() {
            unshown(&p.op).into_iter().for_each(|e| self.note_subplans(e));
        }
        let last = self.subplans.borrow().len();
        for number in first..last {
            let (plan, is_shown) = self.subplans.borrow()[number].clone();
            if !is_shown {
                self.subplans.borrow_mut()[number].1 = true;
                node.inputs.push(self.plan(&plan).named("SubPlan", format!("SubPlan {}", number + 1)));
            }
        }
        node
    }

    /// A node with the estimates and statistics of `p`. `native` is Meridian's title, and `title` PostgreSQL's.
    pub(super) fn node(&self, p: &Plan, native: &str, (title, kind): (&str, &'static str)) -> Node {
        let title = if self.form.has_native_names() { native } else { title };
        let mut node = Node::new(title, kind);
        node.expected = Some(Expected::of(p));
        if let Some((stats, _)) = self.run {
            node.stats = stats.of(p).copied();
            node.properties.extend(stats.remarks(p).iter().map(|line| Property::remark(line)));
        }
        node
    }

    /// Names Meridian's operator in a node whose type PostgreSQL has named otherwise.
    pub(super) fn tell_operator(&self, node: &mut Node, name: &str) {
        if !self.form.has_native_names() {
            node.note("Operator", name);
        }
    }

    /// The node of an operator that passes on the columns of its one input.
    fn above(&self, p: &Plan, input: &Plan, native: &str, kind: &'static str) -> Node {
        let (input, mut node) = (self.plan(input), self.node(p, native, (kind, kind)));
        node.output.clone_from(&input.output);
        node.inputs.push(input);
        node
    }

    fn operator(&self, p: &Plan) -> Node {
        match &p.op {
            Operator::Scan(s) => self.scan(p, s),
            Operator::InvertedScan(s) => self.inverted_scan(p, s),
            Operator::IndexJoin(j) => self.index_join(p, j),
            Operator::LookupJoin(j) => self.lookup_join(p, j),
            Operator::HashJoin(j) => {
                let mut node = self.join(p, ("Hash", "Hash Join"), j.kind, [&j.left, &j.right]);
                let [left, right] = [0, 1].map(|side| node.inputs[side].output.as_slice());
                let pairs = j.left_keys.iter().zip(&j.right_keys);
                let conds: Vec<String> = pairs
                    .map(|(a, b)| format!("({} = {})", show(self, a, left), show(self, b, right)))
                    .collect();
                let cond =
                    if conds.len() == 1 { conds[0].clone() } else { format!("({})", conds.join(" AND ")) };
                node.note("Hash Cond", &cond);
                self.joined(node, j.kind, j.on.as_ref(), j.left.types.len())
            }
            Operator::MergeJoin(j) => {
                let mut node = self.join(p, ("Merge", "Merge Join"), j.kind, [&j.left, &j.right]);
                let [left, right] = [0, 1].map(|side| node.inputs[side].output.as_slice());
                let conds: Vec<String> =
                    j.keys.iter().map(|(l, r)| format!("({} = {})", left[*l], right[*r])).collect();
                node.note("Merge Cond", &conds.join(" AND "));
                self.joined(node, j.kind, j.on.as_ref(), j.left.types.len())
            }
            Operator::NestedLoopJoin(j) => {
                let node = self.join(p, ("Nested Loop", "Nested Loop"), j.kind, [&j.left, &j.right]);
                self.joined(node, j.kind, j.on.as_ref(), j.left.types.len())
            }
            Operator::Apply(a) => {
                let mut node = self.join(p, ("Apply", "Nested Loop"), a.kind, [&a.left, &a.right]);
                self.tell_operator(&mut node, "Apply");
                if !a.args.is_empty() {
                    let args = list(self, &a.args, &node.inputs[0].output);
                    node.note("Args", &args);
                }
                self.joined(node, a.kind, a.on.as_ref(), a.left.types.len())
            }
            Operator::Filter { input, condition } => {
                let mut node = self.above(p, input, "Filter", "Result");
                let names = node.output.clone();
                self.filter(&mut node, Some(condition), &names);
                let seen = node.inputs[0].stats.map(|stats| stats.rows);
                self.removed_rows(&mut node, seen);
                node
            }
            Operator::Project { input, exprs } => self.project(p, input, exprs),
            Operator::Aggregate(a) => self.aggregate(p, a),
            Operator::Distinct { input } => {
                let mut node = self.above(p, input, "Distinct", "Aggregate");
                if !self.form.has_native_names() {
                    node.title = "HashAggregate".to_owned();
                    node.variant = vec![field("Strategy", "Hashed"), field("Partial Mode", "Simple")];
                    node.properties.push(Property::list("Group Key", node.output.clone()));
                }
                node
            }
            Operator::DistinctOn { input, keys } => {
                let mut node = self.above(p, input, "Distinct On", "Unique");
                node.properties
                    .push(Property::list("Key", keys.iter().map(|k| node.output[*k].clone()).collect()));
                node
            }
            Operator::Sort { input, keys, presorted: 0 } => self.sorted(p, input, keys, "Sort", "Sort"),
            Operator::Sort { input, keys, presorted } => {
                let mut node = self.sorted(p, input, keys, "Incremental Sort", "Incremental Sort");
                if !self.form.has_native_names() {
                    let known = keys.iter().take(*presorted).map(|k| node.output[k.column].clone()).collect();
                    node.properties.push(Property::list("Presorted Key", known));
                }
                node
            }
            Operator::TopN { input, keys, limit, .. } => {
                let title = format!("Top-N Sort (limit {})", show(self, limit, &[]));
                let mut node = self.sorted(p, input, keys, &title, "Sort");
                self.tell_operator(&mut node, &title);
                node
            }
            Operator::LockRows(lock) => self.above(p, &lock.input, "LockRows", "LockRows"),
            Operator::Head { input, count, counts_groups, .. } => {
                let unit = if *counts_groups { "groups" } else { "rows with ties" };
                let title = format!("Head ({} {unit})", show(self, count, &[]));
                let mut node = self.above(p, input, &title, "Limit");
                self.tell_operator(&mut node, &title);
                node
            }
            Operator::Limit { input, .. } => self.above(p, input, "Limit", "Limit"),
            Operator::SetOp { appends: true, left, right, .. } => {
                let mut node = self.node(p, "Append", ("Append", "Append"));
                self.append(left, &mut node.inputs);
                self.append(right, &mut node.inputs);
                node.output = node.inputs[0].output.clone();
                node
            }
            Operator::SetOp { kind, all, left, right, .. } => {
                self.set_operation(p, *kind, *all, [left, right])
            }
            Operator::Window(w) => {
                let mut node = self.above(p, &w.input, "WindowAgg", "WindowAgg");
                node.output.extend((0..w.functions.len()).map(|i| format!("window{}", i + 1)));
                node
            }
            Operator::Values { rows } => {
                let width = p.types.len();
                let native = if width == 0 && rows.len() == 1 { "Result" } else { "Values" };
                let names = if rows.len() > 1 {
                    ("Values Scan on \"*VALUES*\"", "Values Scan")
                } else {
                    ("Result", "Result")
                };
                let mut node = self.node(p, native, names);
                node.subject.extend((rows.len() > 1).then(|| field("Alias", "*VALUES*")));
                node.output = match rows.as_slice() {
                    [row] if !self.form.has_native_names() => {
                        row.iter().map(|e| show(self, e, &[])).collect()
                    }
                    _ => (0..width).map(|i| format!("column{}", i + 1)).collect(),
                };
                node
            }
            Operator::TableFunction(f) => {
                let name = function_name(&f.function);
                let title = format!("Function Scan on {name}");
                let mut node = self.node(p, &title, (&title, "Function Scan"));
                node.subject = vec![field("Function Name", name.as_str()), field("Alias", name.as_str())];
                node.output = match &f.function {
                    SetFunction::Lockstep(all) if all.len() == p.types.len() => {
                        all.iter().map(|(f, _)| function_name(f)).collect()
                    }
                    _ => p.types.iter().map(|_| name.clone()).collect(),
                };
                node
            }
            Operator::VirtualScan { table, columns, filter } => {
                let title = format!("Seq Scan on {}", table.name);
                let mut node = self.node(p, &format!("Virtual Scan on {}", table.name), (&title, "Seq Scan"));
                node.subject.push(field("Relation Name", table.name));
                node.subject.extend(self.form.verbose.then(|| field("Schema", table.schema)));
                node.subject.push(field("Alias", table.name));
                let names: Vec<String> = columns.iter().map(|c| table.columns[*c].name.to_owned()).collect();
                self.filter(&mut node, filter.as_ref(), &names);
                node.output = names;
                node
            }
            Operator::CteScan { index } => self.stored_rows(p, "CTE Scan", ("cte", *index)),
            Operator::WorkScan { index } => self.stored_rows(p, "WorkTable Scan", ("work", *index)),
            Operator::RecursiveUnion(u) => {
                let native = if u.all { "Recursive Union All" } else { "Recursive Union" };
                let mut node = self.above(p, &u.base, native, "Recursive Union");
                node.inputs.push(self.plan(&u.step));
                node
            }
            Operator::Modify(m) => self.modify(p, m),
        }
    }

    /// PostgreSQL has no node for a projection: the node below computes the output, and has its cost and time.
    fn project(&self, p: &Plan, input: &Plan, exprs: &[Expr]) -> Node {
        let mut node = self.above(p, input, "Project", "Result");
        node.output = exprs.iter().map(|e| show(self, e, &node.inputs[0].output)).collect();
        if self.form.has_native_names() {
            node.shows_output = true;
            return node;
        }
        let mut below = node.inputs.remove(0);
        below.stats = match (below.stats, node.stats) {
            (Some(own), Some(whole)) => Some(own.until(whole)),
            (own, whole) => own.or(whole),
        };
        (below.expected, below.output) = (node.expected, node.output);
        below.properties.extend(node.properties);
        below
    }

    /// The node of a join with its inputs. `method` has Meridian's word for it, and PostgreSQL's node type.
    fn join(&self, p: &Plan, method: (&str, &'static str), kind: JoinKind, sides: [&Plan; 2]) -> Node {
        let inputs = sides.map(|side| self.plan(side));
        let mut node = self.join_node(p, &join_title(method.0, kind), method.1, kind);
        node.inputs = inputs.into();
        node
    }

    pub(super) fn join_node(&self, p: &Plan, native: &str, node_type: &'static str, kind: JoinKind) -> Node {
        let plain = if kind == JoinKind::NullAwareAnti { JoinKind::Anti } else { kind };
        let mut node =
            self.node(p, native, (&join_title(node_type.trim_end_matches(" Join"), plain), node_type));
        let name = join_name(plain).strip_suffix(" Join").unwrap_or("Inner");
        node.subject.push(field("Join Type", name));
        node.is_disabled = !self.form.enabled.has(match node_type {
            "Hash Join" => PlanMethod::HashJoin,
            "Merge Join" => PlanMethod::MergeJoin,
            _ => PlanMethod::NestLoop,
        });
        node
    }

    /// Completes a join whose `output` has any columns that do not come from its inputs. `left` is the width of its left
    /// side.
    pub(super) fn joined(&self, mut node: Node, kind: JoinKind, on: Option<&Expr>, left: usize) -> Node {
        let mut both: Vec<String> =
            node.inputs.iter().flat_map(|input| input.output.iter().cloned()).collect();
        both.append(&mut node.output);
        if let Some(on) = on {
            node.note("Join Filter", &show(self, on, &both));
        }
        if !kind.emits_right() {
            both.truncate(left);
        }
        node.output = both;
        node
    }

    /// Partitions, however their rows are brought together.
    fn append(&self, p: &Plan, members: &mut Vec<Node>) {
        let Operator::SetOp { appends: true, left, right, .. } = &p.op else {
            return members.push(self.plan(p));
        };
        self.append(left, members);
        self.append(right, members);
    }

    fn set_operation(&self, p: &Plan, kind: SetOpKind, all: bool, [left, right]: [&Plan; 2]) -> Node {
        let name = match kind {
            SetOpKind::Union => "Union",
            SetOpKind::Intersect => "Intersect",
            SetOpKind::Except => "Except",
        };
        let command = format!("{name}{}", if all { " All" } else { "" });
        let mut node = if kind == SetOpKind::Union {
            self.node(p, &command, ("Append", "Append"))
        } else {
            let mut node = self.node(p, &command, (&format!("HashSetOp {command}"), "SetOp"));
            node.variant.push(field("Strategy", "Hashed"));
            node.subject.push(field("Command", command.as_str()));
            node
        };
        if kind == SetOpKind::Union && !all {
            self.tell_operator(&mut node, &command);
        }
        node.inputs = vec![self.plan(left), self.plan(right)];
        node.output = node.inputs[0].output.clone();
        node
    }

    fn sorted(&self, p: &Plan, input: &Plan, keys: &[SortKey], native: &str, kind: &'static str) -> Node {
        let mut node = self.above(p, input, native, kind);
        node.properties
            .push(Property::list("Sort Key", keys.iter().map(|k| sort_key(k, &node.output)).collect()));
        node
    }

    fn aggregate(&self, p: &Plan, a: &Aggregate) -> Node {
        let input = self.plan(&a.input);
        let (title, strategy) = match (a.group_by.is_empty(), a.input_sorted) {
            (true, _) => ("Aggregate", "Plain"),
            (false, true) => ("GroupAggregate", "Sorted"),
            (false, false) => ("HashAggregate", "Hashed"),
        };
        let mut node = self.node(p, title, (title, "Aggregate"));
        node.variant = vec![field("Strategy", strategy), field("Partial Mode", "Simple")];
        node.output = a.group_by.iter().map(|e| show(self, e, &input.output)).collect();
        if !node.output.is_empty() {
            node.properties.push(Property::list("Group Key", node.output.clone()));
        }
        for c in &a.aggregates {
            let args = if c.args.is_empty() { "*".to_owned() } else { list(self, &c.args, &input.output) };
            node.output.push(format!("{}({}{args})", c.name, if c.distinct { "DISTINCT " } else { "" }));
        }
        node.inputs.push(input);
        node
    }

    /// A scan of the rows of a WITH query. `prefix` begins the names of its columns.
    fn stored_rows(&self, p: &Plan, kind: &'static str, (prefix, index): (&str, usize)) -> Node {
        let (name, title) = (index.to_string(), format!("{kind} on {index}"));
        let mut node = self.node(p, &title, (&title, kind));
        node.subject = vec![field("CTE Name", name.as_str()), field("Alias", name.as_str())];
        node.output = (0..p.types.len()).map(|i| format!("{prefix}{index}.{}", i + 1)).collect();
        node
    }

    fn modify(&self, p: &Plan, m: &Modify) -> Node {
        let (verb, input) = match &m.action {
            ModifyAction::Insert { source: InsertSource::Query { input, .. }, .. } => ("Insert", Some(input)),
            ModifyAction::Insert { .. } => ("Insert", None),
            ModifyAction::Update { input, .. } => ("Update", Some(input)),
            ModifyAction::Delete { input } => ("Delete", Some(input)),
            ModifyAction::Merge { input, .. } => ("Merge", Some(input)),
        };
        let title = format!("{verb} on {}", self.relation_title(&m.table, &m.table.name));
        let mut node = self.node(p, &format!("{verb} on {}", m.table.name), (&title, "ModifyTable"));
        node.variant.push(field("Operation", verb));
        node.subject = self.relation_fields(&m.table, &m.table.name);
        if let ModifyAction::Insert { on_conflict: Some(c), .. } = &m.action {
            let what = match c.action {
                ConflictAction::Nothing => "NOTHING",
                ConflictAction::Update { .. } => "UPDATE",
            };
            node.note("Conflict Resolution", what);
            if let Some(ids) = &c.arbiters {
                let names = ids.iter().map(|i| index_name(&m.table, *i)).collect();
                node.properties.push(Property::list("Conflict Arbiter Indexes", names));
            }
        }
        node.inputs.extend(input.map(|input| self.plan(input)));
        // Literal rows have no operator, so there is nothing to measure.
        if let ModifyAction::Insert { source: InsertSource::Rows(rows), .. } = &m.action
            && (self.form.has_native_names() || !self.form.analyze)
        {
            let (native, kind) =
                if rows.len() == 1 { ("Result", "Result") } else { ("Values", "Values Scan") };
            let title = if self.form.has_native_names() { native } else { kind };
            node.inputs.push(Node::of_points(title, kind, rows.len() as f64));
        }
        node.output = p.types.iter().map(|_| "returning".to_owned()).collect();
        node
    }
}

/// The expressions of an operator that its node may not show. Their subqueries take time all the same.
fn unshown(op: &Operator) -> Vec<&Expr> {
    match op {
        Operator::Values { rows } => rows.iter().flatten().collect(),
        Operator::TableFunction(f) => f.args.iter().collect(),
        Operator::Limit { limit, offset, .. } => limit.iter().chain(offset).collect(),
        Operator::Aggregate(a) => {
            a.aggregates.iter().flat_map(|call| call.filter.iter().chain(&call.order_args)).collect()
        }
        Operator::Window(w) => {
            w.functions.iter().flat_map(|call| call.args.iter().chain(&call.filter)).collect()
        }
        Operator::Modify(m) => {
            let mut exprs: Vec<&Expr> = match &m.action {
                ModifyAction::Insert { source: InsertSource::Rows(rows), .. } => {
                    rows.iter().flatten().collect()
                }
                ModifyAction::Insert { source: InsertSource::Query { row, .. }, .. } => row.iter().collect(),
                ModifyAction::Update { assignments, .. } => assignments.iter().map(|(_, e)| e).collect(),
                ModifyAction::Merge { clauses, .. } => {
                    clauses.iter().filter_map(|clause| clause.condition.as_ref()).collect()
                }
                ModifyAction::Delete { .. } => Vec::new(),
            };
            exprs.extend(m.returning.iter().flatten());
            exprs
        }
        _ => Vec::new(),
    }
}

/// `Hash Left Join`. The inner join of a loop has no further word.
pub(super) fn join_title(method: &str, kind: JoinKind) -> String {
    match (method, kind) {
        ("Nested Loop" | "Apply", JoinKind::Inner) => method.to_owned(),
        _ => format!("{method} {}", join_name(kind)),
    }
}

fn join_name(kind: JoinKind) -> &'static str {
    match kind {
        JoinKind::Inner => "Join",
        JoinKind::Left => "Left Join",
        JoinKind::Right => "Right Join",
        JoinKind::Full => "Full Join",
        JoinKind::Semi => "Semi Join",
        JoinKind::Anti => "Anti Join",
        JoinKind::NullAwareAnti => "Anti Join (null-aware)",
    }
}

fn sort_key(k: &SortKey, names: &[String]) -> String {
    let mut s = names[k.column].clone();
    if k.descending {
        s.push_str(" DESC");
    }
    if k.nulls_first != k.descending {
        s.push_str(if k.nulls_first { " NULLS FIRST" } else { " NULLS LAST" });
    }
    s
}

fn function_name(f: &SetFunction) -> String {
    match f {
        SetFunction::GenerateSeries(_) => "generate_series".into(),
        SetFunction::GenerateSubscripts => "generate_subscripts".into(),
        SetFunction::Unnest => "unnest".into(),
        SetFunction::UnnestCall(f) => f.def.name.into(),
        SetFunction::Rows(def) => def.name.into(),
        SetFunction::JsonRecords { name, .. } => name.to_string(),
        SetFunction::Scalar(_) => "function".into(),
        SetFunction::Routine(routine) => routine.desc.head.name.clone(),
        SetFunction::Moment(query) if query.moment.timestamp().is_some() => "past".into(),
        SetFunction::Moment(_) => "present".into(),
        SetFunction::DdlReport(report) => report.name().into(),
        SetFunction::SlotChanges { consumes, is_binary } => {
            let (verb, form) =
                (if *consumes { "get" } else { "peek" }, if *is_binary { "_binary" } else { "" });
            format!("pg_logical_slot_{verb}{form}_changes")
        }
        SetFunction::Counter(_) => "sequence".into(),
        SetFunction::Given(_) => "given rows".into(),
        SetFunction::StoredExpressions => "stored_expressions".into(),
        SetFunction::BrokenStatements => "broken_statements".into(),
        SetFunction::NodeOf => "node_of".into(),
        SetFunction::Partitions => "partitions".into(),
        SetFunction::AccessItems => "aclexplode".into(),
        SetFunction::Virtual(v) => v.name.into(),
        SetFunction::Cluster(c) => format!("{c:?}"),
        SetFunction::Lockstep(functions) => {
            functions.iter().map(|(f, _)| function_name(f)).collect::<Vec<_>>().join(", ")
        }
    }
}
