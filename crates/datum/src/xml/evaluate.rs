//! Runs an XPath expression within the statement's time and memory.
//!
//! `xpath-eval` can't be stopped between two visits of the tree. So it only supplies the axes, and the functions whose
//! work is linear in their arguments. All other loops are here, and tick.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};

use meridian_budget::{reserve, tick};
use xpath_eval::{
    AdditiveOp, Axis, EqualityOp, EvalError, EvaluationContext, Expr, FilterExpr, FunctionCall,
    MultiplicativeOp, Node as _, NodeKind, NodeTest, PathExpr, PrimaryExpr, QName, RelationalOp, Step,
};

use super::number::Numbers;
use super::tree::{Node, XML_NAMESPACE};

type Value<'t> = xpath_eval::Value<Node<'t>>;

/// The error is the detail for the client.
type Result<T> = std::result::Result<T, String>;

/// XPath's context: a node, its position from 1 among `size` candidates, and prefixes with their URIs.
#[derive(Clone, Copy)]
struct Context<'t, 'n> {
    node: Node<'t>,
    position: usize,
    size: usize,
    namespaces: &'n [(&'n str, &'n str)],
    rules: Numbers,
}

/// A set of nodes comes in document order.
pub(super) fn evaluate<'t>(
    path: &Expr,
    node: Node<'t>,
    namespaces: &[(&str, &str)],
    rules: Numbers,
) -> Result<Value<'t>> {
    Context { node, position: 1, size: 1, namespaces, rules }.value(path)
}

impl<'t, 'n> Context<'t, 'n> {
    fn value(&self, expr: &Expr) -> Result<Value<'t>> {
        tick(64);
        let truth = |expr: &Expr| self.value(expr).map(|value| value.to_boolean());
        let number = |expr: &Expr| self.value(expr).map(|value| self.rules.number(&value));
        Ok(match expr {
            Expr::Or(a, b) => Value::Boolean(truth(a)? || truth(b)?),
            Expr::And(a, b) => Value::Boolean(truth(a)? && truth(b)?),
            Expr::Equality(a, op, b) => {
                Value::Boolean(equality(&self.value(a)?, *op, &self.value(b)?, self.rules))
            }
            Expr::Relational(a, op, b) => {
                Value::Boolean(relation(&self.value(a)?, *op, &self.value(b)?, self.rules))
            }
            Expr::Additive(a, AdditiveOp::Add, b) => Value::Number(number(a)? + number(b)?),
            Expr::Additive(a, AdditiveOp::Sub, b) => Value::Number(number(a)? - number(b)?),
            Expr::Multiplicative(a, MultiplicativeOp::Mul, b) => Value::Number(number(a)? * number(b)?),
            Expr::Multiplicative(a, MultiplicativeOp::Div, b) => Value::Number(number(a)? / number(b)?),
            Expr::Multiplicative(a, MultiplicativeOp::Mod, b) => Value::Number(number(a)? % number(b)?),
            Expr::Negate(a) => Value::Number(-number(a)?),
            Expr::Union(a, b) => {
                let mut nodes = nodes_of(self.value(a)?, "union operand")?;
                nodes.extend(nodes_of(self.value(b)?, "union operand")?);
                put_in_order(&mut nodes);
                Value::NodeSet(nodes)
            }
            Expr::Path(PathExpr::Location(path)) => self
                .steps(vec![if path.is_absolute { self.node.tree.root() } else { self.node }], &path.steps)?,
            Expr::Path(PathExpr::Filter(filter)) => self.filter(filter)?,
            Expr::Path(PathExpr::FilterLocation(filter, path)) => {
                self.steps(nodes_of(self.filter(filter)?, "path expression left of '/'")?, &path.steps)?
            }
        })
    }

    fn filter(&self, filter: &FilterExpr) -> Result<Value<'t>> {
        let value = match &filter.primary {
            PrimaryExpr::Variable(name) => return Err(EvalError::UnboundVariable(name.clone()).to_string()),
            PrimaryExpr::Parenthesized(inner) => self.value(inner)?,
            PrimaryExpr::Literal(text) => {
                reserve(text.len());
                Value::String(text.clone())
            }
            PrimaryExpr::Number(number) => Value::Number(*number),
            PrimaryExpr::Function(call) => self.call(call)?,
        };
        if filter.predicates.is_empty() {
            return Ok(value);
        }
        self.passing(nodes_of(value, "filter expression predicate")?, &filter.predicates).map(Value::NodeSet)
    }

    fn passing(&self, mut nodes: Vec<Node<'t>>, predicates: &[Expr]) -> Result<Vec<Node<'t>>> {
        tick(8 * predicates.len());
        for predicate in predicates {
            let size = nodes.len();
            for (node, position) in std::mem::take(&mut nodes).into_iter().zip(1..) {
                let passes = match (Context { node, position, size, ..*self }).value(predicate)? {
                    Value::Number(number) => number == position as f64,
                    other => other.to_boolean(),
                };
                nodes.extend(passes.then_some(node));
            }
        }
        Ok(nodes)
    }

    fn steps(&self, mut nodes: Vec<Node<'t>>, steps: &[Step]) -> Result<Value<'t>> {
        for step in steps {
            tick(64);
            let uri = self.namespace_of(&step.node_test)?;
            let enough = 2 * self.node.tree.records.len();
            let mut distinct = 0;
            for from in std::mem::take(&mut nodes) {
                nodes.extend(self.passing(candidates(from, step, uri), &step.predicates)?);
                // The axes of several nodes overlap, so duplicates could take quadratic memory.
                if nodes.len() > enough.max(2 * distinct) {
                    put_in_order(&mut nodes);
                    distinct = nodes.len();
                }
            }
            put_in_order(&mut nodes);
        }
        Ok(Value::NodeSet(nodes))
    }

    fn namespace_of(&self, test: &NodeTest) -> Result<Option<&'n str>> {
        let (NodeTest::NamespaceWildcard(prefix) | NodeTest::QName(QName { prefix: Some(prefix), .. })) =
            test
        else {
            return Ok(None);
        };
        tick(self.namespaces.len() * prefix.len());
        let declared = self.namespaces.iter().rfind(|(own, _)| *own == prefix.as_str()).map(|(_, uri)| *uri);
        let uri = declared.or((prefix == "xml").then_some(XML_NAMESPACE));
        uri.map(Some).ok_or_else(|| format!("The prefix \"{prefix}\" has no namespace."))
    }

    fn call(&self, call: &FunctionCall) -> Result<Value<'t>> {
        let args = call.args.iter().map(|arg| self.value(arg)).collect::<Result<Vec<_>>>()?;
        // A function copies its texts, and its result may be as long again.
        reserve(args.iter().map(|arg| if let Value::String(text) = arg { 2 * text.len() } else { 0 }).sum());
        match (&call.name.prefix, call.name.local.as_str(), args.as_slice()) {
            (None, "id", [ids]) => Ok(Value::NodeSet(with_ids(self.node.tree.root(), ids, self.rules))),
            (None, "translate", [text, from, to]) => Ok(Value::String(translate(
                &self.rules.text(text),
                &self.rules.text(from),
                &self.rules.text(to),
            ))),
            (None, "number", []) => Ok(Value::Number(self.rules.number(&Value::NodeSet(vec![self.node])))),
            (None, "sum", [nodes @ Value::NodeSet(_)]) if self.rules == Numbers::Postgres => {
                // Rust's sum of no numbers is -0.
                Ok(Value::Number(0.0 + numbers(nodes, self.rules).into_iter().sum::<f64>()))
            }
            // The library would take any prefix of the node's namespace, and not the written one.
            (None, "name", []) if self.rules == Numbers::Postgres => {
                Ok(Value::String(self.node.written_name()))
            }
            (None, "name", [Value::NodeSet(nodes)]) if self.rules == Numbers::Postgres => {
                Ok(Value::String(nodes.first().map(|node| node.written_name()).unwrap_or_default()))
            }
            (_, name, _) => {
                let converted = args.into_iter().enumerate().map(|(at, arg)| self.argument(name, at, arg));
                self.call_library(&call.name, converted.collect())
            }
        }
    }

    /// An argument in the type that its function takes, so that the library converts no number and no text.
    fn argument(&self, function: &str, at: usize, arg: Value<'t>) -> Value<'t> {
        match (function, at) {
            ("number" | "floor" | "ceiling" | "round", _) | ("substring", 1..) => {
                Value::Number(self.rules.number(&arg))
            }
            ("boolean" | "not", _) => arg,
            _ if matches!(arg, Value::Number(_)) => Value::String(self.rules.text(&arg)),
            _ => arg,
        }
    }

    /// The library takes values only as variables, so each argument becomes one that is named by its place.
    fn call_library(&self, name: &QName, args: Vec<Value<'t>>) -> Result<Value<'t>> {
        let alone = |primary| Expr::Path(PathExpr::Filter(FilterExpr { primary, predicates: Vec::new() }));
        let variable =
            |at: usize| alone(PrimaryExpr::Variable(QName { prefix: None, local: at.to_string() }));
        let call = FunctionCall { name: name.clone(), args: (0..args.len()).map(variable).collect() };
        let args: Vec<Cell<Option<Value<'t>>>> = args.into_iter().map(|arg| Cell::new(Some(arg))).collect();
        let take = |name: &QName| args.get(name.local.parse::<usize>().ok()?)?.take();
        let mut context = EvaluationContext::new(self.node);
        (context.position, context.size) = (self.position, self.size);
        context.variables = Some(&take);
        xpath_eval::evaluate(&alone(PrimaryExpr::Function(call)), &context).map_err(|error| error.to_string())
    }
}

fn nodes_of<'t>(value: Value<'t>, context: &'static str) -> Result<Vec<Node<'t>>> {
    match value {
        Value::NodeSet(nodes) => Ok(nodes),
        _ => Err(EvalError::ExpectedNodeSet { context }.to_string()),
    }
}

fn put_in_order(nodes: &mut Vec<Node<'_>>) {
    nodes.sort_by(|a, b| a.document_order(*b));
    nodes.dedup();
}

/// The nodes on a step's axis that pass its test, the nearest first. `uri` is the namespace of the test's prefix.
fn candidates<'t>(from: Node<'t>, step: &Step, uri: Option<&str>) -> Vec<Node<'t>> {
    let mut nodes: Vec<Node<'t>> = match step.axis {
        Axis::Ancestor => xpath_eval::ancestor(from).collect(),
        Axis::AncestorOrSelf => xpath_eval::ancestor_or_self(from).collect(),
        Axis::Attribute => xpath_eval::attribute(from).collect(),
        Axis::Child => xpath_eval::child(from).collect(),
        Axis::Descendant => xpath_eval::descendant(from).collect(),
        Axis::DescendantOrSelf => xpath_eval::descendant_or_self(from).collect(),
        Axis::Following => xpath_eval::following(from).collect(),
        Axis::FollowingSibling => xpath_eval::following_sibling(from).collect(),
        Axis::Namespace => xpath_eval::namespace(from).collect(),
        Axis::Parent => xpath_eval::parent(from).collect(),
        Axis::Preceding => xpath_eval::preceding(from).collect(),
        Axis::PrecedingSibling => xpath_eval::preceding_sibling(from).collect(),
        Axis::SelfAxis => vec![from],
    };
    let principal = match step.axis {
        Axis::Attribute => NodeKind::Attribute,
        Axis::Namespace => NodeKind::Namespace,
        _ => NodeKind::Element,
    };
    tick(32);
    nodes.retain(|node| {
        tick(8 + uri.map_or(0, str::len));
        match &step.node_test {
            NodeTest::Node => true,
            NodeTest::Text => node.kind() == NodeKind::Text,
            NodeTest::Comment => node.kind() == NodeKind::Comment,
            NodeTest::ProcessingInstruction(target) => {
                node.kind() == NodeKind::ProcessingInstruction
                    && target.as_ref().is_none_or(|target| node.has_expanded_name(None, target))
            }
            _ if node.kind() != principal => false,
            NodeTest::AnyName => true,
            NodeTest::NamespaceWildcard(_) => node.name().is_some_and(|(own, _)| own == uri),
            NodeTest::QName(name) => node.has_expanded_name(uri, &name.local),
        }
    });
    nodes
}

/// The text of each node of a set, or the one text of another value.
fn texts(value: &Value<'_>) -> impl Iterator<Item = String> {
    let (nodes, own) = match value {
        Value::NodeSet(nodes) => (nodes.as_slice(), None),
        other => (&[][..], Some(other.to_xpath_string())),
    };
    nodes.iter().map(|node| node.string_value()).chain(own)
}

fn numbers(value: &Value<'_>, rules: Numbers) -> Vec<f64> {
    match value {
        Value::NodeSet(_) => texts(value).map(|text| rules.number(&Value::String(text))).collect(),
        other => vec![rules.number(other)],
    }
}

/// `true` if any pair of the two sides compares so (XPath 1.0, section 3.4).
fn equality<'t>(a: &Value<'t>, op: EqualityOp, b: &Value<'t>, rules: Numbers) -> bool {
    let wanted = op == EqualityOp::Eq;
    match (a, b) {
        (Value::Boolean(one), other) | (other, Value::Boolean(one)) => (*one == other.to_boolean()) == wanted,
        (Value::Number(one), other) | (other, Value::Number(one)) => {
            numbers(other, rules).iter().any(|number| (number == one) == wanted)
        }
        (Value::String(one), other) | (other, Value::String(one)) => {
            texts(other).any(|text| (text == *one) == wanted)
        }
        _ => {
            let right: HashSet<String> = texts(b).collect();
            let mut equals = texts(a).map(|text| usize::from(right.contains(&text)));
            equals.any(|equal| if wanted { equal > 0 } else { equal < right.len() })
        }
    }
}

/// Some pair is in order exactly if the extremes are. `min` and `max` pass over NaN, which compares with nothing.
fn relation<'t>(a: &Value<'t>, op: RelationalOp, b: &Value<'t>, rules: Numbers) -> bool {
    let extreme = |own: &Value<'t>, other: &Value<'t>, pick: fn(f64, f64) -> f64| match (own, other) {
        (Value::NodeSet(_), Value::Boolean(_)) => f64::from(own.to_boolean()),
        _ => numbers(own, rules).into_iter().fold(f64::NAN, pick),
    };
    let (low, high) = if matches!(op, RelationalOp::Lt | RelationalOp::Le) { (a, b) } else { (b, a) };
    let (least, greatest) = (extreme(low, high, f64::min), extreme(high, low, f64::max));
    if matches!(op, RelationalOp::Lt | RelationalOp::Gt) { least < greatest } else { least <= greatest }
}

fn translate(text: &str, from: &str, to: &str) -> String {
    let (mut replacements, mut to) = (HashMap::new(), to.chars());
    for c in from.chars() {
        tick(16);
        let replacement = to.next();
        replacements.entry(c).or_insert(replacement);
    }
    text.chars()
        .inspect(|_| tick(16))
        .filter_map(|c| replacements.get(&c).copied().unwrap_or(Some(c)))
        .collect()
}

/// The first element for each word of `ids`.
fn with_ids<'t>(root: Node<'t>, ids: &Value<'t>, rules: Numbers) -> Vec<Node<'t>> {
    let declared = if rules == Numbers::Postgres { super::ids::declared(root.tree) } else { HashMap::new() };
    let mut wanted: HashSet<String> = HashSet::new();
    for text in texts(ids) {
        wanted.extend(text.split_ascii_whitespace().inspect(|_| tick(64)).map(str::to_owned));
    }
    xpath_eval::descendant(root)
        .filter(|node| {
            node.attributes().any(|own| {
                let names = (node.record().name.as_str(), own.record().name.as_str());
                if declared.get(&names) == Some(&true) {
                    return wanted.remove(own.string_value().trim_matches(' '));
                }
                own.is_id_attribute() && wanted.remove(&own.string_value())
            })
        })
        .collect()
}
