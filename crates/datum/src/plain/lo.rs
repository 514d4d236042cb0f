//! The type of the extension `lo`: an `oid` that is known to be a large object's.

use super::{Cast, PlainType, comparisons, expect_plain};
use crate::cast::CastContext::{Assignment, Implicit};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::parse_text;
use crate::func::{FunctionDef, Ty, def};
use crate::types::{DataType, TypeCategory, TypeInfo};

pub(super) static LO: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_271,
        array_oid: 16_272,
        name: "lo",
        array_name: "_lo",
        sql_name: "lo",
        category: TypeCategory::Numeric,
        ..super::xid::XID.info
    },
    read: |ctx, text| {
        let oid = parse_text(ctx, text, &DataType::Oid)?.expect_int().unwrap_or_default() as u32;
        Ok(oid.to_be_bytes().to_vec())
    },
    ..super::xid::XID
};

const L: Ty = Ty::Plain(&LO);

fn to_oid(value: &Datum) -> Datum {
    Datum::Int(expect_plain(value).bytes().iter().fold(0, |n, byte| n << 8 | i64::from(*byte)))
}

fn of_number(value: &Datum) -> Result<Datum> {
    let oid = value.expect_int().and_then(|n| u32::try_from(n).ok());
    oid.map(|oid| LO.value(oid.to_be_bytes())).ok_or_else(|| SqlError::out_of_range("OID"))
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: L, to: Ty::Oid, context: Implicit, eval: |_, v, _| Ok(to_oid(v)) },
    Cast { from: L, to: Ty::Int8, context: Assignment, eval: |_, v, _| Ok(to_oid(v)) },
    Cast { from: Ty::Oid, to: L, context: Assignment, eval: |_, v, _| of_number(v) },
    Cast { from: Ty::Int4, to: L, context: Assignment, eval: |_, v, _| of_number(v) },
    Cast { from: Ty::Int8, to: L, context: Assignment, eval: |_, v, _| of_number(v) },
];

comparisons!(&[L, L]);

pub(super) const FUNCTIONS: &[FunctionDef] =
    &[def("lo_oid", &[L], Ty::Oid, |_, a| Ok(to_oid(&a[0]))).of("lo")];
