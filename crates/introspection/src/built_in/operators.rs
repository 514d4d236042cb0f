//! Operators as `pg_operator` lists them, and the functions behind them, such as `int4pl` and `textcat`.

use std::sync::LazyLock;

use meridian_catalog::objects::derived_oid;
use meridian_datum::func::all_operators;

use super::listing::OPERATORS;
use super::procs::{self, extension_of, type_oid};

/// An operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Operator {
    pub(crate) oid: u32,
    pub(crate) name: &'static str,
    /// The oids of the left and the right type. A prefix operator has 0 on the left.
    pub(crate) operands: [u32; 2],
    pub(crate) result: u32,
    /// The number of the extension that it comes with.
    pub(crate) extension: Option<u32>,
}

impl Operator {
    /// The oid that an extension's operator has, and that all had up to release 0.3. Definitions may store it.
    fn derived_oid(&self) -> u32 {
        let [left, right] = self.operands.map(u32::to_be_bytes);
        derived_oid("operator", &[self.name.as_bytes(), &left, &right])
    }
}

/// PostgreSQL's operators, then those of extensions.
pub(crate) fn all() -> &'static [Operator] {
    static ALL: LazyLock<Vec<Operator>> = LazyLock::new(|| {
        let listed = OPERATORS.lines().map(|line| Operator {
            oid: line.number("oid"),
            name: line.text("oprname"),
            operands: [line.number("oprleft"), line.number("oprright")],
            result: line.number("oprresult"),
            extension: None,
        });
        let of_extensions = all_operators().filter_map(|def| {
            let operands = match *def.args {
                [left, right] => [type_oid(left), type_oid(right)],
                _ => [0, type_oid(def.args[0])],
            };
            let extension = Some(extension_of(def)?);
            let operator =
                Operator { oid: 0, name: def.name, operands, result: type_oid(def.result), extension };
            Some(Operator { oid: operator.derived_oid(), ..operator })
        });
        listed.chain(of_extensions).collect()
    });
    &ALL
}

pub(crate) fn by_oid(oid: u32) -> Option<&'static Operator> {
    all().iter().find(|o| o.oid == oid).or_else(|| all().iter().find(|o| o.derived_oid() == oid))
}

/// The oid of the operator between exactly these types.
pub(crate) fn oid_of(name: &str, operands: [u32; 2]) -> Option<u32> {
    // Each column of each foreign key asks three times. The sort is stable, so PostgreSQL's operators stay first.
    static BY_OPERANDS: LazyLock<Vec<&'static Operator>> = LazyLock::new(|| {
        let mut sorted: Vec<&Operator> = all().iter().collect();
        sorted.sort_by_key(|o| o.operands);
        sorted
    });
    let from = BY_OPERANDS.partition_point(|o| o.operands < operands);
    BY_OPERANDS[from..].iter().take_while(|o| o.operands == operands).find(|o| o.name == name).map(|o| o.oid)
}

/// A function that does what an operator does. Here the operator has the code, so a call is a use of the operator.
#[derive(Debug)]
pub struct OperatorFunction {
    /// The operator.
    pub symbol: &'static str,
    /// The oids of the operands' types, which may be polymorphic.
    pub operands: &'static [u32],
}

/// The functions of a name that stand behind operators.
pub fn operator_functions(name: &str) -> impl Iterator<Item = OperatorFunction> + use<> {
    procs::by_name(name).filter_map(|function| {
        let operator = OPERATORS.lines().find(|line| line.number("oprcode") == function.oid)?;
        Some(OperatorFunction { symbol: operator.text("oprname"), operands: &function.args })
    })
}
