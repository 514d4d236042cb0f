//! Makes a [`Program`] of the body of an immutable function. `None` stands for anything that a program cannot do.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use meridian_catalog::{Authority, CatalogSnapshot, Language, Part, Returns, RoutineDesc, quote_ident};
use meridian_datum::{
    Code, DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, SqlError, SqlState, Ty, Volatility,
};
use meridian_introspection::CatalogFunction;
use meridian_types::Gate;

use super::assignment::is_untyped_literal;
use super::inline::{own_path, variables_of};
use super::program_query::{each_node, is_computed};
use super::{Binder, VariableType, plan_type};
use crate::expr::Expr;
use crate::lower::Lowerer;
use crate::needs::Need;
use crate::parse::ParsedStatement;
use crate::parse::program_bound::BoundedQuery;
use crate::planner::only_value;
use crate::routine::program::{Op, Program};
use crate::routine::syntax::{Action, Block, Declared, Level, Over, Raise, Source, Sql, Step, Target};
use crate::routine::{Routine, Variable, Variables, parse_body};
use crate::{ContextReads, PlanContext};

/// How deep programs may call each other. A recursive function exceeds this.
const CALLS_MAX: usize = 6;
/// How deep blocks, branches and loops may lie in each other.
const DEPTH_MAX: usize = 16;

impl Binder<'_> {
    /// Gives the calls in an expression their programs, where these can be made.
    pub(super) fn with_programs(&self, mut e: Expr) -> Expr {
        attach(self.ctx, &mut e, 0, &self.draft.collations.depends_on_mark);
        e
    }
}

/// Sets `depends_on_mark` if a program has cases that the mark for ASCII's changes.
fn attach(ctx: &PlanContext<'_>, e: &mut Expr, calls: usize, depends_on_mark: &Cell<bool>) {
    e.for_each_child_mut(&mut |child| attach(ctx, child, calls, depends_on_mark));
    attach_own(ctx, e, calls, depends_on_mark);
}

/// Like [`attach`], without the operands.
fn attach_own(ctx: &PlanContext<'_>, e: &mut Expr, calls: usize, depends_on_mark: &Cell<bool>) {
    match e {
        Expr::Routine { routine, .. } if calls < CALLS_MAX => {
            let made = stacker::maybe_grow(1 << 20, 8 << 20, || compile(ctx, routine, calls + 1));
            let Some((program, depends)) = made else { return };
            let routine = Arc::make_mut(routine);
            routine.program = Some(Arc::new(program));
            // Otherwise the call is the same as that of a query, which an index can then serve.
            routine.has_unicode_cases &= depends;
            depends_on_mark.set(depends_on_mark.get() || depends);
        }
        Expr::Session { function: CatalogFunction::RegroleIn, args } if calls > 0 => {
            *e = role_named(ctx.snapshot, std::mem::take(args));
        }
        _ => {}
    }
}

/// `true` if the expression calls a function that has no program.
pub(super) fn lacks_program(e: &Expr) -> bool {
    e.any(&mut |e| matches!(e, Expr::Routine { routine, .. } if routine.program.is_none()))
}

/// `true` if the names in a function's body mean the same under other SET clauses.
pub(super) fn is_same_under(
    snapshot: &CatalogSnapshot,
    desc: &RoutineDesc,
    settings: &[(String, String)],
) -> bool {
    let eval = EvalContext::default();
    // Programs have no equality of their own, but their printed form has every function, type and constant.
    let printed = |settings: &[(String, String)]| {
        let routine =
            Routine::new(Arc::new(RoutineDesc { settings: settings.to_vec(), ..desc.clone() }), None);
        let made = stacker::maybe_grow(1 << 20, 8 << 20, || {
            compile(&PlanContext::fixed(snapshot, &eval), &routine, 1)
        });
        made.map(|(program, _)| format!("{program:?}"))
    };
    matches!(desc.returns, Returns::Value(_))
        && printed(settings).is_some_and(|new| Some(new) == printed(&desc.settings))
}

/// A cast to `regrole`, which Supabase has in a generated column. Writers have no catalog, so the roles are an argument.
fn role_named(snapshot: &CatalogSnapshot, mut args: Vec<Expr>) -> Expr {
    static FIND: FunctionDef = FunctionDef {
        name: "regrole",
        args: &[Ty::Text, Ty::Record],
        variadic: false,
        result: Ty::Any,
        strict: true,
        volatility: Volatility::Stable,
        eval: Code::Plain(|_, args| {
            let name = args[0].expect_str().unwrap_or_default().trim();
            let quoted = name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
            let name = quoted.map_or_else(|| name.to_ascii_lowercase(), |name| name.replace("\"\"", "\""));
            let Datum::Record(roles) = &args[1] else { return Err(SqlError::internal("roles are a record")) };
            let found =
                roles.chunks(2).find(|role| role[0].expect_str() == Some(&*name)).map(|role| role[1].clone());
            found.ok_or_else(|| {
                SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
            })
        }),
        kernel: None,
        extension: "",
    };
    let roles =
        snapshot.roles().iter().flat_map(|role| [role.name.as_str().into(), Datum::Int(role.id.0.into())]);
    args.push(Expr::Const(Datum::Record(roles.collect()), DataType::Record));
    let (arg_types, result_type) =
        (args.iter().map(Expr::ty).collect(), CatalogFunction::RegroleIn.result_type());
    Expr::Call { function: Arc::new(ResolvedFunction { def: &FIND, arg_types, result_type }), args }
}

/// The program, and `true` if it depends on the mark for ASCII's cases.
fn compile(ctx: &PlanContext<'_>, routine: &Routine, calls: usize) -> Option<(Program, bool)> {
    let desc = &routine.desc;
    if desc.returns_set
        || routine.has_outputs()
        || desc.settings.iter().any(|(name, _)| name != "search_path")
    {
        return None;
    }
    let schema = ctx.snapshot.schema_by_id(desc.head.schema)?;
    let path = own_path(desc).unwrap_or_else(|| vec![schema.name.clone(), "public".to_owned()]);
    let unquoted_body = crate::routine::BodyNames::of(desc);
    let database = &ctx.snapshot.database_by_id(schema.database)?.name;
    let ctx = PlanContext { database, search_path: &path, unquoted_body, ..ctx.clone() };
    let variables = variables_of(desc, routine.collation);
    let owner = Authority::of(ctx.snapshot, &desc.head.owner, ctx.database, true);
    let may_query =
        desc.volatility == meridian_catalog::RoutineVolatility::Immutable && ctx.snapshot.has(Gate::Sql5);
    let mut compiler = Compiler {
        ctx,
        owner,
        calls,
        depth: 0,
        result: routine.result.clone(),
        variables,
        blocks: Vec::new(),
        has_unicode_cases: routine.has_unicode_cases,
        depends_on_mark: Cell::new(false),
        reads: Cell::default(),
        uses: RefCell::default(),
        may_query,
    };
    let op = match desc.language {
        Language::Sql => {
            Op::Return(compiler.query_value(&desc.code(), Some(&routine.result), Taken::FirstRow)?)
        }
        Language::PlPgSql => compiler.block(&parse_body(&desc.body).ok()?)?,
        Language::C => return None,
    };
    let program = Program {
        variables: compiler.variables.0[0].values.len(),
        ops: vec![op],
        reads: compiler.reads.get(),
        uses: compiler.uses.take(),
    };
    Some((program, compiler.depends_on_mark.get()))
}

/// `true` if writers can run the function without a session.
pub(super) fn only_computes(snapshot: &CatalogSnapshot, desc: &meridian_catalog::RoutineDesc) -> bool {
    let eval = meridian_datum::EvalContext::default();
    let made =
        || compile(&PlanContext::fixed(snapshot, &eval), &Routine::new(Arc::new(desc.clone()), None), 1);
    matches!(desc.returns, meridian_catalog::Returns::Value(_))
        && stacker::maybe_grow(1 << 20, 8 << 20, made).is_some()
}

/// The effect of leaving a block.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ends {
    Block,
    Loop,
    Round,
}

/// How a body takes the value of a query.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Taken {
    /// From its only row.
    Value,
    /// The same on the right of `:=`, where a literal has the variable's type.
    Assigned,
    /// From the first of its rows.
    FirstRow,
}

struct Compiler<'a> {
    ctx: PlanContext<'a>,
    /// No role is at hand when a program runs, so it may call only what its owner may.
    owner: Authority,
    calls: usize,
    depth: usize,
    result: DataType,
    /// One row. Variables whose block has ended stay in it without a name.
    variables: Variables,
    /// The blocks around this place with their labels. A block's number is its place here.
    blocks: Vec<(Ends, Option<String>)>,
    has_unicode_cases: bool,
    depends_on_mark: Cell<bool>,
    reads: Cell<ContextReads>,
    uses: RefCell<Vec<meridian_catalog::ObjectId>>,
    /// `false` while older nodes, which run no queries in programs, may write rows.
    may_query: bool,
}

impl Compiler<'_> {
    /// The value of an expression of PL/pgSQL, as a query that must not have several rows.
    fn query(&self, text: &str, to: Option<&DataType>) -> Option<Expr> {
        self.query_value(text, to, Taken::Value)
    }

    /// The value of a query that reads no table.
    fn query_value(&self, text: &str, to: Option<&DataType>, taken: Taken) -> Option<Expr> {
        BoundedQuery::parse(text).ok()??.bind(|statement| self.statement_value(statement, text, to, taken))
    }

    /// The same for a parsed query, on a stack that has room for it.
    fn statement_value(
        &self,
        statement: &ParsedStatement,
        text: &str,
        to: Option<&DataType>,
        taken: Taken,
    ) -> Option<Expr> {
        let types = self.variables.types();
        let ctx = PlanContext { param_types: &types, variables: &self.variables, ..self.ctx.clone() };
        let mut binder = Binder::new(&ctx, text);
        binder.draft.collations.in_unmarked_body = self.has_unicode_cases;
        binder.draft.inlines_ctes = true;
        let mut value = match only_value(statement) {
            Some(value) => binder.value(value, &self.variables).ok()?,
            None => binder.first_value(
                statement.query().filter(|_| self.may_query)?,
                &self.variables,
                taken == Taken::FirstRow,
            )?,
        };
        if let Some(to) = to {
            let is_literal = taken == Taken::Assigned
                && only_value(statement).is_some_and(|e| is_untyped_literal(e, &value));
            value = binder.assign_in_routine(value, to, is_literal).ok()?;
        }
        let is_denied = binder.effects.needs.iter().any(|need| matches!(need, Need::On(id, wanted) if !self.owner.may(ctx.snapshot, *id, Part::Whole).has(*wanted)));
        let is_unfit = (value.has_subquery() && !self.may_query) || !binder.draft.ctes.is_empty();
        if is_denied || is_unfit || !value.may_copy() || binder.effects.time_dependent {
            return None;
        }
        self.depends_on_mark.set(self.depends_on_mark.get() || binder.draft.collations.depends_on_mark.get());
        let (cols, is_query) = (binder.draft.new_cols(types.len()), value.has_subquery());
        let (mut reads, mut needs_more) = (self.reads.get(), false);
        each_node(&mut value, &mut |e| {
            attach_own(&self.ctx, e, self.calls, &self.depends_on_mark);
            reads = reads.with(ContextReads::of_node(e));
            // A literal was read in a zone. A series or an aggregate may use one too.
            if e.as_const().map_or(is_query, |value| !value.is_null()) && e.ty() != DataType::Record {
                reads = reads.with(ContextReads::of_literal(&e.ty()));
            }
            match e {
                Expr::Param { index, ty } if *index < cols.len() => {
                    *e = Expr::column(cols[*index], ty.clone())
                }
                Expr::Param { .. } | Expr::Session { .. } => needs_more = true,
                Expr::Routine { routine, .. } => {
                    needs_more |= routine.program.is_none();
                    self.uses.borrow_mut().extend(routine.program.iter().flat_map(|program| &program.uses));
                }
                Expr::Unplanned(u) => needs_more |= !is_computed(&u.rel),
                _ => {}
            }
        });
        self.reads.set(reads);
        self.uses.borrow_mut().extend(&binder.effects.uses);
        self.uses.borrow_mut().extend(binder.resolver.types_used.take());
        if needs_more { None } else { Lowerer::new(ctx.snapshot).expr_over(&value, &cols).ok() }
    }

    fn value(&self, text: &str, to: &DataType) -> Option<Expr> {
        self.query(&format!("SELECT {text}"), Some(to))
    }

    fn find(&self, name: &str) -> Option<(usize, &Variable)> {
        self.variables.0[0].values.iter().enumerate().find(|(_, v)| *v.name == *name)
    }

    /// Adds a variable, which hides another of its name.
    fn declare(&mut self, name: &str, ty: DataType, first: Expr) -> Op {
        let all = &mut self.variables.0[0].values;
        all.iter_mut().filter(|v| *v.name == *name).for_each(|v| v.name = "".into());
        let collation = all.first().and_then(|parameter| parameter.collation);
        all.push(Variable { name: name.into(), ty, is_bare: true, collation });
        Op::Set(all.len() - 1, first)
    }

    /// Declares a variable that a loop needs for itself, and returns its name in SQL.
    fn helper(&mut self, text: &str, to: Option<&DataType>, ops: &mut Vec<Op>) -> Option<String> {
        let value = self.query(&format!("SELECT {text}"), to)?;
        let name = format!(" {}", self.variables.0[0].values.len());
        ops.push(self.declare(&name, value.ty(), value));
        Some(quote_ident(&name))
    }

    fn assign(&self, target: &Target, query: &str, taken: Taken) -> Option<Op> {
        let ([name], []) = (&*target.path, &*target.subscripts) else { return None };
        let (at, variable) = self.find(name)?;
        Some(Op::Set(at, self.query_value(query, Some(&variable.ty), taken)?))
    }

    /// Makes a block. Its declarations end with it.
    fn within(
        &mut self,
        ends: Ends,
        label: Option<&String>,
        make: impl FnOnce(&mut Self) -> Option<Vec<Op>>,
    ) -> Option<Op> {
        let outer = self.variables.0[0].values.clone();
        self.blocks.push((ends, label.cloned()));
        let ops = make(self)?;
        self.blocks.pop();
        for (at, variable) in self.variables.0[0].values.iter_mut().enumerate() {
            variable.name = outer.get(at).map_or_else(|| "".into(), |known| known.name.clone());
        }
        Some(Op::Block(self.blocks.len(), ops, Vec::new()))
    }

    fn block(&mut self, block: &Block) -> Option<Op> {
        self.within(Ends::Block, block.label.as_ref(), |c| {
            let mut ops = Vec::new();
            for d in &block.declarations {
                let Declared::Variable { ty, not_null: false, value, collation: None, .. } = &d.what else {
                    return None;
                };
                if super::plan_type_collation(&c.ctx, ty).is_some() {
                    return None;
                }
                let VariableType::Value(ty) = plan_type(&c.ctx, ty).ok()? else { return None };
                c.uses.borrow_mut().extend(ty.user_type().map(|own| meridian_catalog::ObjectId(own.oid)));
                let first = match value {
                    Some(sql) => c.value(&sql.text, &ty)?,
                    // A domain may refuse NULL.
                    None if ty.is_domain() => c.value("NULL", &ty).unwrap_or_else(|| Expr::null(ty.clone())),
                    None => Expr::null(ty.clone()),
                };
                ops.push(c.declare(&d.name, ty, first));
            }
            let handlers = block
                .handlers
                .iter()
                .map(|h| Some((h.conditions.clone(), c.steps(&h.steps)?)))
                .collect::<Option<_>>()?;
            ops.push(Op::Block(c.blocks.len() - 1, c.steps(&block.steps)?, handlers));
            Some(ops)
        })
    }

    fn steps(&mut self, steps: &[Step]) -> Option<Vec<Op>> {
        if self.depth == DEPTH_MAX {
            return None;
        }
        self.depth += 1;
        let ops = steps.iter().map(|step| self.action(&step.action)).collect();
        self.depth -= 1;
        ops
    }

    fn branches(&mut self, branches: &[(Sql, Vec<Step>)], otherwise: Vec<Op>) -> Option<Op> {
        let bound = branches
            .iter()
            .map(|(when, steps)| Some((self.value(&when.text, &DataType::Bool)?, self.steps(steps)?)));
        bound.chain([Some((Expr::bool(true), otherwise))]).collect::<Option<_>>().map(Op::If)
    }

    fn when(&self, condition: &str, op: Op) -> Option<Op> {
        Some(Op::If(vec![(self.value(condition, &DataType::Bool)?, vec![op])]))
    }

    fn action(&mut self, action: &Action) -> Option<Op> {
        match action {
            Action::Null => Some(Op::If(Vec::new())),
            Action::Block(block) => self.block(block),
            Action::Assign(target, value) => {
                self.assign(target, &format!("SELECT {}", value.text), Taken::Assigned)
            }
            Action::Sql { source: Source::Text(sql), into: Some(into), .. } if into.targets.len() == 1 => {
                // A query gives its first row, and STRICT would have to count them.
                self.assign(&into.targets[0], &sql.text, Taken::FirstRow)
                    .filter(|op| !(into.is_strict && matches!(op, Op::Set(_, value) if value.has_subquery())))
            }
            Action::If(branches, otherwise) => {
                let otherwise = self.steps(otherwise)?;
                self.branches(branches, otherwise)
            }
            Action::Case { variable, value, branches, otherwise } => self.within(Ends::Block, None, |c| {
                let value = c.query(&format!("SELECT {}", value.text), None)?;
                let otherwise = match otherwise {
                    Some(steps) => c.steps(steps)?,
                    None => vec![fail(SqlState::CASE_NOT_FOUND, "case not found")],
                };
                Some(vec![c.declare(variable, value.ty(), value), c.branches(branches, otherwise)?])
            }),
            Action::Loop { label, over, steps } => self.within(Ends::Loop, label.as_ref(), |c| {
                let mut ops = Vec::new();
                let mut round = c.loop_head(over, &mut ops)?;
                round.push(c.within(Ends::Round, label.as_ref(), |c| c.steps(steps))?);
                ops.push(Op::Loop(round));
                Some(ops)
            }),
            Action::Leave { goes_on, label, when } => {
                let block = self.blocks.iter().rposition(|(ends, own)| {
                    (*ends == Ends::Round) == *goes_on
                        && if label.is_some() { own == label } else { *ends != Ends::Block }
                })?;
                self.when(when.as_ref().map_or("true", |when| &when.text), Op::Leave(block))
            }
            Action::Return(Some(value)) => self.value(&value.text, &self.result).map(Op::Return),
            Action::Raise(raise) => self.raise(raise),
            _ => None,
        }
    }

    /// The start of each round of a loop. Steps that run once go to `ops`.
    fn loop_head(&mut self, over: &Over, ops: &mut Vec<Op>) -> Option<Vec<Op>> {
        let (leave, int) = (Op::Leave(self.blocks.len() - 1), DataType::Int4);
        let counter = self.variables.0[0].values.len();
        let rounds = self.helper("0", Some(&DataType::Int8), ops)?;
        let count = Op::Set(counter, self.value(&format!("{rounds} + 1"), &DataType::Int8)?);
        Some(match over {
            Over::Forever => Vec::new(),
            Over::While(holds) => vec![self.when(&format!("({}) IS NOT TRUE", holds.text), leave)?],
            Over::Numbers { variable, first, last, by, is_reverse } => {
                let first = self.helper(&first.text, Some(&int), ops)?;
                let last = self.helper(&last.text, Some(&int), ops)?;
                let by = self.helper(by.as_ref().map_or("1", |by| &by.text), Some(&int), ops)?;
                let is_null = format!("{first} IS NULL OR {last} IS NULL OR {by} IS NULL");
                ops.push(self.when(
                    &is_null,
                    fail(SqlState::NULL_VALUE_NOT_ALLOWED, "bound of FOR loop cannot be null"),
                )?);
                let message = "BY value of FOR loop must be greater than zero";
                ops.push(self.when(&format!("{by} <= 0"), fail(SqlState::INVALID_PARAMETER_VALUE, message))?);
                let (sign, past) = if *is_reverse { ('-', '<') } else { ('+', '>') };
                let next = format!("{first} {sign} {rounds} * {by}");
                let (end, next) =
                    (self.when(&format!("{next} {past} {last}"), leave)?, self.value(&next, &int)?);
                vec![end, self.declare(variable, int, next), count]
            }
            Over::Elements { targets, slice: 0, array } => {
                let ([target], array) = (&targets[..], self.helper(&array.text, None, ops)?) else {
                    return None;
                };
                let refusal = fail(SqlState::NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null");
                ops.push(self.when(&format!("{array} IS NULL"), refusal)?);
                let flat = self.helper(&format!("ARRAY(SELECT pg_catalog.unnest({array}))"), None, ops)?;
                let end = self.when(&format!("{rounds} = pg_catalog.cardinality({flat})"), leave)?;
                vec![end, count, self.assign(target, &format!("SELECT {flat}[{rounds}]"), Taken::Value)?]
            }
            _ => return None,
        })
    }

    fn raise(&self, raise: &Raise) -> Option<Op> {
        let Raise { level: Level::Exception, format: Some(format), condition: None, .. } = raise else {
            return None;
        };
        let mut arguments = raise.arguments.iter().map(|a| format!("coalesce(({})::text, '<NULL>')", a.text));
        let mut parts = Vec::new();
        for piece in format.replace("%%", "\0").split('%') {
            parts.push(format!("'{}'", piece.replace('\0', "%").replace('\'', "''")));
            parts.extend(arguments.next());
        }
        let message = self.value(&parts.join(" || "), &DataType::Text)?;
        raise.options.is_empty().then_some(Op::Raise(SqlState::RAISE_EXCEPTION, message))
    }
}

fn fail(state: SqlState, message: &str) -> Op {
    Op::Raise(state, Expr::Const(message.into(), DataType::Text))
}
