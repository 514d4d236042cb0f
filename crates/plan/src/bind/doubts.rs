//! Finds the stored definitions that an earlier release has left broken, or with a meaning that depends on the session.

use meridian_catalog::{
    CatalogSnapshot, ColumnDesc, DatabaseId, Head, Object, SchemaId, Sql, TableRef, quote_ident,
};
use meridian_datum::{DateOrder, DateStyle, EvalContext, Observed, Result, SqlError, SqlState, TimeZone};

use super::expr::{Clause, Cx};
use super::scope::Scope;
use super::text::{Findings, body_findings};
use super::{Binder, stored};
use crate::PlanContext;
use crate::planner::{DEEP_STACK, contain};

/// A definition that its owner should create again.
#[derive(Debug)]
pub struct Doubt {
    /// The table, view, domain or routine that has it, with its schema.
    pub object: String,
    /// As in `check` or `policy`.
    pub kind: &'static str,
    /// The name of the part, or else of the object.
    pub name: String,
    /// The setting that its meaning depends on; `guessed`, `renames` or `invalid` otherwise.
    pub reason: &'static str,
    /// For `invalid`, the error that its users get.
    pub error: Option<String>,
}

/// The doubtful definitions of a database. `check` is called between objects, and may end the search.
///
/// # Errors
/// Those of `check`.
pub fn doubtful_definitions(
    snapshot: &CatalogSnapshot,
    database: DatabaseId,
    check: &dyn Fn() -> Result<()>,
) -> Result<Vec<Doubt>> {
    let schemas: Vec<_> = snapshot.schemas().filter(|schema| schema.database == database).collect();
    let mut survey = Survey {
        snapshot,
        database: snapshot.database_by_id(database).map_or("", |own| own.name.as_str()),
        all_schemas: Vec::new(),
        object: String::new(),
        doubts: Vec::new(),
    };
    // Views within views need the planner's large stack.
    stacker::grow(DEEP_STACK, || {
        for schema in &schemas {
            survey.all_schemas = schemas.iter().map(|any| any.name.clone()).collect();
            survey.all_schemas.sort_by_key(|name| *name != schema.name);
            for table in snapshot.tables_in(schema.id) {
                check()?;
                survey.table(table);
            }
            for object in snapshot.objects_in(schema.id) {
                check()?;
                survey.object(object);
            }
        }
        Ok::<_, SqlError>(())
    })?;
    Ok(survey.doubts)
}

/// The outcome of binding a definition once.
struct Reading {
    /// The values of its untyped literals of dates and times.
    times: Vec<String>,
    /// A bare name was taken for a user's function or operator.
    has_guessed: bool,
    /// See [`super::stray_marks`].
    has_stray_marks: bool,
}

impl Reading {
    fn of<T>(ctx: &PlanContext<'_>, bind: impl FnOnce(&mut Binder<'_>) -> Result<T>) -> Result<Reading> {
        let mut binder = Binder::new(ctx, "");
        // The bodies of functions are no part of the definition.
        binder.keeps_calls = true;
        let (_, findings) = binder.with_findings(bind)?;
        binder.params.refuse_any()?;
        Ok(Reading {
            times: findings.times(),
            has_guessed: binder.resolver.has_guessed,
            has_stray_marks: false,
        })
    }

    fn of_text(findings: impl IntoIterator<Item = Findings>) -> Reading {
        Reading {
            times: findings.into_iter().flat_map(|own| own.times()).collect(),
            has_guessed: false,
            has_stray_marks: false,
        }
    }
}

struct Survey<'a> {
    snapshot: &'a CatalogSnapshot,
    database: &'a str,
    /// Begins with the object's own schema, because tenants' schemas have objects of the same names.
    all_schemas: Vec<String>,
    /// The name of the object that is being examined.
    object: String,
    doubts: Vec<Doubt>,
}

impl Survey<'_> {
    fn begin(&mut self, schema: SchemaId, name: &str) {
        let schema = self.snapshot.schema_by_id(schema).map_or("", |schema| schema.name.as_str());
        self.object = format!("{}.{}", quote_ident(schema), quote_ident(name));
    }

    fn table(&mut self, table: &TableRef) {
        self.begin(table.schema, &table.name);
        for check in &table.checks {
            self.examine("check", &check.name, &|ctx| {
                Reading::of(ctx, |b| b.table_condition(table, &check.expr))
            });
        }
        for column in table.columns.iter().filter(|c| c.default.is_some() && !c.generated) {
            self.examine("default", &column.name, &|ctx| Reading::of(ctx, |b| b.default_of(table, column)));
        }
        for trigger in table.notes.triggers.iter().filter(|trigger| trigger.condition.is_some()) {
            let bind = |ctx: &PlanContext<'_>| Reading::of(ctx, |b| b.trigger_condition(table, trigger));
            self.examine("trigger", &trigger.name, &bind);
        }
        for policy in &table.notes.security.policies {
            self.examine("policy", &policy.name, &|ctx| {
                let texts = policy.using.iter().chain(&policy.check);
                let all = texts.map(|sql| Binder::new(ctx, "").kept_findings(sql, table).map(|own| *own));
                all.collect::<Result<Vec<_>>>().map(Reading::of_text)
            });
        }
        if let Some(materialized) = &table.materialized {
            self.query("materialized view", &table.name, &materialized.query);
        }
        self.computed(table);
    }

    /// Indexes and generated columns are always bound with fixed settings, so they can only be invalid.
    fn computed(&mut self, table: &TableRef) {
        let snapshot = self.snapshot;
        let runnable = |exprs: Vec<crate::Expr>| match exprs.iter().any(super::program::lacks_program) {
            true => {
                Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, "the body of its function cannot be run"))
            }
            false => Ok(()),
        };
        for index in &table.indexes {
            let bind = || {
                let mut all = stored::index_expressions(snapshot, table, index)?;
                all.extend(stored::index_predicate(snapshot, table, index)?);
                runnable(all)
            };
            if let Err(error) = contain(bind) {
                self.note("index", &index.name, "invalid", Some(error));
            }
        }
        for (ordinal, ColumnDesc { name, .. }) in
            table.columns.iter().enumerate().filter(|(_, c)| c.generated)
        {
            if let Err(error) =
                contain(|| runnable(vec![stored::generated_column(snapshot, table, ordinal)?]))
            {
                self.note("column", name, "invalid", Some(error));
            }
        }
    }

    fn object(&mut self, object: &Object) {
        let head = object.head();
        self.begin(head.schema, &head.name);
        match object {
            Object::View(view) => {
                self.query("view", &head.name, &view.query);
                for column in &view.columns {
                    self.default(head, &column.name, column.default.as_deref());
                }
            }
            Object::Type(ty) => {
                let Some(domain) = ty.domain() else { return };
                self.default(head, &head.name, domain.default.as_deref());
                for check in &domain.checks {
                    self.examine("check", &check.name, &|ctx| {
                        Reading::of(ctx, |b| {
                            b.load(&check.expr, Some(head.id), |b, e| b.value_condition(e, &domain.base))
                        })
                    });
                }
            }
            Object::Routine(routine) => {
                for parameter in &routine.parameters {
                    self.default(head, &parameter.name, parameter.default.as_deref());
                }
                if routine.atomic.is_some() {
                    self.examine("body", &head.name, &|ctx| {
                        body_findings(ctx, routine).map(Reading::of_text)
                    });
                }
            }
            _ => {}
        }
    }

    fn default(&mut self, of: &Head, name: &str, text: Option<&str>) {
        let Some(text) = text else { return };
        self.examine("default", name, &|ctx| {
            Reading::of(ctx, |b| {
                b.load(text, Some(of.id), |b, e| b.expr(e, &mut Cx::new(&Scope::default(), Clause::Default)))
            })
        });
    }

    fn query(&mut self, kind: &'static str, name: &str, sql: &Sql) {
        self.examine(kind, name, &|ctx| {
            let mut binder = Binder::new(ctx, "");
            binder.defining().load_query(sql, |b, query| {
                b.resolver.stray_marks = Some(Box::default());
                let (_, findings) = b.with_findings(|b| b.query(query, &Scope::default()))?;
                let has_stray_marks = b.resolver.stray_marks.as_ref().is_some_and(|strays| strays.any);
                Ok(Reading { has_stray_marks, ..Reading::of_text([*findings]) })
            })
        });
    }

    /// Binds a definition under different settings, and notes those that change its meaning.
    fn examine(
        &mut self,
        kind: &'static str,
        name: &str,
        bind: &dyn Fn(&PlanContext<'_>) -> Result<Reading>,
    ) {
        let read = |eval: &EvalContext, search_path: &[String]| {
            let ctx = PlanContext {
                database: self.database,
                search_path,
                ..PlanContext::fixed(self.snapshot, eval)
            };
            contain(|| bind(&ctx))
        };
        let usual = EvalContext::new(TimeZone::Utc, 0, 0);
        let ordered = |order: DateOrder| {
            let mut eval = EvalContext::new(TimeZone::Utc, 0, 0);
            eval.date_style = Observed::new(DateStyle { order, ..DateStyle::default() });
            eval
        };
        let (mut reasons, mut path) = (Vec::new(), &[][..]);
        let first = read(&usual, path).or_else(|_| {
            reasons.push("search_path");
            path = &self.all_schemas;
            read(&usual, path)
        });
        let first = match first {
            Ok(first) => first,
            Err(error) => {
                // A literal such as '31/12/2020' works in the sessions that have its order of fields.
                let is_valid = |path: &[String]| {
                    [DateOrder::Dmy, DateOrder::Ymd]
                        .into_iter()
                        .any(|order| read(&ordered(order), path).is_ok())
                };
                if is_valid(&[]) {
                    reasons.clear();
                } else if !is_valid(path) {
                    return self.note(kind, name, "invalid", Some(error));
                }
                reasons.push("DateStyle");
                for reason in reasons {
                    self.note(kind, name, reason, None);
                }
                return;
            }
        };
        reasons.extend((first.has_guessed && path.is_empty()).then_some("guessed"));
        reasons.extend(first.has_stray_marks.then_some("renames"));
        if !first.times.is_empty() {
            let zoned = EvalContext::new(TimeZone::parse("+5").expect("an offset is a zone"), 0, 0);
            for (setting, eval) in [("TimeZone", zoned), ("DateStyle", ordered(DateOrder::Dmy))] {
                if !read(&eval, path).is_ok_and(|again| again.times == first.times) {
                    reasons.push(setting);
                }
            }
        }
        reasons.into_iter().for_each(|reason| self.note(kind, name, reason, None));
    }

    fn note(&mut self, kind: &'static str, name: &str, reason: &'static str, error: Option<SqlError>) {
        let (object, error) = (self.object.clone(), error.map(|error| error.message.to_string()));
        self.doubts.push(Doubt { object, kind, name: name.to_owned(), reason, error });
    }
}
