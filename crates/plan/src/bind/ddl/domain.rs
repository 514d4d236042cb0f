//! CREATE, ALTER and DROP DOMAIN.

use std::sync::Arc;

use meridian_catalog::{
    DomainCheck, DomainDesc, Object, ObjectId, Part, TableRef, TypeDesc, TypeKind, quote_ident,
};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::DdlBinder;
use super::name::choose_name;
use super::user_type::{new_type, undefined_type};
use crate::bind::At;
use crate::bind::expr::position;
use crate::bind::text::Rows;
use crate::ddl::{AlterAction, AlteredDomain, Ddl, DomainColumn};
use crate::expr::Expr;
use crate::parse::{DomainChange, DomainRule, DomainSyntax, TableName};

/// How many domains may lie one beneath the other.
const DEPTH_MAX: usize = 32;

impl DdlBinder<'_> {
    pub(super) fn domain_statement(&mut self, s: &DomainSyntax) -> Result<(Ddl, &'static str)> {
        Ok(match s {
            DomainSyntax::Create { name, base, rules } => {
                (self.create_domain(name, base, rules)?, "CREATE DOMAIN")
            }
            DomainSyntax::Alter { name, change } => (self.alter_domain(name, change)?, "ALTER DOMAIN"),
            DomainSyntax::Drop { names, if_exists, cascade } => {
                (self.drop_objects(super::drop::DOMAIN, names, *if_exists, *cascade)?, "DROP DOMAIN")
            }
        })
    }

    fn create_domain(&mut self, name: &TableName, base: &ast::DataType, rules: &[DomainRule]) -> Result<Ddl> {
        let (schema, own) = self.new_type_name(name)?;
        let base = self.resolver.data_type(base)?;
        if self.ctx.snapshot.relation_of_type(&base).is_some() && self.check_storable("value", &base).is_err()
        {
            return Err(SqlError::unsupported(format!("a domain over the rows of relation {base}")));
        }
        if matches!(base, DataType::Unknown | DataType::Record | DataType::Void) {
            let message = format!("\"{base}\" is not a valid base type for a domain");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let beneath = |ty: &DataType| ty.user_type().and_then(|t| t.base()).cloned();
        if std::iter::successors(Some(base.clone()), beneath).count() > DEPTH_MAX {
            let message = format!("more than {DEPTH_MAX} domains lie one beneath the other");
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        let mut domain = DomainDesc {
            base,
            not_null: false,
            not_null_name: None,
            default: None,
            ignores_base_default: false,
            checks: Vec::new(),
        };
        let mut said_null = None;
        let mut collation = None;
        for rule in rules {
            match rule {
                DomainRule::Collate(name) => collation = self.resolver.collate_clause(name, &domain.base)?,
                DomainRule::Default(e) => {
                    if domain.default.is_some() {
                        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "multiple default expressions"));
                    }
                    domain.default = self.domain_default_text(e, &own, &domain.base)?;
                }
                DomainRule::Null | DomainRule::NotNull { .. } => {
                    let nullable = matches!(rule, DomainRule::Null);
                    if said_null.is_some_and(|said| said != nullable) {
                        let message = "conflicting NULL/NOT NULL constraints";
                        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                    }
                    said_null = Some(nullable);
                    // Since PostgreSQL 17, NOT NULL is a constraint with a name.
                    if let DomainRule::NotNull { name } = rule
                        && self.names_not_nulls()
                    {
                        if domain.not_null {
                            return Err(SqlError::new(
                                SqlState::INVALID_OBJECT_DEFINITION,
                                "redundant NOT NULL constraint definition",
                            ));
                        }
                        domain.not_null_name = Some(not_null_name(&own, &domain, name.as_deref())?);
                    }
                    domain.not_null = !nullable;
                }
                DomainRule::Check { name, condition, .. } => {
                    let check = self.domain_check(&own, &domain, name.as_deref(), condition)?;
                    domain.checks.push(check);
                }
            }
        }
        domain.default = domain.default.take().or_else(|| self.resolver.domain_default(&domain.base));
        domain.ignores_base_default = self.may_ignore_default_of(&domain.base);
        let mut ddl = new_type(schema, own, TypeKind::Domain(domain));
        if let Ddl::CreateObject(object) = &mut ddl {
            object.head_mut().notes.set_collation(meridian_catalog::Part::Whole, collation);
        }
        Ok(ddl)
    }

    /// `true` if a domain over this base can record that it does not follow the base's default.
    fn may_ignore_default_of(&self, base: &DataType) -> bool {
        base.is_domain() && self.ctx.snapshot.has(Gate::Sql6)
    }

    /// A default as it was written, once it has been found to be one of the base type.
    fn domain_default_text(&mut self, e: &ast::Expr, name: &str, base: &DataType) -> Result<Option<String>> {
        let column = crate::ddl::NewColumn::plain(name.to_owned(), base.clone());
        self.default_text(e, &column)
    }

    fn domain_check(
        &mut self,
        of: &str,
        domain: &DomainDesc,
        name: Option<&str>,
        condition: &ast::Expr,
    ) -> Result<DomainCheck> {
        let marked = self.with_cases(condition, |b| b.value_condition(condition, &domain.base))?;
        let expr = self.with_binder(|b| {
            b.define(&marked, (Rows::Domain, &DataType::Bool), |b, e| b.value_condition(e, &domain.base))
        })?;
        let is_taken = |n: &str| domain.has_constraint(n);
        let name = match name {
            Some(name) if is_taken(name) => {
                let message = format!("constraint \"{name}\" for domain \"{of}\" already exists");
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message).at(position(condition)));
            }
            Some(name) => name.to_owned(),
            None => choose_name(of, &[], "check", &is_taken),
        };
        Ok(DomainCheck { name, expr, validated: true })
    }

    fn stored_value_condition(&mut self, text: &str, base: &DataType) -> Result<Expr> {
        self.with_binder(|b| b.load(text, None, |b, e| b.value_condition(e, base)))
    }

    fn alter_domain(&mut self, name: &TableName, change: &DomainChange) -> Result<Ddl> {
        let Some(Object::Type(found)) = self.resolver.find_type(&name.parts)? else {
            return Err(undefined_type(&name.parts));
        };
        self.owner_of(found.head.id)?;
        let own = &found.head.name;
        let mut desc = TypeDesc::clone(&found);
        let not_null = found
            .not_null_name()
            .filter(|_| self.names_not_nulls() || found.domain().is_some_and(|d| d.not_null_name.is_some()));
        let is_not_null = |name: &String| not_null.as_ref() == Some(name);
        let TypeKind::Domain(domain) = &mut desc.kind else {
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("{own} is not a domain")));
        };
        let missing = |constraint: &str| {
            let message = format!("constraint \"{constraint}\" of domain \"{own}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        };
        let mut proven = None;
        match change {
            DomainChange::SetDefault(e) => {
                domain.ignores_base_default = self.may_ignore_default_of(&domain.base);
                domain.default = match e {
                    Some(e) => self.domain_default_text(e, own, &domain.base)?,
                    None if domain.ignores_base_default => None,
                    None => self.resolver.domain_default(&domain.base).map(|_| "NULL".to_owned()),
                };
            }
            DomainChange::SetNotNull(true) | DomainChange::Add(DomainRule::NotNull { .. }) => {
                if domain.not_null {
                    return Ok(Ddl::Nothing);
                }
                domain.not_null_name = match change {
                    DomainChange::Add(DomainRule::NotNull { name }) => {
                        Some(not_null_name(own, domain, name.as_deref())?)
                    }
                    _ if self.names_not_nulls() => Some(not_null_name(own, domain, None)?),
                    _ => None,
                };
                domain.not_null = true;
                let input = Box::new(Expr::column(0, domain.base.of_values()));
                proven = Some((Expr::IsNull { input, negated: true }, "(VALUE IS NOT NULL)".to_owned()));
            }
            DomainChange::SetNotNull(false) if !domain.not_null => return Ok(Ddl::Nothing),
            DomainChange::SetNotNull(false) => desc.drop_not_null(),
            DomainChange::DropConstraint { name, .. } if is_not_null(name) => desc.drop_not_null(),
            DomainChange::Validate(name) if is_not_null(name) => {
                let message = format!("constraint \"{name}\" of domain \"{own}\" is not a check constraint");
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            DomainChange::Add(DomainRule::Check { name, condition, not_valid }) => {
                let mut check = self.domain_check(own, domain, name.as_deref(), condition)?;
                check.validated = !not_valid;
                if !not_valid {
                    let bound = self.stored_value_condition(&check.expr, &domain.base)?;
                    proven = Some((bound, check.expr.clone()));
                }
                domain.checks.push(check);
            }
            DomainChange::Add(DomainRule::Null | DomainRule::Default(_) | DomainRule::Collate(_)) => {
                return Err(SqlError::unsupported("ALTER DOMAIN ADD of this constraint"));
            }
            DomainChange::DropConstraint { name, if_exists } => {
                if !domain.checks.iter().any(|c| c.name == *name) {
                    let missing = missing(name);
                    if *if_exists {
                        self.effects.notices.push(format!("{}, skipping", missing.message));
                        return Ok(Ddl::Nothing);
                    }
                    return Err(missing);
                }
                domain.checks.retain(|c| c.name != *name);
                let gone = Part::Constraint(desc.check_oid(name));
                desc.head.notes.comments.remove(&gone);
            }
            DomainChange::RenameConstraint { from, to } => {
                if domain.has_constraint(to) {
                    let message = format!("constraint \"{to}\" for domain {own} already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                if is_not_null(from) {
                    domain.not_null_name = Some(to.clone());
                } else {
                    let check =
                        domain.checks.iter_mut().find(|c| c.name == *from).ok_or_else(|| missing(from))?;
                    check.name.clone_from(to);
                }
                let (before, after) = (desc.check_oid(from), desc.check_oid(to));
                if let Some(text) = desc.head.notes.comments.remove(&Part::Constraint(before)) {
                    desc.head.notes.comments.insert(Part::Constraint(after), text);
                }
            }
            DomainChange::Validate(name) => {
                let (base, checks) = (&domain.base, &mut domain.checks);
                let check = checks.iter_mut().find(|c| c.name == *name).ok_or_else(|| missing(name))?;
                check.validated = true;
                proven = Some((self.stored_value_condition(&check.expr, base)?, check.expr.clone()));
            }
        }
        let after = Object::Type(Arc::new(desc));
        let Some((condition, text)) = proven else { return Ok(Ddl::ReplaceObject(after)) };
        let before = Object::Type(found);
        self.refuse_use_in_fields(&before)?;
        let mut columns = self.columns_of(before.id());
        for of in &mut columns {
            of.check = self.rule_on_column(&before, (&condition, &text), of)?;
        }
        Ok(Ddl::AlterDomain(Box::new(AlteredDomain { before, after, condition, columns })))
    }

    /// A domain's rule over VALUE as a condition of a table's rows, if that means the same.
    fn rule_on_column(
        &mut self,
        domain: &Object,
        (bound, rule): (&Expr, &str),
        of: &DomainColumn,
    ) -> Result<Option<AlterAction>> {
        let (snapshot, column) = (self.ctx.snapshot, &of.table.columns[of.column]);
        let mut types = std::iter::successors(Some(&column.ty), |ty| ty.user_type()?.base());
        let own = types.find(|ty| ty.user_type().is_some_and(|ty| ty.oid == domain.id().oid()));
        let collation = snapshot.column_collation(&of.table.notes, column.id, &column.ty);
        // A table's IS NOT NULL looks into the fields of a composite, and a domain's NOT NULL does not.
        let means_the_same = match bound {
            Expr::IsNull { input, .. } if matches!(**input, Expr::Column { .. }) => {
                !column.ty.of_values().is_composite()
            }
            _ => own.is_some_and(|own| snapshot.type_collation(own) == collation),
        };
        if column.ty.is_array() || column.hidden || !means_the_same {
            return Ok(None);
        }
        let mut replace = |name: &str| (name == "value").then(|| quote_ident(&column.name));
        let text = crate::with_columns_replaced(rule, &mut replace)?.unwrap_or_else(|| rule.to_owned());
        let condition = crate::plan_check(self.ctx, &self.resolver.authority(), &of.table, &text)?;
        let name = format!("{} of column {}", domain.head().name, column.name);
        Ok(Some(AlterAction::LookAtRows { name, condition, text }))
    }

    /// Stored fields of composite values, and elements of a domain of arrays, are not checked against a new rule. So
    /// the rule is refused, as in PostgreSQL.
    fn refuse_use_in_fields(&self, domain: &Object) -> Result<()> {
        fn is_within(ty: &DataType, oid: u32, is_field: bool) -> bool {
            let ty = ty.element().unwrap_or_else(|| ty.clone());
            let Some(own) = ty.user_type() else { return false };
            is_field && own.oid == oid
                || own
                    .base()
                    .is_some_and(|base| is_within(base, oid, is_field || matches!(base, DataType::Array(_))))
                || ty.fields().iter().any(|field| is_within(&field.ty, oid, true))
        }
        for table in self.ctx.snapshot.tables_holding(domain.id()) {
            if let Some(column) = table.columns.iter().find(|c| is_within(&c.ty, domain.id().oid(), false)) {
                let (domain, table, column) = (&domain.head().name, &table.name, &column.name);
                let message =
                    format!("cannot alter type \"{domain}\" because column \"{table}.{column}\" uses it");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        }
        Ok(())
    }

    /// The columns whose values are of a domain, or of one that lies on it.
    fn columns_of(&self, id: ObjectId) -> Vec<DomainColumn> {
        let is_on = |ty: &DataType| {
            let beneath = |ty: &DataType| ty.user_type().and_then(|t| t.base()).cloned();
            std::iter::successors(Some(ty.clone()), beneath)
                .any(|ty| ty.user_type().is_some_and(|t| t.oid == id.oid()))
        };
        let of_table = |table: &TableRef| {
            let columns = table.columns.iter().enumerate().filter(|(_, c)| is_on(&c.ty));
            columns
                .map(|(column, _)| DomainColumn { table: table.clone(), column, check: None })
                .collect::<Vec<_>>()
        };
        self.ctx.snapshot.tables_holding(id).flat_map(of_table).collect()
    }
}

/// The name for a domain's new NOT NULL constraint.
fn not_null_name(of: &str, domain: &DomainDesc, given: Option<&str>) -> Result<String> {
    match given {
        Some(name) if domain.has_constraint(name) => {
            let message = format!("constraint \"{name}\" for domain \"{of}\" already exists");
            Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
        }
        Some(name) => Ok(name.to_owned()),
        None => Ok(choose_name(of, &[], "not_null", &|name| domain.has_constraint(name))),
    }
}
