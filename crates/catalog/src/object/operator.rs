//! Operators that users define: a symbol for a function of one or two arguments.

use meridian_datum::DataType;
use prost::Message;

use super::Head;
use super::callee::Callee;
use super::routine::{needing, signature};
use crate::references::Reference;
use crate::store::{CodecError, data_type};

/// An operator. Its name is its symbol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OperatorDesc {
    /// Symbol, owner and so on.
    pub head: Head,
    /// The types of its operands. Invariant: two, or one for a prefix operator.
    pub operands: Vec<DataType>,
    /// The type of its result.
    pub result: DataType,
    /// What it calls.
    pub function: Callee,
    /// What PostgreSQL's planner would be told of it, such as `commutator`, with the values. Only the catalog shows them.
    pub planning: Vec<(String, String)>,
}

impl OperatorDesc {
    /// The symbol together with what tells operators of one symbol apart.
    pub fn signature(&self) -> String {
        signature(&self.head.name, self.operands.iter())
    }

    /// The value of an option of `planning`.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.planning.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The operands of its `commutator` or its `negator`.
    pub fn related_operands(&self, option: &str) -> Vec<&DataType> {
        if option == "commutator" {
            self.operands.iter().rev().collect()
        } else {
            self.operands.iter().collect()
        }
    }

    pub(super) fn references(&self) -> Vec<Reference> {
        needing(self.head.id, self.operands.iter().chain([&self.result]), self.function.routine())
    }
}

impl crate::CatalogSnapshot {
    /// The user's operator that is the `commutator` or the `negator` of another. Either of them may name the other.
    pub fn related_operator(&self, own: &OperatorDesc, option: &str) -> Option<&OperatorDesc> {
        let is_named = |other: &OperatorDesc| match own.option(option) {
            Some(name) => other.head.name == name,
            None => other.option(option) == Some(own.head.name.as_str()),
        };
        self.operators().map(|other| &**other).find(|other| {
            other.head.schema == own.head.schema
                && is_named(other)
                && other.operands.iter().eq(own.related_operands(option))
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OperatorRecord {
    #[prost(uint32, repeated, tag = "1")]
    operand_oids: Vec<u32>,
    #[prost(uint32, tag = "2")]
    result_oid: u32,
    #[prost(string, tag = "3")]
    function: String,
    #[prost(string, repeated, tag = "4")]
    options: Vec<String>,
    /// One for each option.
    #[prost(string, repeated, tag = "5")]
    values: Vec<String>,
}

impl OperatorRecord {
    pub(super) fn of(o: &OperatorDesc) -> Self {
        let (options, values) = o.planning.iter().cloned().unzip();
        OperatorRecord {
            operand_oids: o.operands.iter().map(DataType::oid).collect(),
            result_oid: o.result.oid(),
            function: o.function.name(),
            options,
            values,
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<OperatorDesc, CodecError> {
        if !(1..=2).contains(&self.operand_oids.len()) {
            return Err(CodecError::Missing("the operands of an operator"));
        }
        Ok(OperatorDesc {
            head,
            operands: self.operand_oids.iter().map(|oid| data_type(*oid, -1)).collect::<Result<_, _>>()?,
            result: data_type(self.result_oid, -1)?,
            function: Callee::named(&self.function),
            planning: self.options.into_iter().zip(self.values).collect(),
        })
    }
}
