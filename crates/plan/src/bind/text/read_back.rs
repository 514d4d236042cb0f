//! Checks that a printed text means what its statement meant, before anything depends on it.
//!
//! The text is loaded as its users will load it, and the binder must make each of its first decisions again. It must
//! also build the same [tree](super::tree) from them.

use std::collections::BTreeSet;

use meridian_catalog::ObjectId;
use meridian_datum::{DataType, Datum, EvalContext, Result, SqlError, to_text};

use super::Findings;
use super::choices::{Choice, Signature};
use super::tree::Casts;

/// A choice in a form that no spelling changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Decision {
    /// A stored column, by its relation and its number.
    Column(u32, i16),
    /// An overload, by its name and the names of its arguments' types.
    BuiltIn(&'static str, Vec<String>),
    Routine(ObjectId),
    /// The value of a literal whose reading depends on its type, and on settings.
    Time(String),
}

/// The decisions that were made for a whole definition.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    made: BTreeSet<Decision>,
    /// The digest of the bound tree. The expressions of extended statistics have none.
    pub(super) tree: Option<u64>,
    pub(super) casts: Casts,
}

impl Decisions {
    pub(super) fn note(&mut self, choice: &Choice) {
        self.made.extend(match choice {
            Choice::Column(found) if found.column.origin.1 > 0 => {
                Some(Decision::Column(found.column.origin.0, found.column.origin.1))
            }
            // `-7::integer` is printed as `- 7`, which is one literal. The tree has the minus before any other operand.
            Choice::BuiltIn(Signature { name: "-", taken, .. })
                if matches!(taken.as_slice(), [DataType::Int4 | DataType::Numeric(_)]) =>
            {
                None
            }
            Choice::BuiltIn(signature) => Some(overload(signature)),
            Choice::Routine(routine) => Some(Decision::Routine(routine.head.id)),
            _ => None,
        });
    }
}

/// A comparison may be printed as its opposite, and without the casts between the types of one family.
fn overload(Signature { name, taken, .. }: &Signature) -> Decision {
    let compares = matches!(*name, "=" | "<>" | "<" | "<=" | ">" | ">=");
    let family = |ty: &DataType| match ty.without_modifier() {
        DataType::Int2 | DataType::Int4 if compares => DataType::Int8,
        DataType::Float4 if compares => DataType::Float8,
        DataType::Date | DataType::Timestamp if compares => DataType::TimestampTz,
        DataType::Unknown => DataType::Text,
        own if own.is_composite() => DataType::Record,
        own => own,
    };
    let types = taken.iter().map(|ty| family(ty).to_string()).collect();
    Decision::BuiltIn(if compares { "=" } else { name }, types)
}

impl Findings {
    /// Notes what an untyped literal was read as.
    pub(in crate::bind) fn note_literal(&mut self, value: &Datum, ty: &DataType) {
        use DataType as T;
        // Digits of a second may be cut later instead, which gives the same value.
        if matches!(ty, T::Date | T::Timestamp | T::TimestampTz) || ty.same_type(&T::Interval) {
            let text = to_text(&EvalContext::default(), value, &ty.of_values());
            self.decisions.made.insert(Decision::Time(text));
        }
    }

    /// The values that its untyped literals of dates and times were read as.
    pub(in crate::bind) fn times(&self) -> Vec<String> {
        let text =
            |decision: &Decision| if let Decision::Time(text) = decision { Some(text.clone()) } else { None };
        self.decisions.made.iter().filter_map(text).collect()
    }

    /// Fails with 0A000 unless the findings of the loaded text, `again`, have all decisions of these, and their tree.
    pub(in crate::bind) fn check_read_back(&self, again: &Findings) -> Result<()> {
        let lost = match self.decisions.made.difference(&again.decisions.made).next() {
            None if self.decisions.tree.is_none_or(|own| again.decisions.tree == Some(own)) => {
                let Some(ty) = self.decisions.casts.lost_in(&again.decisions.casts) else { return Ok(()) };
                format!("cast a value to {ty}")
            }
            None => "combine its parts in the same way".to_owned(),
            Some(Decision::Column(..)) => "read one of its columns".to_owned(),
            Some(Decision::BuiltIn(name, types)) => format!("call {name}({})", types.join(", ")),
            Some(Decision::Routine(_)) => "call one of its functions".to_owned(),
            Some(Decision::Time(text)) => format!("have the value {text}"),
        };
        Err(departs().with_detail(format!("It would not {lost}.")))
    }
}

/// 0A000 for a definition whose text does not read back.
pub(in crate::bind) fn departs() -> SqlError {
    SqlError::unsupported("a definition whose stored text would mean something else")
        .with_hint("Give its literals types, and write its casts out.")
}
