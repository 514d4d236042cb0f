//! The functions behind operators, such as `int4pl` and `textcat`. Aggregates and operators are defined with them.
//!
//! Here an operator has code of its own, so a call of such a function is a use of the operator.

use std::sync::OnceLock;

use meridian_datum::{DataType, lookup_operator};

/// A function that does what an operator does.
#[derive(Debug)]
pub struct OperatorFunction {
    /// The function's name.
    pub name: &'static str,
    /// The operator.
    pub symbol: &'static str,
    /// The oid of the result's type.
    pub result: u32,
    /// The oids of the operands' types, which may be polymorphic.
    pub operands: Vec<u32>,
}

/// The type of an operand, unless it stands for many.
pub fn fixed_type(oid: u32) -> Option<DataType> {
    DataType::from_oid(oid, -1).filter(|ty| ty.polymorphic().is_none() && *ty != DataType::Record)
}

impl OperatorFunction {
    /// Whether the operator exists here, as far as that can be told without a call.
    fn exists(&self) -> bool {
        // `record`, `anyarray`, `anyelement`, `anynonarray`, `anyenum`, `anyrange`, `anymultirange` and the compatible ones.
        const POLYMORPHIC: [u32; 9] = [2249, 2277, 2283, 2776, 3500, 3831, 4537, 5077, 5078];
        match self.operands.iter().map(|oid| fixed_type(*oid)).collect::<Option<Vec<_>>>().as_deref() {
            Some([right]) => lookup_operator(self.symbol, None, right).is_ok(),
            Some([left, right]) => lookup_operator(self.symbol, Some(left), right).is_ok(),
            _ => self.operands.iter().all(|oid| POLYMORPHIC.contains(oid) || fixed_type(*oid).is_some()),
        }
    }
}

/// All of them, by name.
pub(crate) fn all() -> &'static [OperatorFunction] {
    static ALL: OnceLock<Vec<OperatorFunction>> = OnceLock::new();
    ALL.get_or_init(|| {
        let read = |line: &'static str| {
            let words: Vec<&'static str> = line.split(' ').collect();
            let oids: Vec<u32> = words[2..].iter().map(|oid| oid.parse().expect("an oid")).collect();
            OperatorFunction {
                name: words[0],
                symbol: words[1],
                result: oids[0],
                operands: oids[1..].to_vec(),
            }
        };
        let lines = include_str!("pg_catalog/operator_functions.txt").lines();
        lines.filter(|line| !line.starts_with('#')).map(read).filter(OperatorFunction::exists).collect()
    })
}

/// Those of one name.
pub fn operator_functions(name: &str) -> impl Iterator<Item = &'static OperatorFunction> {
    all().iter().filter(move |function| function.name == name)
}
