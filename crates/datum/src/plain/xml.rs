//! `xml`: a text that is well-formed XML, kept as it was written. [`crate::xml`] has the functions.

use super::textual::{stored_text, text_of, textual};
use super::{Cast, PlainType};
use crate::cast::CastContext::{Assignment, Explicit};
use crate::cast::{CastContext, cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::format::client_text;
use crate::func::Ty;
use crate::types::DataType;
use crate::xml::{Form, check, shown};

pub(crate) static XML: PlainType = PlainType {
    read: |ctx, text| check(text, Form::of(ctx)).map(|()| text.into()),
    write: |_, bytes| shown(stored_text(bytes)),
    // A document is content, too, and the binary format knows no settings.
    receive: |wire| check(client_text(wire)?, Form::Content).map(|()| wire.to_vec()),
    send: |bytes| shown(stored_text(bytes)).into_bytes(),
    ..textual(142, "xml", "_xml")
};

const X: Ty = Ty::Plain(&XML);

/// Unlike the output function, a cast keeps the declaration. `to` has no modifier, which the caller applies.
fn to_string(ctx: &EvalContext, value: &Datum, to: &DataType) -> Result<Datum> {
    cast(ctx, Datum::from(text_of(value)), &DataType::Text, to, CastContext::Assignment)
}

fn of_string(ctx: &EvalContext, value: &Datum, _: i32) -> Result<Datum> {
    XML.plain().read(ctx, value.expect_str().unwrap_or_default())
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: X, to: Ty::Text, context: Assignment, eval: |ctx, v, _| to_string(ctx, v, &DataType::Text) },
    Cast {
        from: X,
        to: Ty::Varchar,
        context: Assignment,
        eval: |ctx, v, _| to_string(ctx, v, &DataType::Text),
    },
    Cast {
        from: X,
        to: Ty::Char,
        context: Assignment,
        eval: |ctx, v, _| to_string(ctx, v, &DataType::Char(None)),
    },
    Cast { from: Ty::Text, to: X, context: Explicit, eval: of_string },
    Cast { from: Ty::Varchar, to: X, context: Explicit, eval: of_string },
    Cast { from: Ty::Char, to: X, context: Explicit, eval: of_string },
];
