//! What a document must have for a path to reach something in it, or to be true of it.
//!
//! What can't be told is left out: the answer is a condition that more documents may meet.

use super::{Comparison, Expr, Path, Step};
use crate::inverted::Search;
use crate::jsonb::{Jsonb, Kind, Node, Value};

/// How an index takes documents apart.
pub(crate) trait Shape {
    /// Some object has this key.
    fn key(&self, key: &str) -> Search;

    /// A string that begins like this is there, behind any keys.
    fn start(&self, start: &str) -> Search;

    /// The value is there, or an array with it, behind these keys; `None` where they are not known.
    fn value(&self, keys: Option<&[&str]>, value: Node<'_>) -> Search;
}

/// Where the items come from that an expression yields.
#[derive(Clone)]
enum Place<'p> {
    /// From the document, behind these keys.
    At(Vec<&'p str>),
    /// From anywhere in the document.
    Somewhere,
    /// They are computed.
    Made,
}

/// Whether some item is reached takes `needs`; the items are from `place`.
struct Found<'p> {
    needs: Search,
    place: Place<'p>,
}

impl Path {
    /// What documents have in which the path reaches something.
    pub(crate) fn reaching(&self, shape: &dyn Shape) -> Search {
        found(&self.root, &Place::Made, shape).needs
    }

    /// What documents have of which the path says `true`.
    pub(crate) fn being_true(&self, shape: &dyn Shape) -> Search {
        if self.root.is_predicate() { holding(&self.root, &Place::Made, shape) } else { self.reaching(shape) }
    }
}

/// What it takes that an expression yields something.
fn found<'p>(e: &'p Expr, current: &Place<'p>, shape: &dyn Shape) -> Found<'p> {
    let made = |needs| Found { needs, place: Place::Made };
    match e {
        Expr::Root => Found { needs: Search::All, place: Place::At(Vec::new()) },
        Expr::Current => Found { needs: Search::All, place: current.clone() },
        Expr::Steps(from, steps) => {
            let mut found = found(from, current, shape);
            for step in steps {
                found = taken(step, found, shape);
            }
            found
        }
        Expr::Sign(_, e) => made(self::found(e, current, shape).needs),
        Expr::Arithmetic(_, a, b) => {
            made(Search::every([a, b].map(|side| self::found(side, current, shape).needs)))
        }
        // Conditions yield their value, whatever it is.
        _ => made(Search::All),
    }
}

fn taken<'p>(step: &'p Step, found: Found<'p>, shape: &dyn Shape) -> Found<'p> {
    let Found { needs, place } = found;
    match (step, place) {
        // What is computed has keys of its own.
        (_, Place::Made) | (Step::Method(_) | Step::DateTime(_) | Step::Moment(..) | Step::Decimal(_), _) => {
            Found { needs, place: Place::Made }
        }
        (Step::Key(key), place) => {
            let place = match place {
                Place::At(mut keys) => {
                    keys.push(key);
                    Place::At(keys)
                }
                other => other,
            };
            Found { needs: Search::every([needs, shape.key(key)]), place }
        }
        (Step::AnyKey | Step::Levels(..), _) => Found { needs, place: Place::Somewhere },
        (Step::AnyElement | Step::Elements(_), place) => Found { needs, place },
        (Step::Filter(condition), place) => {
            Found { needs: Search::every([needs, holding(condition, &place, shape)]), place }
        }
    }
}

/// What it takes that a condition is true.
fn holding<'p>(e: &'p Expr, current: &Place<'p>, shape: &dyn Shape) -> Search {
    let side = |e: &'p Expr| found(e, current, shape);
    match e {
        Expr::And(a, b) => Search::every([a, b].map(|part| holding(part, current, shape))),
        Expr::Or(a, b) => Search::any([a, b].map(|part| holding(part, current, shape))),
        Expr::Exists(e) => side(e).needs,
        Expr::StartsWith(text, start) => {
            let text = side(text);
            let begins = match (&text.place, &**start) {
                (Place::At(_) | Place::Somewhere, Expr::String(start)) => shape.start(start),
                _ => Search::All,
            };
            Search::every([text.needs, begins])
        }
        Expr::LikeRegex { text, .. } => side(text).needs,
        Expr::Compare(comparison, a, b) => {
            let (left, right) = (side(a), side(b));
            let equal = match comparison {
                Comparison::Equal => Search::every([
                    equal(&left.place, constant(b).as_ref(), shape),
                    equal(&right.place, constant(a).as_ref(), shape),
                ]),
                _ => Search::All,
            };
            Search::every([left.needs, right.needs, equal])
        }
        _ => Search::All,
    }
}

/// What it takes that something in a place is equal to a constant.
fn equal(place: &Place<'_>, value: Option<&Jsonb>, shape: &dyn Shape) -> Search {
    let Some(value) = value else { return Search::All };
    match place {
        Place::At(keys) => shape.value(Some(keys), value.root()),
        Place::Somewhere => shape.value(None, value.root()),
        Place::Made => Search::All,
    }
}

fn constant(e: &Expr) -> Option<Jsonb> {
    let value = match e {
        Expr::Null => Value::Null,
        Expr::Bool(value) => Value::Bool(*value),
        Expr::Number(value) => Value::Number(value.clone()),
        Expr::String(text) => Value::String(text.as_str().into()),
        _ => return None,
    };
    let value = value.finish().ok()?;
    debug_assert!(!matches!(value.root().kind(), Kind::Array | Kind::Object));
    Some(value)
}
