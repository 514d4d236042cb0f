//! The tree that all formats show.

use super::Form;
use super::cost::Expected;
use super::document::{Fields, Value, field};
use super::stats::OperatorStats;

/// The size of the blocks that `BUFFERS` counts.
const BLOCK_BYTES: u64 = 8192;

/// A detail of a node or of the whole statement, in both notations.
#[derive(Debug)]
pub(super) struct Property {
    /// `None` if the text format leaves it out.
    pub(super) line: Option<String>,
    pub(super) fields: Fields,
}

impl Property {
    /// `Name: value`
    pub(super) fn text(name: &str, value: &str) -> Property {
        Property { line: Some(format!("{name}: {value}")), fields: vec![field(name, value)] }
    }

    /// `Name: value, value`
    pub(super) fn list(name: &str, values: Vec<String>) -> Property {
        Property {
            line: Some(format!("{name}: {}", values.join(", "))),
            fields: vec![field(name, Value::Texts(values))],
        }
    }

    /// A line that is `Name: value` or a plain sentence.
    pub(super) fn remark(line: &str) -> Property {
        let (name, value) = line.split_once(": ").unwrap_or(("Remark", line));
        Property { line: Some(line.to_owned()), fields: vec![field(name, value)] }
    }
}

/// An operator, or a step of a schema change.
#[derive(Debug)]
pub(super) struct Node {
    /// The head of its line in the text format.
    pub(super) title: String,
    /// PostgreSQL's `Node Type`.
    pub(super) kind: &'static str,
    /// The fields that qualify the type, such as `Strategy`.
    pub(super) variant: Fields,
    /// The fields that say what it works on, such as `Relation Name`.
    pub(super) subject: Fields,
    /// `None` for a step of a schema change.
    pub(super) expected: Option<Expected>,
    pub(super) stats: Option<OperatorStats>,
    /// A setting has ruled the method out, but the planner had no other.
    pub(super) is_disabled: bool,
    /// The names of its columns.
    pub(super) output: Vec<String>,
    /// The output is shown without VERBOSE too.
    pub(super) shows_output: bool,
    pub(super) properties: Vec<Property>,
    pub(super) inputs: Vec<Node>,
    /// For the plan of a subquery or of a WITH query: its `Parent Relationship` and its `Subplan Name`.
    name: Option<(&'static str, String)>,
}

impl Node {
    pub(super) fn new(title: impl Into<String>, kind: &'static str) -> Node {
        Node {
            title: title.into(),
            kind,
            variant: Vec::new(),
            subject: Vec::new(),
            expected: None,
            stats: None,
            is_disabled: false,
            output: Vec::new(),
            shows_output: false,
            properties: Vec::new(),
            inputs: Vec::new(),
            name: None,
        }
    }

    /// A node without an operator of its own, which handles so many rows by their keys.
    pub(super) fn of_points(title: impl Into<String>, kind: &'static str, rows: f64) -> Node {
        Node { expected: Some(Expected::of_points(rows)), ..Node::new(title, kind) }
    }

    pub(super) fn named(self, relationship: &'static str, name: String) -> Node {
        Node { name: Some((relationship, name)), ..self }
    }

    pub(super) fn note(&mut self, name: &str, value: &str) {
        self.properties.push(Property::text(name, value));
    }

    /// Adds the keys and the bytes that the statement has written.
    pub(super) fn note_log(&mut self, (records, bytes): (u64, u64)) {
        let fields = vec![field("WAL Records", records), field("WAL FPI", 0u64), field("WAL Bytes", bytes)];
        self.properties.push(Property {
            line: (records > 0).then(|| format!("WAL: records={records} bytes={bytes}")),
            fields,
        });
    }

    /// The blocks that it has found in memory, read elsewhere, and spilled. PostgreSQL includes those of the inputs.
    fn blocks(&self, with_inputs: bool) -> [u64; 3] {
        let stats = self.stats.unwrap_or_default();
        let own = [stats.kept, stats.read, stats.disk].map(|bytes| bytes.div_ceil(BLOCK_BYTES));
        let inputs = self.inputs.iter().filter(|_| with_inputs).map(|input| input.blocks(true));
        inputs.fold(own, |sum, more| [sum[0] + more[0], sum[1] + more[1], sum[2] + more[2]])
    }

    fn buffers_line(&self, form: Form) -> Option<String> {
        let [hit, read, spilled] = self.blocks(!form.native);
        if form.native {
            return self
                .stats
                .filter(|stats| stats.is_scan)
                .map(|_| format!("Buffers: shared hit={hit} read={read}"));
        }
        let count =
            |name: &str, blocks: u64| if blocks > 0 { format!(" {name}={blocks}") } else { String::new() };
        let kinds =
            [("shared", count("hit", hit) + &count("read", read)), ("temp", count("written", spilled))];
        let parts: Vec<String> = kinds
            .iter()
            .filter(|(_, counts)| !counts.is_empty())
            .map(|(kind, counts)| format!("{kind}{counts}"))
            .collect();
        (!parts.is_empty()).then(|| format!("Buffers: {}", parts.join(", ")))
    }

    /// Appends its lines and those of its inputs. `arrow` is the column of its arrow; the root has none.
    pub(super) fn write_text(&self, form: Form, arrow: Option<usize>, out: &mut Vec<String>) {
        let indented = |column: usize, text: &str| format!("{}{text}", " ".repeat(column));
        let mut line = arrow.map_or_else(String::new, |column| indented(column, "->  ")) + &self.title;
        if let Some(expected) = self.expected.filter(|_| form.costs) {
            line.push_str(&expected.to_string());
        }
        match &self.stats {
            Some(stats) => line.push_str(&stats.text(form)),
            None if form.analyze && !form.native => line.push_str(" (never executed)"),
            None => {}
        }
        out.push(line);
        let column = arrow.map_or(2, |column| column + 6);
        if self.is_disabled && form.is_18 && !form.native {
            out.push(indented(column, "Disabled: true"));
        }
        if self.shows_output || form.verbose && !self.output.is_empty() {
            out.push(indented(column, &format!("Output: {}", self.output.join(", "))));
        }
        out.extend(
            self.properties.iter().filter_map(|p| p.line.as_deref()).map(|line| indented(column, line)),
        );
        out.extend(self.buffers_line(form).filter(|_| form.buffers).map(|line| indented(column, &line)));
        for input in self.ordered_inputs(form) {
            let mut arrow = column;
            if let Some((_, name)) = &input.name {
                out.push(indented(column, name));
                arrow += if form.native { 0 } else { 2 };
            }
            input.write_text(form, Some(arrow), out);
        }
    }

    /// PostgreSQL shows the plans that run once before the inputs, and the other subplans after them.
    fn ordered_inputs(&self, form: Form) -> Vec<&Node> {
        let mut inputs: Vec<&Node> = self.inputs.iter().collect();
        if !form.has_native_names() {
            inputs.sort_by_key(|input| match &input.name {
                Some(("InitPlan", _)) => 0,
                None => 1,
                Some(_) => 2,
            });
        }
        inputs
    }

    /// Its group in a document. `relationship` is its role for its parent, unless it is a subplan.
    pub(super) fn fields(&self, form: Form, relationship: Option<&'static str>) -> Fields {
        let mut fields = vec![field("Node Type", self.kind)];
        fields.extend(self.variant.iter().cloned());
        match &self.name {
            Some((own, name)) => {
                fields.extend([field("Parent Relationship", *own), field("Subplan Name", name.as_str())])
            }
            None => fields.extend(relationship.map(|role| field("Parent Relationship", role))),
        }
        fields.extend([field("Parallel Aware", false), field("Async Capable", false)]);
        fields.extend(self.subject.iter().cloned());
        fields.extend(self.expected.filter(|_| form.costs).iter().flat_map(Expected::fields));
        if form.analyze {
            fields.extend(self.stats.unwrap_or_default().fields(form));
        }
        fields.extend(form.is_18.then(|| field("Disabled", self.is_disabled)));
        if form.verbose && !self.output.is_empty() {
            fields.push(field("Output", Value::Texts(self.output.clone())));
        }
        fields.extend(self.properties.iter().flat_map(|property| property.fields.iter().cloned()));
        if form.buffers {
            fields.extend(buffer_fields(self.blocks(true)));
        }
        let mut roles = ["Outer", "Inner"].into_iter();
        let mut inputs = Vec::with_capacity(self.inputs.len());
        for input in self.ordered_inputs(form) {
            let role = if matches!(self.kind, "Append" | "BitmapAnd") || input.name.is_some() {
                None
            } else {
                roles.next()
            };
            inputs.push(input.fields(form, role.or(Some("Member"))));
        }
        if !inputs.is_empty() {
            fields.push(field("Plans", Value::Groups("Plan", inputs)));
        }
        fields
    }
}

/// The fields of `BUFFERS`. No statement dirties or writes shared blocks, and none has local ones. The reads of spilled
/// blocks are not counted, so their field is left out if there are any.
pub(super) fn buffer_fields([hit, read, spilled]: [u64; 3]) -> Fields {
    let mut fields = vec![field("Shared Hit Blocks", hit), field("Shared Read Blocks", read)];
    let none =
        ["Shared Dirtied", "Shared Written", "Local Hit", "Local Read", "Local Dirtied", "Local Written"];
    fields.extend(none.map(|name| field(&format!("{name} Blocks"), 0u64)));
    fields.extend((spilled == 0).then(|| field("Temp Read Blocks", 0u64)));
    fields.push(field("Temp Written Blocks", spilled));
    fields
}
