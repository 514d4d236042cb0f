//! Range types that users have made, each with its multirange.
//!
//! Values and signatures refer to their type for the life of the process, as they do for built-in types. So a [`Family`] is
//! made once for each definition and kept: a type takes some kilobytes for each name that it has had.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};

use super::functions::{gathered, made};
use super::{Element, FUNCTIONS, INT4MULTIRANGE, INT4RANGE, OPERATORS, text};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::func::{FunctionDef, ResolvedFunction, Ty, def};
use crate::key::{is_key_type, key_is_exact};
use crate::plain::{PlainType, expect_plain};
use crate::types::{DataType, TypeCategory, TypeInfo, UserType};

/// A user's range type and its multirange.
pub(crate) struct Family {
    pub(super) subtype: DataType,
    /// The range, then the multirange.
    names: [Arc<UserType>; 2],
    types: OnceLock<[PlainType; 2]>,
    /// Functions and operators. They are made when the first is looked for.
    signatures: OnceLock<Vec<FunctionDef>>,
}

/// The subtypes that are no [`PlainType`].
const SUBTYPES: [Ty; 20] = [
    Ty::Bool,
    Ty::Int2,
    Ty::Int4,
    Ty::Int8,
    Ty::Float4,
    Ty::Float8,
    Ty::Numeric,
    Ty::Text,
    Ty::Varchar,
    Ty::Char,
    Ty::Bytea,
    Ty::Date,
    Ty::Time,
    Ty::Timestamp,
    Ty::TimestampTz,
    Ty::Interval,
    Ty::Uuid,
    Ty::Name,
    Ty::InternalChar,
    Ty::Oid,
];

fn in_signatures(subtype: &DataType) -> Option<Ty> {
    match subtype {
        DataType::Plain(t) => Some(Ty::Plain(t.of)),
        _ => SUBTYPES.into_iter().find(|ty| ty.data_type().as_ref() == Some(subtype)),
    }
}

/// Whether a user's range may be of this type: a built-in one with an order that is no range itself.
pub fn is_subtype(ty: &DataType) -> bool {
    in_signatures(ty).is_some()
        && is_key_type(ty)
        && ty.user_type().is_none()
        && ty.category() != TypeCategory::Range
}

/// A user's range type and its multirange, as columns have them.
///
/// # Panics
/// When the subtype is none ([`is_subtype`]).
pub fn user_ranges(names: [UserType; 2], subtype: &DataType) -> [DataType; 2] {
    type Definition = ([(u32, u32, String); 2], u32);
    static MADE: LazyLock<Mutex<HashMap<Definition, &'static Family>>> = LazyLock::new(Mutex::default);
    assert!(is_subtype(subtype), "no range is of {subtype}");
    let definition = (names.each_ref().map(|t| (t.oid, t.array_oid, t.sql_name.clone())), subtype.oid());
    let mut made = MADE.lock().unwrap_or_else(PoisonError::into_inner);
    let family = *made.entry(definition).or_insert_with(|| {
        let (types, signatures) = (OnceLock::new(), OnceLock::new());
        Box::leak(Box::new(Family {
            subtype: subtype.clone(),
            names: names.map(Arc::new),
            types,
            signatures,
        }))
    });
    family.types().each_ref().map(|t| DataType::Plain(t.plain()))
}

impl Family {
    /// The range, then the multirange.
    pub(super) fn types(&'static self) -> &'static [PlainType; 2] {
        self.types.get_or_init(|| {
            self.names.each_ref().map(|name| PlainType {
                info: TypeInfo {
                    oid: name.oid,
                    array_oid: name.array_oid,
                    name: &name.name,
                    array_name: name.array_name().leak(),
                    sql_name: &name.sql_name,
                    align: if self.subtype.info().align == 'd' { 'd' } else { 'i' },
                    ..INT4RANGE.info
                },
                has_hidden: !key_is_exact(&self.subtype),
                // With a family, the functions below read and write values.
                family: Some(self),
                ..INT4RANGE
            })
        })
    }

    fn is_multirange(&self, ty: &PlainType) -> bool {
        ty.info.oid == self.names[1].oid
    }

    /// One of the two types as the catalog names it.
    pub(in crate::plain) fn name_of(&self, ty: &PlainType) -> &Arc<UserType> {
        &self.names[usize::from(self.is_multirange(ty))]
    }

    pub(in crate::plain) fn read(
        &'static self,
        ty: &PlainType,
        ctx: &EvalContext,
        literal: &str,
    ) -> Result<Vec<u8>> {
        let read = if self.is_multirange(ty) { text::read_multirange } else { text::read_range };
        read(ctx, literal, Element::Of(self))
    }

    pub(in crate::plain) fn write(&'static self, ty: &PlainType, ctx: &EvalContext, value: &[u8]) -> String {
        let write = if self.is_multirange(ty) { text::write_multirange } else { text::write_range };
        write(ctx, value, Element::Of(self))
    }

    pub(in crate::plain) fn receive(&'static self, ty: &PlainType, wire: &[u8]) -> Result<Vec<u8>> {
        let receive = if self.is_multirange(ty) { text::receive_multirange } else { text::receive_range };
        receive(wire, Element::Of(self))
    }

    pub(in crate::plain) fn send(&'static self, ty: &PlainType, value: &[u8]) -> Vec<u8> {
        let send = if self.is_multirange(ty) { text::send_multirange } else { text::send_range };
        send(value, Element::Of(self))
    }

    /// What `int4range` has, but for its constructors, with these types in the place of its own.
    fn signatures(&'static self) -> &'static [FunctionDef] {
        self.signatures.get_or_init(|| {
            let [range, multirange] = self.types();
            let own = |ty: &Ty| match ty {
                Ty::Int4 => in_signatures(&self.subtype).expect("the subtype was checked"),
                Ty::Plain(t) if **t == INT4RANGE => Ty::Plain(range),
                Ty::Plain(t) if **t == INT4MULTIRANGE => Ty::Plain(multirange),
                other => *other,
            };
            let shared = OPERATORS[0].iter().chain(FUNCTIONS[0]).filter(|def| !def.name.starts_with("int4"));
            let signature = |def: &FunctionDef| FunctionDef {
                args: def.args.iter().map(own).collect::<Vec<_>>().leak(),
                result: own(&def.result),
                ..*def
            };
            shared.map(signature).collect()
        })
    }
}

fn family_of(ty: &DataType) -> Option<&'static Family> {
    if let DataType::Plain(t) = ty { t.of.family } else { None }
}

/// The functions or operators of a name that users' ranges among the arguments bring.
pub(crate) fn signatures_with(name: &str, args: &[DataType]) -> Vec<&'static FunctionDef> {
    // No signature has ranges of two families.
    let signatures = args.iter().find_map(family_of).map_or(&[][..], Family::signatures);
    signatures.iter().filter(|def| def.name == name).collect()
}

/// Whether one is a user's range and the other its multirange.
pub(in crate::plain) fn widens(from: &DataType, to: &DataType) -> bool {
    family_of(from).is_some() && super::range_in(to).as_ref() == Some(from)
}

/// The name of the code behind all constructors. Its last argument is a value of the type that it makes.
pub const RANGE_CONSTRUCTOR: &str = "range_constructor";

static CONSTRUCTOR: FunctionDef = def(RANGE_CONSTRUCTOR, &[Ty::Any], Ty::Any, |_, a| {
    let (example, given) = a.split_last().expect("a constructor is told its type");
    let ty = expect_plain(example).0.of;
    let family = ty.family.expect("built-in ranges have constructors of their own");
    if family.is_multirange(ty) {
        gathered(Element::Of(family), given)
    } else {
        made(Element::Of(family), given)
    }
})
.variadic()
.on_null();

/// The function that has the name of a user's range or multirange, for so many arguments, and the argument that it takes
/// behind them. `None` where there is none.
pub fn range_constructor(ty: &DataType, arguments: usize) -> Option<(ResolvedFunction, Datum)> {
    let family = family_of(ty)?;
    let (element, subtype) = (Element::Of(family), family.subtype.clone());
    let (mut arg_types, example) = match (super::range_in(ty), arguments) {
        (Some(range), _) => (vec![range; arguments], element.multirange(&[])),
        (None, 2) => (vec![subtype; 2], element.range(None)),
        (None, 3) => (vec![subtype.clone(), subtype, DataType::Text], element.range(None)),
        (None, _) => return None,
    };
    arg_types.push(ty.clone());
    Some((ResolvedFunction { def: &CONSTRUCTOR, arg_types, result_type: ty.clone() }, example))
}
