//! Constructor functions of user-defined range types.

use meridian_datum::plain::range_constructor;
use meridian_datum::{CastContext, DataType, Result, can_cast};

use super::user_type::no_function;
use super::{At, Binder};
use crate::expr::Expr;

impl Binder<'_> {
    /// The user's range or multirange whose constructor a function's name means. Built-in functions come first.
    pub(super) fn constructed_range(&self, name: &str) -> Option<DataType> {
        if meridian_datum::is_function(name) {
            return None;
        }
        let (schema, name) = crate::parse::dotted::split(name);
        let parts: Vec<String> = schema.into_iter().chain([name]).collect();
        let is_range = |ty: &DataType| matches!(ty, DataType::Plain(_)) && ty.user_type().is_some();
        self.resolver.user_type(&parts).ok().flatten().filter(is_range)
    }

    /// `floatrange(1, 2, '[]')`
    pub(super) fn construct_range(&mut self, ty: &DataType, mut args: Vec<Expr>, at: u32) -> Result<Expr> {
        let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
        let fits = |taken: &[DataType]| {
            types.iter().zip(taken).all(|(from, to)| can_cast(from, to, CastContext::Implicit))
        };
        let Some((function, example)) = range_constructor(ty, args.len()).filter(|(f, _)| fits(&f.arg_types))
        else {
            return Err(no_function(&ty.pg_name(), &types)).at(at);
        };
        args.push(Expr::Const(example, ty.clone()));
        self.call(function, args, at)
    }
}
