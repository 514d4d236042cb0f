//! The nodes of operators that read tables, and of point statements.

use meridian_catalog::{IndexId, TableDesc, quote_ident};

use super::Explainer;
use super::cost::Expected;
use super::document::{Fields, Value, field};
use super::node::{Node, Property};
use super::operators::join_title;
use super::show::{show, sought};
use super::stats::OperatorStats;
use crate::PlanMethod;
use crate::expr::Expr;
use crate::modify::{InsertSource, Modify, ModifyAction, PointSelect};
use crate::physical::{
    IndexJoin, Intersection, InvertedScan, LookupJoin, Operator, Plan, Scan, Sought, SpanBound, SpanKey,
    Spans,
};

impl Explainer<'_> {
    /// The name of a table's columns: the statement's alias in PostgreSQL's terms, and otherwise the table's own name.
    fn alias<'t>(&self, table: &'t TableDesc, alias: &'t str) -> &'t str {
        // Stored SQL has a mark in place of a table's name.
        let is_plain = !alias.is_empty() && !alias.starts_with('\0') && !self.form.has_native_names();
        if is_plain { alias } else { &table.name }
    }

    /// `schema.table alias`, as far as PostgreSQL shows these.
    pub(super) fn relation_title(&self, table: &TableDesc, alias: &str) -> String {
        let mut title = quote_ident(&table.name);
        if self.form.verbose {
            title = format!("{}.{title}", quote_ident(self.snapshot.schema_name(table)));
        }
        if alias == table.name { title } else { format!("{title} {}", quote_ident(alias)) }
    }

    pub(super) fn relation_fields(&self, table: &TableDesc, alias: &str) -> Fields {
        let mut fields = vec![field("Relation Name", table.name.as_str())];
        fields.extend(self.form.verbose.then(|| field("Schema", self.snapshot.schema_name(table))));
        fields.push(field("Alias", alias));
        fields
    }

    /// The names of columns by ordinal, with `alias` before them if there is one.
    fn column_names(table: &TableDesc, alias: Option<&str>, columns: &[usize]) -> Vec<String> {
        let name = |o: &usize| match (table.columns.get(*o), alias) {
            (Some(column), Some(alias)) => format!("{alias}.{}", column.name),
            (Some(column), None) => column.name.clone(),
            (None, _) => table.part_name(*o),
        };
        columns.iter().map(name).collect()
    }

    /// Gives a node its table's columns as output, and its filter over them.
    fn read(
        &self,
        node: &mut Node,
        (table, alias): (&TableDesc, &str),
        columns: &[usize],
        filter: Option<&Expr>,
    ) {
        let is_qualified = self.form.has_native_names() || self.form.verbose;
        self.filter(node, filter, &Self::column_names(table, is_qualified.then_some(alias), columns));
        node.output = Self::column_names(table, self.qualifies.then_some(alias), columns);
    }

    /// The fields and the title of PostgreSQL's scan of an index.
    fn through_index(
        &self,
        kind: &str,
        (table, alias): (&TableDesc, &str),
        index: IndexId,
        reverse: bool,
    ) -> (String, Fields) {
        let (name, back) = (index_name(table, index), if reverse { " Backward" } else { "" });
        let direction = if reverse { "Backward" } else { "Forward" };
        let mut fields = vec![field("Scan Direction", direction), field("Index Name", name.as_str())];
        fields.extend(self.relation_fields(table, alias));
        (
            format!("{kind}{back} using {} on {}", quote_ident(&name), self.relation_title(table, alias)),
            fields,
        )
    }

    pub(super) fn scan(&self, p: &Plan, s: &Scan) -> Node {
        self.relations.set(self.relations.get() + 1);
        let relation = (&*s.table, self.alias(&s.table, &s.alias));
        let is_primary = s.index == s.table.primary.id;
        let (name, index, back) =
            (&s.table.name, index_name(&s.table, s.index), if s.reverse { " Backward" } else { "" });
        let (native, kind) = match (&s.spans, is_primary) {
            (Spans::All, true) if !s.ordered => (format!("Seq Scan on {name}"), "Seq Scan"),
            (Spans::Points(_), true) => (format!("Point Get on {name} using {index}"), "Index Scan"),
            (_, true) => (format!("Index Scan{back} on {name} using {index}"), "Index Scan"),
            (_, false) => (format!("Index Only Scan{back} on {name} using {index}"), "Index Only Scan"),
        };
        let is_sequential = kind == "Seq Scan";
        let (title, subject) = if is_sequential {
            (
                format!("Seq Scan on {}", self.relation_title(relation.0, relation.1)),
                self.relation_fields(relation.0, relation.1),
            )
        } else {
            self.through_index(kind, relation, s.index, s.reverse)
        };
        let mut node = self.node(p, &native, (&title, kind));
        node.subject = subject;
        node.is_disabled =
            !self.form.enabled.has(if is_sequential { PlanMethod::SeqScan } else { PlanMethod::IndexScan });
        node.stats = node.stats.map(|stats| OperatorStats { is_scan: true, ..stats });
        self.spans(&mut node, &s.table, s.index, &s.spans);
        self.read(&mut node, relation, &s.columns, s.filter.as_ref());
        match &s.limit {
            Some(limit) => node.note("Limit", &show(self, limit, &[])),
            None if s.filter.is_some() => {
                self.removed_rows(&mut node, self.run.and_then(|(stats, _)| stats.rows_read(s)))
            }
            None => {}
        }
        node
    }

    pub(super) fn inverted_scan(&self, p: &Plan, s: &InvertedScan) -> Node {
        self.relations.set(self.relations.get() + 1);
        let (table, index) = (&*s.whole.table, index_name(&s.whole.table, s.index));
        let relation = (table, self.alias(table, &s.whole.alias));
        let (native, detail, kind, (title, subject)) = match &s.sought {
            Sought::Nearest { .. } => (
                "Nearest Index Scan",
                "Order By",
                "Index Scan",
                self.through_index("Index Scan", relation, s.index, false),
            ),
            _ => {
                let title = format!("Bitmap Index Scan on {}", quote_ident(&index));
                (
                    "Inverted Index Scan",
                    "Index Cond",
                    "Bitmap Index Scan",
                    (title, vec![field("Index Name", index.as_str())]),
                )
            }
        };
        let mut node = self.node(p, &format!("{native} on {} using {index}", table.name), (&title, kind));
        node.subject = subject;
        node.note(detail, &sought(self, table, s.index, &s.sought));
        self.read(&mut node, relation, &s.whole.columns, None);
        node
    }

    /// In PostgreSQL's terms, the fetch of rows and the scan of their entries are one `Index Scan`.
    pub(super) fn index_join(&self, p: &Plan, j: &IndexJoin) -> Node {
        let (mut input, entries) = match (&j.intersection, &j.input.op) {
            (Some(others), _) => (self.intersection(&j.input, others), None),
            (None, Operator::Scan(scan)) => (self.plan(&j.input), Some(scan)),
            (None, _) => (self.plan(&j.input), None),
        };
        let alias = match &j.input.op {
            Operator::Scan(scan) => &*scan.alias,
            Operator::InvertedScan(scan) => &*scan.whole.alias,
            _ => "",
        };
        let relation = (&*j.table, self.alias(&j.table, alias));
        let native = format!("Index Join on {}", j.table.name);
        let Some(scan) = entries.filter(|_| !self.form.has_native_names()) else {
            let title = format!("Bitmap Heap Scan on {}", self.relation_title(relation.0, relation.1));
            let mut node = self.node(p, &native, (&title, "Bitmap Heap Scan"));
            node.subject = self.relation_fields(relation.0, relation.1);
            self.read(&mut node, relation, &j.columns, j.filter.as_ref());
            if j.filter.is_some() {
                self.removed_rows(&mut node, input.stats.map(|stats| stats.rows));
            }
            node.inputs.push(input);
            return node;
        };
        let (title, subject) = self.through_index("Index Scan", relation, scan.index, scan.reverse);
        let mut node = self.node(p, &native, (&title, "Index Scan"));
        (node.subject, node.is_disabled, node.inputs) =
            (subject, input.is_disabled, std::mem::take(&mut input.inputs));
        // The conditions on the entries keep apart from the filter on the rows.
        for mut property in input.properties {
            property.line = property.line.map(|line| of_entries(&line));
            property.fields.iter_mut().for_each(|(name, _)| *name = of_entries(name));
            node.properties.push(property);
        }
        self.read(&mut node, relation, &j.columns, j.filter.as_ref());
        if let (Some(own), Some(entries)) = (&mut node.stats, input.stats) {
            (own.kept, own.read) = (entries.kept, entries.read);
        }
        if j.filter.is_some() {
            self.removed_rows(&mut node, input.stats.map(|stats| stats.rows));
        }
        node
    }

    /// The entries that all scans have.
    fn intersection(&self, first: &Plan, others: &Intersection) -> Node {
        let title = match (self.form.has_native_names(), &others.covered) {
            (true, Some(_)) => "Index Only Intersection",
            (true, None) => "Index Intersection",
            (false, _) => "BitmapAnd",
        };
        let (mut node, relations) = (Node::new(title, "BitmapAnd"), self.relations.get());
        if others.covered.is_some() {
            self.tell_operator(&mut node, "Index Only Intersection");
        }
        node.expected = Some(Expected::of_intersection(first, others));
        node.stats = self.run.and_then(|(stats, _)| stats.of_intersection(others));
        for p in std::iter::once(first).chain(&others.scans) {
            let mut member = self.plan(p);
            if let Operator::Scan(scan) = &p.op
                && !self.form.has_native_names()
            {
                let index = index_name(&scan.table, scan.index);
                member.title = format!("Bitmap Index Scan on {}", quote_ident(&index));
                (member.kind, member.subject) =
                    ("Bitmap Index Scan", vec![field("Index Name", index.as_str())]);
            }
            node.inputs.push(member);
        }
        // All members read one relation.
        self.relations.set(relations + 1);
        node
    }

    /// The lookups are part of the join's own time, so the inner table has no node.
    pub(super) fn lookup_join(&self, p: &Plan, j: &LookupJoin) -> Node {
        self.relations.set(self.relations.get() + 1);
        let (input, index) = (self.plan(&j.input), index_name(&j.table, j.index));
        let native = format!("{} on {} using {index}", join_title("Lookup", j.kind), j.table.name);
        let mut node = self.join_node(p, &native, "Nested Loop", j.kind);
        let alias = self.alias(&j.table, &j.alias);
        node.subject.push(field("Index Name", index.as_str()));
        node.subject.extend(self.relation_fields(&j.table, alias));
        self.tell_operator(&mut node, &native);
        let ordinals = j.table.index_ordinals(j.table.index(j.index).expect("a plan's index exists"));
        let part = |(o, e): (&usize, &Expr)| {
            format!("({} = {})", j.table.part_name(*o), show(self, e, &input.output))
        };
        let parts: Vec<String> = ordinals.iter().zip(&j.key).map(part).collect();
        node.note(
            if self.form.has_native_names() { "Lookup Cond" } else { "Index Cond" },
            &parts.join(" AND "),
        );
        if let Some(filter) = &j.entry_filter {
            let names = Self::column_names(&j.table, None, &filter.columns);
            node.note("Index Filter", &show(self, &filter.condition, &names));
        }
        node.output = Self::column_names(&j.table, self.qualifies.then_some(alias), &j.columns);
        let width = input.output.len();
        node.inputs.push(input);
        self.joined(node, j.kind, j.on.as_ref(), width)
    }

    /// A statement without operators. In PostgreSQL's terms its one node has the figures of the whole statement.
    fn point(&self, native: &str, (title, kind): (&str, &'static str), rows: f64) -> Node {
        if self.form.has_native_names() {
            return Node::of_points(native, kind, rows);
        }
        let mut node = Node::of_points(title, kind, rows);
        node.stats = self.run.map(|(_, outcome)| OperatorStats {
            loops: 1,
            rows: outcome.rows,
            first: outcome.took,
            total: outcome.took,
            ..OperatorStats::default()
        });
        node
    }

    fn point_key(&self, node: &mut Node, table: &TableDesc, key: &[Expr]) {
        let ordinals = table.key_ordinals();
        let part = |(o, e): (&usize, &Expr)| format!("{} = {}", table.columns[*o].name, show(self, e, &[]));
        let parts: Vec<String> = ordinals.iter().zip(key).map(part).collect();
        node.note(
            if self.form.has_native_names() { "Key" } else { "Index Cond" },
            &format!("({})", parts.join(" AND ")),
        );
    }

    pub(super) fn point_select(&self, p: &PointSelect) -> Node {
        let relation = (&*p.table, self.alias(&p.table, &p.alias));
        let (title, subject) = self.through_index("Index Scan", relation, p.table.primary.id, false);
        let mut node = self.point(&format!("Point Select on {}", p.table.name), (&title, "Index Scan"), 1.0);
        node.subject = subject;
        self.point_key(&mut node, &p.table, &p.key);
        let names = Self::column_names(&p.table, None, &p.columns);
        self.filter(&mut node, p.filter.as_ref(), &names);
        node.output = p.exprs.iter().map(|e| show(self, e, &names)).collect();
        node
    }

    fn point_change(&self, verb: &'static str, table: &TableDesc, rows: f64) -> Node {
        let title = format!("{verb} on {}", self.relation_title(table, &table.name));
        let mut node = self.point(&format!("Point {verb} on {}", table.name), (&title, "ModifyTable"), rows);
        node.variant.push(field("Operation", verb));
        node.subject = self.relation_fields(table, &table.name);
        self.tell_operator(&mut node, &format!("Point {verb}"));
        node
    }

    pub(super) fn point_write(
        &self,
        verb: &'static str,
        table: &TableDesc,
        key: &[Expr],
        filter: Option<&Expr>,
    ) -> Node {
        let mut node = self.point_change(verb, table, 1.0);
        self.point_key(&mut node, table, key);
        let names: Vec<String> = table.columns.iter().map(|c| c.name.clone()).collect();
        self.filter(&mut node, filter, &names);
        node
    }

    pub(super) fn point_insert(&self, m: &Modify) -> Node {
        let rows = match &m.action {
            ModifyAction::Insert { source: InsertSource::Rows(rows), .. } => rows.len(),
            _ => 1,
        };
        self.point_change("Insert", &m.table, rows as f64)
    }

    pub(super) fn filter(&self, node: &mut Node, filter: Option<&Expr>, names: &[String]) {
        if let Some(filter) = filter {
            node.note("Filter", &show(self, filter, names));
        }
    }

    /// Adds `Rows Removed by Filter`, as an average over the runs, if the number of rows before the filter is known.
    pub(super) fn removed_rows(&self, node: &mut Node, seen: Option<u64>) {
        let Some((stats, seen)) = node.stats.zip(seen).filter(|_| !self.form.has_native_names()) else {
            return;
        };
        let Some(removed) = seen.checked_sub(stats.rows).map(|rows| rows / stats.loops.max(1)) else {
            return;
        };
        let line = (removed > 0).then(|| format!("Rows Removed by Filter: {removed}"));
        node.properties
            .push(Property { line, fields: vec![field("Rows Removed by Filter", Value::from(removed))] });
    }

    fn spans(&self, node: &mut Node, table: &TableDesc, index: IndexId, spans: &Spans) {
        let index = table.index(index).expect("a plan's index exists");
        let names: Vec<String> =
            crate::lower::index_key(table, index).iter().map(|o| table.part_name(*o)).collect();
        let key = |e: &Self, i: usize, k: &SpanKey| match k {
            SpanKey::Value(v) => format!("({} = {})", names[i], show(e, v, &[])),
            SpanKey::AnyOf(v) => format!("({} = ANY ({}))", names[i], show(e, v, &[])),
            SpanKey::Null => format!("({} IS NULL)", names[i]),
        };
        let mut parts = Vec::new();
        match spans {
            Spans::All => return,
            Spans::Empty => parts.push("false".to_owned()),
            Spans::Points(points) => {
                for p in points {
                    let one: Vec<String> = p.iter().enumerate().map(|(i, k)| key(self, i, k)).collect();
                    parts.push(one.join(" AND "));
                }
            }
            Spans::Ranges(ranges) => {
                for r in ranges {
                    let mut one: Vec<String> =
                        r.equal.iter().enumerate().map(|(i, k)| key(self, i, k)).collect();
                    for (b, op) in [(&r.lower, ">"), (&r.upper, "<")] {
                        let name = names.get(r.equal.len()).map_or("", String::as_str);
                        match b {
                            SpanBound::Unbounded => {}
                            SpanBound::Prefix(v) => one.push(format!("({name} ^@ {})", show(self, v, &[]))),
                            SpanBound::NotNull => one.push(format!("({name} IS NOT NULL)")),
                            SpanBound::Included(v) => {
                                one.push(format!("({name} {op}= {})", show(self, v, &[])))
                            }
                            SpanBound::Excluded(v) => {
                                one.push(format!("({name} {op} {})", show(self, v, &[])))
                            }
                        }
                    }
                    parts.push(one.join(" AND "));
                }
            }
        }
        const SHOWN: usize = 8;
        let more = parts.len().saturating_sub(SHOWN);
        parts.truncate(SHOWN);
        let mut text = parts.join(" OR ");
        if more > 0 {
            text.push_str(&format!(" OR {more} more"));
        }
        node.note("Index Cond", &text);
    }
}

/// The name or the line of a filter's property, for a filter on index entries.
fn of_entries(text: &str) -> String {
    match text.strip_prefix("Rows Removed by Filter") {
        Some(rest) => format!("Rows Removed by Index Filter{rest}"),
        None if text.starts_with("Filter") => format!("Index {text}"),
        None => text.to_owned(),
    }
}

pub(super) fn index_name(table: &TableDesc, id: IndexId) -> String {
    table.index(id).map_or_else(|| id.to_string(), |i| i.name.clone())
}
