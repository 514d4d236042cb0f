//! Operators: overloads, comparisons of rows, IN, BETWEEN, LIKE, ANY and ALL over arrays.

use std::sync::Arc;

use meridian_datum::{
    CastContext, DataType, Datum, EvalContext, PostgresVersion, ResolvedFunction, Result, SqlError, SqlState,
    Ty, Volatility, lookup_operator,
};
use meridian_tuning::tunable;
use sqlparser::ast::{self, BinaryOperator};

use super::expr::{Clause, Cx, conjunction, disjunction, negate, position, strip_nested};
use super::operator::built_in;
use super::row_comparison::are_rows_of_two_types;
use super::{At, Binder};
use crate::expr::Expr;
use crate::parse::SYMMETRIC;

/// The type of the elements of an untyped array in `left symbol ANY (array)`: that of the left side, unless the operator
/// takes another, as in `jsonb ? text`.
fn untyped_element(symbol: &str, left: &DataType) -> DataType {
    if *left == DataType::Unknown {
        return DataType::Text;
    }
    if lookup_operator(symbol, Some(left), left).is_err()
        && let Ok(function) = lookup_operator(symbol, Some(left), &DataType::Unknown)
        && !function.arg_types[1].is_array()
    {
        return function.arg_types[1].clone();
    }
    left.clone()
}

/// `true` if `left = ANY (array)` compares as a list of its elements would. A list casts them to their common type with
/// the left side, which may drop digits or blanks.
fn compares_like_list(left: &DataType, element: &DataType) -> bool {
    let taken =
        |left: &DataType, right: &DataType| Some(lookup_operator("=", Some(left), right).ok()?.arg_types);
    let Ok(common) = super::types::common_type("IN", &[left.clone(), element.clone()]) else { return false };
    common.is_integer()
        || taken(left, element).zip(taken(&common, &common)).is_some_and(|(a, b)| a[1].same_type(&b[1]))
}

/// The common type of an IN list's left side and of its items that read no column, if a comparison with each item by
/// itself could give another answer. `real = numeric`, for one, compares as `double precision`.
pub(super) fn type_of_list(left: &DataType, items: &[DataType]) -> Option<DataType> {
    let is_lossy = |ty: &DataType| matches!(ty, DataType::Float4 | DataType::Char(_));
    let mut all = std::iter::once(left).chain(items);
    let is_uniform = items.iter().all(|ty| *ty == DataType::Unknown || ty.same_type(left));
    if items.len() < 2 || is_uniform || !all.any(|ty| is_lossy(ty) || *ty == DataType::Unknown) {
        return None;
    }
    let common = super::types::common_type("IN", &[std::slice::from_ref(left), items].concat()).ok()?;
    let reads_literal = items.contains(&DataType::Unknown) && !common.same_type(left);
    let is_scalar = !common.is_array() && !common.is_composite() && common != DataType::Record;
    (is_scalar && (reads_literal || is_lossy(&common) || items.iter().any(is_lossy)))
        .then(|| common.without_modifier())
}

/// `true` if the select list of a query is a single expression.
fn has_one_item(query: &ast::Query) -> bool {
    use ast::SelectItem::{ExprWithAlias, UnnamedExpr};
    let mut body = &*query.body;
    loop {
        body = match body {
            ast::SetExpr::Query(inner) => &*inner.body,
            ast::SetExpr::SetOperation { left, .. } => &**left,
            ast::SetExpr::Select(s) => {
                return matches!(s.projection[..], [UnnamedExpr(_) | ExprWithAlias { .. }]);
            }
            _ => return false,
        };
    }
}

impl Binder<'_> {
    pub(super) fn binary(
        &mut self,
        whole: &ast::Expr,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        if matches!(op, BinaryOperator::And | BinaryOperator::Or) {
            return self.connective(whole, op, cx);
        }
        // `(a, b) = (SELECT ...)` compares a row with a subquery's only row.
        if let ast::Expr::Subquery(q) = strip_nested(right)
            && match strip_nested(left) {
                ast::Expr::Tuple(_) => true,
                // The one item of a subquery may be a whole row.
                ast::Expr::Function(f) => super::func::is_row_constructor(f) && !has_one_item(q),
                _ => false,
            }
        {
            return self.row_subquery(left, op, q, cx);
        }
        let (l, r) = self.operands(left, op, right, cx)?;
        let at = self.operator_position(left, right);
        if *op == BinaryOperator::Overlaps {
            return self.overlaps(l, r, at);
        }
        let symbol = operator_symbol(op).map_err(|e| e.at(at))?;
        let schema = super::operator::operator_schema(op);
        if let Some(call) =
            self.call_over_domains(schema.as_deref(), &symbol, &[(left, &l), (right, &r)], at)?
        {
            return Ok(call);
        }
        if let Some(schema) = &schema
            && schema != "pg_catalog"
        {
            if let Some(found) = self.user_operator(Some(schema), &symbol, &[l.ty(), r.ty()]).at(at)? {
                return self.apply_operator(&found, vec![l, r], &[], at);
            }
            // Definitions name the operator of two rows by that of their first fields.
            let (x, y) = match (&l, &r) {
                (Expr::Row(a), Expr::Row(b)) => a.first().zip(b.first()).unwrap_or((&l, &r)),
                other => other,
            };
            self.check_operator_schema(schema, &symbol, &[x.ty(), y.ty()]).at(at)?;
        }
        if symbol.starts_with('*')
            && symbol.len() > 1
            && self.user_operator(None, &symbol, &[l.ty(), r.ty()]).at(at)?.is_none()
            && (l.ty().is_composite() || l.ty() == DataType::Record)
        {
            self.check_upgraded("a comparison of record images")?;
        }
        if symbol == "#=" {
            return self.populated(&l, r, at);
        }
        let compare = |b: &mut Self| b.compare_written(&symbol, (left, l), (right, r), at);
        let compared = match schema.as_deref() {
            Some("pg_catalog") => self.among_built_ins(compare)?,
            _ => compare(self)?,
        };
        self.with_key_of_ctid(compared, at)
    }

    /// Binds both operands. In a comparison, a literal under COLLATE gets its type from the other one.
    fn operands(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        cx: &mut Cx<'_, '_>,
    ) -> Result<(Expr, Expr)> {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let is_collated = |e: &ast::Expr| {
            let ast::Expr::Collate { expr, .. } = strip_nested(e) else { return false };
            matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq)
                && matches!(strip_nested(expr), ast::Expr::Value(_))
        };
        if is_collated(left) {
            let r = self.expr(right, cx)?;
            return Ok((self.compared_with(left, &r.ty(), cx)?, r));
        }
        let l = self.expr(left, cx)?;
        let r =
            if is_collated(right) { self.compared_with(right, &l.ty(), cx)? } else { self.expr(right, cx)? };
        Ok((l, r))
    }

    /// `(start, end) OVERLAPS (start, length)`
    fn overlaps(&mut self, left: Expr, right: Expr, at: u32) -> Result<Expr> {
        let mut ends = Vec::with_capacity(4);
        for side in [left, right] {
            let pair = match side {
                Expr::Row(items) => <[Expr; 2]>::try_from(items).ok(),
                _ => None,
            };
            let [from, to] = pair.ok_or_else(|| {
                let message = "wrong number of parameters on a side of OVERLAPS expression";
                SqlError::new(SqlState::SYNTAX_ERROR, message).at(at)
            })?;
            let to = match to.ty() {
                DataType::Interval => self.compare("+", from.clone(), to, at)?,
                _ => to,
            };
            ends.extend([from, to]);
        }
        self.call_named("overlaps", ends, at)
    }

    /// A comparison or other operator; rows are compared field by field.
    pub(super) fn compare(&mut self, symbol: &str, l: Expr, r: Expr, at: u32) -> Result<Expr> {
        match (l, r) {
            (Expr::Row(a), Expr::Row(b)) => self.compare_rows(symbol, a, b, at),
            (l, r) if are_rows_of_two_types(&l, &r) => self.compare_row_values(symbol, l, r, at),
            (l, r) => {
                // PostgreSQL compares arrays of one type only. Integers of any width, and strings, are taken here as well.
                let (left, right) = (l.ty(), r.ty());
                let is_mixed = left.element().zip(right.element()).is_some_and(|(a, b)| {
                    a.is_number() && b.is_number() && !a.same_type(&b) && !(a.is_integer() && b.is_integer())
                });
                if is_mixed
                    && symbol != "||"
                    && self.user_operator(None, symbol, &[left.clone(), right.clone()]).at(at)?.is_none()
                {
                    let message = format!("operator does not exist: {left} {symbol} {right}");
                    return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).with_hint("No operator matches the given name and argument types. You might need to add explicit type casts.").at(at));
                }
                self.operator(symbol, l, r, at)
            }
        }
    }

    /// The same for operands with their syntax. A cast to `record` makes a value of a row constructor, except on nodes of
    /// version 5.
    fn compare_written(
        &mut self,
        symbol: &str,
        (left, l): (&ast::Expr, Expr),
        (right, r): (&ast::Expr, Expr),
        at: u32,
    ) -> Result<Expr> {
        let has_cast = [left, right].into_iter().any(|e| matches!(strip_nested(e), ast::Expr::Cast { .. }));
        if has_cast && self.ctx.snapshot.has(meridian_types::Gate::Sql6) {
            return self.compare_fields(symbol, l, r, at);
        }
        self.compare(symbol, l, r, at)
    }

    /// The call that an operator means, its arguments cast; folded when constant.
    pub(super) fn operator(&mut self, symbol: &str, l: Expr, r: Expr, at: u32) -> Result<Expr> {
        if let Some(refusal) = self.order_of_xmin(symbol, [&l, &r]) {
            return Ok(refusal);
        }
        self.check_xmin_operands(symbol, &l, &r, at)?;
        let call = self.operator_call(symbol, vec![l, r], at)?;
        self.by_pages(call, at)
    }

    pub(super) fn prefix_operator(&mut self, symbol: &str, operand: Expr, at: u32) -> Result<Expr> {
        self.operator_call(symbol, vec![operand], at)
    }

    /// A prefix operator that may be written as `OPERATOR(schema.symbol)`.
    pub(super) fn written_prefix(&mut self, written: &str, operand: Expr, at: u32) -> Result<Expr> {
        let (schema, symbol) = super::operator::prefix_parts(written);
        if let Some(schema) = schema.map(super::operator::schema_name) {
            let types = [operand.ty()];
            if let Some(found) = self.user_operator(Some(&schema), symbol, &types).at(at)? {
                return self.apply_operator(&found, vec![operand], &[], at);
            }
            self.check_operator_schema(&schema, symbol, &types).at(at)?;
        }
        self.prefix_operator(symbol, operand, at)
    }

    fn operator_call(&mut self, symbol: &str, operands: Vec<Expr>, at: u32) -> Result<Expr> {
        let types: Vec<DataType> = operands.iter().map(Expr::ty).collect();
        if let Some(found) = self.user_operator(None, symbol, &types).at(at)? {
            return self.apply_operator(&found, operands, &[], at);
        }
        match built_in(symbol, &types) {
            Ok(function) => self.call(function, operands, at),
            Err(e) => match self.with_user_casts(&operands, at, |types| built_in(symbol, types).ok())? {
                Some((function, operands)) => self.call(function, operands, at),
                None => Err(e.at(at)),
            },
        }
    }

    /// A call of a resolved function: casts the arguments and folds constants.
    pub(super) fn call(&mut self, mut function: ResolvedFunction, args: Vec<Expr>, at: u32) -> Result<Expr> {
        if !self.has_function(function.def) {
            let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
            return Err(undefined(function.def.name, &types).at(at));
        }
        self.chose_built_in(&function, || args.iter().map(Expr::ty).collect());
        function.def = self.as_all_nodes_have(function.def);
        let mut cast = Vec::with_capacity(args.len());
        let is_text = function.result_type == DataType::Text;
        let row_type = args.iter().map(Expr::ty).find(|ty| ty.is_composite() || *ty == DataType::Record);
        for (i, (a, t)) in args.into_iter().zip(&mut function.arg_types).enumerate() {
            // Text of a value of any type: only the catalog knows the names behind `regclass` and its like.
            let formal = function.def.args.get(i).or(function.def.args.last());
            let takes_any = matches!(formal, Some(Ty::Any | Ty::AnyNonArray));
            // Only its type tells a vector from an array.
            let needs_type = |ty: DataType| {
                ty.is_oid_like() && ty != DataType::Oid
                    || matches!(ty, DataType::Int2Vector | DataType::OidVector)
                    || ty.is_composite() && ty.holds_names()
            };
            if is_text && takes_any && needs_type(a.ty()) {
                *t = DataType::Text;
                cast.push(self.coerce(a, t, CastContext::Explicit, at)?);
                continue;
            }
            let a = if is_text && takes_any { self.with_object_names(a, at)? } else { a };
            if function.def.name == "array_to_string" && a.ty().element().is_some_and(|e| e.names_objects()) {
                *t = DataType::array(DataType::Text);
                cast.push(self.coerce(a, t, CastContext::Explicit, at)?);
                continue;
            }
            // A literal that is compared with a row has the type of that row.
            if let (DataType::Record, Some(row_type)) = (&*t, &row_type)
                && a.ty() == DataType::Unknown
                && !a.as_const().is_some_and(Datum::is_null)
            {
                cast.push(self.coerce(a, row_type, CastContext::Implicit, at)?);
                continue;
            }
            cast.push(self.coerce_argument(a, t, at)?);
        }
        self.define_search_argument(function.def.name, function.def.args, &mut cast)?;
        self.collated_call(function, cast).at(at)
    }

    /// A call whose arguments have their types, or its value if they are constant.
    pub(super) fn folded(&mut self, function: ResolvedFunction, cast: Vec<Expr>) -> Expr {
        self.effects.is_costly |= function.def.is_costly();
        self.effects.reads_clock |= function.def.volatility == Volatility::Volatile
            && matches!(
                function.def.name,
                "clock_timestamp" | "timeofday" | "uuidv7" | "uuid_generate_v1" | "uuid_generate_v1mc"
            );
        let is_kept = self.keeps_setting_reads
            && !crate::ContextReads::despite_label(function.def.name, &cast).is_empty();
        if function.def.volatility == Volatility::Immutable && !function.def.is_costly() && !is_kept {
            let constants: Option<Vec<Datum>> = cast.iter().map(|a| a.as_const().cloned()).collect();
            if let Some(values) = constants
                && let Ok(v) = meridian_datum::fold(|| function.call(self.ctx.eval, &values))
                && !(function.def.expands() && FOLDED_BYTES_MAX.is_exceeded_by(v.heap_size()))
                && !self.keeps_stemming(&function, &cast, &values)
            {
                return Expr::Const(v, function.result_type.clone());
            }
        }
        Expr::Call { function: Arc::new(function), args: cast }
    }

    /// `true` if a call stems its constants differently under each version, and so must stay a call. A definition
    /// serves sessions of both versions, and a condition has to look like that of a partial index.
    fn keeps_stemming(&self, function: &ResolvedFunction, args: &[Expr], values: &[Datum]) -> bool {
        if !(self.binds_definition() || self.draft.collations.in_filter)
            || crate::ContextReads::of_stems(function.def, args).is_empty()
        {
            return false;
        }
        let [older, newer] = PostgresVersion::ALL.map(|version| {
            let eval = EvalContext::default().with_postgres_version(version);
            meridian_datum::fold(|| function.call(&eval, values)).ok()
        });
        older != newer
    }

    fn coerce_argument(&mut self, a: Expr, to: &DataType, at: u32) -> Result<Expr> {
        if *to == DataType::Record && matches!(a, Expr::Const(Datum::Null, DataType::Unknown)) {
            return Ok(Expr::null(DataType::Record));
        }
        if *to == DataType::Unknown || *to == DataType::Record {
            return self.settle(a);
        }
        // Overload resolution has already found that the cast exists.
        self.coerce(a, to, CastContext::Implicit, at)
    }

    pub(super) fn in_list(
        &mut self,
        whole: &ast::Expr,
        e: &ast::Expr,
        list: &[ast::Expr],
        negated: bool,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let at = list.first().map_or_else(|| position(whole), |f| self.operator_position(e, f));
        let left = self.expr(e, cx)?;
        let mut items = Vec::with_capacity(list.len());
        let left_type = left.ty();
        for i in list {
            items.push((self.compared_with(i, &left_type, cx)?, position(i)));
        }
        let is_constant = |(i, _): &(Expr, u32)| i.cols().is_empty();
        if !matches!(left, Expr::Row(_))
            && let Some(set) = self.in_set(&left, &items, negated, at)?
        {
            return Ok(set);
        }
        self.unify_list(&left, &mut items, cx, at)?;
        // As in PostgreSQL, a volatile operand is evaluated once for all constants, and again for each other item.
        let is_grouped = items.iter().filter(|item| is_constant(item)).count() > 1 && !left.may_copy();
        let grouped = is_grouped.then(|| self.shared(left.clone()));
        if is_grouped {
            items.sort_by_key(|item| !is_constant(item));
        }
        // The last comparison takes `left` itself, so that a chain of lists with one item copies nothing.
        let parts = std::iter::repeat_n(left, items.len())
            .zip(items)
            .map(|(left, item)| {
                let left = grouped.as_ref().filter(|_| is_constant(&item)).cloned().unwrap_or(left);
                self.compare("=", left, item.0, at)
            })
            .collect::<Result<Vec<_>>>()?;
        let found = disjunction(parts);
        Ok(if negated { negate(found) } else { found })
    }

    /// Casts the items that read no column of this query to their [common type](type_of_list).
    fn unify_list(&mut self, left: &Expr, items: &mut [(Expr, u32)], cx: &Cx<'_, '_>, at: u32) -> Result<()> {
        let left = left.ty();
        if items.len() < 2 || items.iter().all(|(item, _)| item.ty().same_type(&left)) {
            return Ok(());
        }
        let mut outer = crate::logical::ColSet::new();
        for scope in std::iter::successors(cx.scope.parent, |scope| scope.parent) {
            outer.union(&scope.from.cols());
        }
        let fixed: Vec<_> = items.iter_mut().filter(|(item, _)| item.cols().is_subset(&outer)).collect();
        let types: Vec<DataType> = fixed.iter().map(|(item, _)| item.ty()).collect();
        let Some(common) = type_of_list(&left, &types) else { return Ok(()) };
        if self.user_operator(None, "=", &[left.clone(), common.clone()]).at(at)?.is_some() {
            return Ok(());
        }
        let function = lookup_operator("=", Some(&left), &common).at(at)?;
        self.chose_built_in(&function, || vec![left.clone(), common.clone()]);
        for (item, position) in fixed {
            *item = self.coerce(item.clone(), &common, CastContext::Implicit, *position)?;
        }
        Ok(())
    }

    /// A list of constants as a set: all are cast to the left side's common type with them first.
    fn in_set(&mut self, left: &Expr, items: &[(Expr, u32)], negated: bool, at: u32) -> Result<Option<Expr>> {
        if items.len() < 2 || !items.iter().all(|(i, _)| matches!(i, Expr::Const(..))) {
            return Ok(None);
        }
        let mut types = vec![left.ty()];
        types.extend(items.iter().map(|(i, _)| i.ty()));
        let Ok(ty) = super::types::common_type("IN", &types) else { return Ok(None) };
        if self.user_operator(None, "=", &[ty.clone(), ty.clone()]).at(at)?.is_some() {
            return Ok(None);
        }
        let function = lookup_operator("=", Some(&ty), &ty).at(at)?;
        // A set compares datums, but boxes, for one, are equal if their areas are.
        if !ty.is_comparable() {
            return Ok(None);
        }
        // `regclass` and its kin compare as oids, but their literals are names.
        // Rows compare as `record`, which has no literals.
        let is_typed_row = ty.is_composite()
            && items.iter().all(|(item, _)| [&ty, &DataType::Unknown].contains(&&item.ty()));
        let named = (ty.is_oid_like() || is_typed_row).then(|| ty.clone());
        let common = ty;
        let ty = function.arg_types[0].clone();
        let input = self.coerce(left.clone(), &ty, CastContext::Implicit, at)?;
        let mut set = Vec::with_capacity(items.len());
        let mut has_null = false;
        for (i, p) in items {
            match self.coerce(i.clone(), named.as_ref().unwrap_or(&ty), CastContext::Implicit, *p)? {
                Expr::Const(Datum::Null, _) => has_null = true,
                Expr::Const(d, _) => set.push(d),
                _ => return Ok(None),
            }
        }
        self.chose_built_in(&function, || vec![left.ty(), common.without_modifier()]);
        set.sort();
        set.dedup();
        Ok(Some(Expr::InSet { input: Box::new(input), set: set.into(), has_null, negated }))
    }

    pub(super) fn between(
        &mut self,
        _whole: &ast::Expr,
        e: &ast::Expr,
        negated: bool,
        low: &ast::Expr,
        high: &ast::Expr,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let at = self.operator_position(e, low);
        if let ast::Expr::Prefixed { prefix, value: low } = low
            && prefix.value == SYMMETRIC
        {
            return self.between_symmetric(e, negated, low, high, at, cx);
        }
        let value = self.expr(e, cx)?;
        let ty = value.ty();
        let low = (low, self.compared_with(low, &ty, cx)?);
        let high = (high, self.compared_with(high, &ty, cx)?);
        let (a, b) = if negated { ("<", ">") } else { (">=", "<=") };
        let parts = vec![
            self.compare_written(a, (e, value.clone()), low, at)?,
            self.compare_written(b, (e, value), high, at)?,
        ];
        Ok(if negated { disjunction(parts) } else { conjunction(parts) })
    }

    /// As PostgreSQL has it: between the bounds in either order. Its operands are evaluated more than once.
    fn between_symmetric(
        &mut self,
        e: &ast::Expr,
        negated: bool,
        low: &ast::Expr,
        high: &ast::Expr,
        at: u32,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        self.nesting.enter_symmetric().at(at)?;
        let operands = [e, low, high].map(|o| self.expr(o, cx));
        self.nesting.leave_symmetric();
        let [value, from, to] = operands;
        let (value, low, high) = ((e, value?), (low, from?), (high, to?));
        let mut within = |a: &(&ast::Expr, Expr), b: &(&ast::Expr, Expr)| -> Result<Expr> {
            let low = self.compare_written(">=", value.clone(), a.clone(), at)?;
            let high = self.compare_written("<=", value.clone(), b.clone(), at)?;
            Ok(conjunction(vec![low, high]))
        };
        let found = disjunction(vec![within(&low, &high)?, within(&high, &low)?]);
        Ok(if negated { negate(found) } else { found })
    }

    pub(super) fn like(
        &mut self,
        _whole: &ast::Expr,
        symbol: &str,
        e: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let at = self.operator_position(e, pattern);
        let value = self.expr(e, cx)?;
        let mut pattern_expr = self.expr(pattern, cx)?;
        if let Some(escape) = escape {
            let escape = self.expr(escape, cx)?;
            pattern_expr = self.call_named("like_escape", vec![pattern_expr, escape], at)?;
        }
        self.operator(symbol, value, pattern_expr, at)
    }

    pub(super) fn similar(
        &mut self,
        _whole: &ast::Expr,
        negated: bool,
        e: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let at = self.operator_position(e, pattern);
        let value = self.expr(e, cx)?;
        let mut args = vec![self.expr(pattern, cx)?];
        if let Some(escape) = escape {
            args.push(self.expr(escape, cx)?);
        }
        let regex = self.call_named("similar_to_escape", args, at)?;
        self.operator(if negated { "!~" } else { "~" }, value, regex, at)
    }

    pub(super) fn any_all(
        &mut self,
        _whole: &ast::Expr,
        all: bool,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let at = self.operator_position(left, right);
        let symbol = operator_symbol(op).map_err(|e| e.at(at))?;
        let schema = super::operator::operator_schema(op);
        // With parentheses of its own a subquery may be an array, which stored SQL and older programs rely on.
        if let ast::Expr::Subquery(q) = right {
            return self.quantified(all, left, (schema.as_deref(), symbol.as_str()), q, at, cx);
        }
        let l = self.expr(left, cx)?;
        let mut array = self.expr(right, cx)?;
        if array.ty() == DataType::Unknown {
            let element = untyped_element(&symbol, &l.ty()).without_modifier();
            array = self.coerce(array, &DataType::array(element), CastContext::Implicit, position(right))?;
        }
        let Some(element) = array.ty().element() else {
            if let ast::Expr::Subquery(q) = strip_nested(right) {
                return self.quantified(all, left, (schema.as_deref(), symbol.as_str()), q, at, cx);
            }
            let message = "op ANY/ALL (array) requires array on right side";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        };
        // The text of a stored condition has arrays where lists were written.
        let is_list = symbol == if all { "<>" } else { "=" };
        if is_list
            && (self.resolver.stored.is_some()
                || matches!(
                    cx.clause,
                    Clause::Check | Clause::IndexPredicate | Clause::IndexExpression | Clause::Generated
                ))
            && let Expr::Array { elements, .. } = &array
            && compares_like_list(&l.ty(), &element)
        {
            let items: Vec<(Expr, u32)> = elements.iter().map(|e| (e.clone(), at)).collect();
            if let Some(set) = self.in_set(&l, &items, all, at)? {
                if self.findings.is_some() {
                    let function = lookup_operator(&symbol, Some(&l.ty()), &element).at(at)?;
                    self.chose_built_in(&function, || vec![l.ty(), element.without_modifier()]);
                }
                return Ok(set);
            }
        }
        if self.user_operator(schema.as_deref(), &symbol, &[l.ty(), element.clone()]).at(at)?.is_some() {
            return Err(
                SqlError::unsupported("an operator of one's own before ANY or ALL of an array").at(at)
            );
        }
        self.with_elements(all, &symbol, l, array, element, at)
    }

    /// A comparison with the elements of an array.
    fn with_elements(
        &mut self,
        all: bool,
        symbol: &str,
        l: Expr,
        mut array: Expr,
        element: DataType,
        at: u32,
    ) -> Result<Expr> {
        let function = lookup_operator(symbol, Some(&l.ty()), &element).at(at)?;
        if function.result_type != DataType::Bool {
            let message = "op ANY/ALL (array) requires operator to yield boolean";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        self.chose_built_in(&function, || vec![l.ty(), element.without_modifier()]);
        let left = self.coerce(l, &function.arg_types[0], CastContext::Implicit, at)?;
        if !function.arg_types[1].same_type(&element) {
            let to = DataType::array(function.arg_types[1].clone());
            array = self.coerce(array, &to, CastContext::Implicit, at)?;
        }
        let (function, left, array) = (Arc::new(function), Box::new(left), Box::new(array));
        self.ranked_by_pages(Expr::AnyAll { all, function, left, array }, None)
    }
}

/// The error for a function or an operator of an extension that was not made.
fn undefined(name: &str, types: &[DataType]) -> SqlError {
    let shown: Vec<String> = types.iter().map(|t| t.without_modifier().to_string()).collect();
    let is_function = name.starts_with(|c: char| c.is_ascii_alphabetic());
    let (message, kind) = match shown.as_slice() {
        all if is_function => (format!("function {name}({}) does not exist", all.join(", ")), "function"),
        [left, right] => (format!("operator does not exist: {left} {name} {right}"), "operator"),
        operand => (format!("operator does not exist: {name} {}", operand.join("")), "operator"),
    };
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(format!(
        "No {kind} matches the given name and argument types. You might need to add explicit type casts."
    ))
}

/// PostgreSQL's symbol of an operator.
pub(super) fn operator_symbol(op: &BinaryOperator) -> Result<String> {
    use BinaryOperator as B;
    Ok(match op {
        B::Plus => "+",
        B::Minus => "-",
        B::Multiply => "*",
        B::Divide => "/",
        B::Modulo => "%",
        B::StringConcat => "||",
        B::Gt => ">",
        B::Lt => "<",
        B::GtEq => ">=",
        B::LtEq => "<=",
        B::Eq => "=",
        B::NotEq => "<>",
        B::BitwiseOr => "|",
        B::BitwiseAnd => "&",
        B::PGBitwiseXor | B::BitwiseXor => "#",
        B::PGBitwiseShiftLeft => "<<",
        B::PGBitwiseShiftRight => ">>",
        B::PGExp => "^",
        B::PGOverlap => "&&",
        B::PGRegexMatch => "~",
        B::PGRegexIMatch => "~*",
        B::PGRegexNotMatch => "!~",
        B::PGRegexNotIMatch => "!~*",
        B::PGLikeMatch => "~~",
        B::PGILikeMatch => "~~*",
        B::PGNotLikeMatch => "!~~",
        B::PGNotILikeMatch => "!~~*",
        B::PGStartsWith => "^@",
        B::Arrow => "->",
        B::LongArrow => "->>",
        B::HashArrow => "#>",
        B::HashLongArrow => "#>>",
        B::HashMinus => "#-",
        B::AtQuestion => "@?",
        B::AtAt => "@@",
        B::Question => "?",
        B::QuestionAnd => "?&",
        B::QuestionPipe => "?|",
        B::AtArrow => "@>",
        B::ArrowAt => "<@",
        B::Custom(s) => return Ok(s.clone()),
        B::PGCustomBinaryOperator(parts) => match parts.as_slice() {
            [.., op] => return Ok(op.clone()),
            [] => return Err(SqlError::internal("an operator has a name")),
        },
        other => return Err(SqlError::unsupported(format!("operator {other}"))),
    }
    .to_owned())
}

tunable! {
    /// A larger value that a function makes of constants is made when the statement runs, since plans are kept.
    const FOLDED_BYTES_MAX: usize = 1 << 20, small = 16;
}
