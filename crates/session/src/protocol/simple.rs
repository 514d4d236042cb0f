//! Finds the plan for a query string of one statement. A template is the text with parameters in place of its literals.
//!
//! ```text
//!   text --known?--> plan
//!     | no
//!     v
//!   template --known?--> plan, with the literals as parameters
//!     | no
//!     +-- came before --> parse, parametrise, plan; kept if it is a point statement
//!     v
//!   parse, plan; kept by text
//! ```
//!
//! Only point statements are cached by template, because their plans do not depend on the literals. Larger statements
//! gain more from estimates than planning costs. If a template does not fit (a literal of the wrong type, a changed
//! catalog), the original text is planned. So a template never changes a result, an error or its position.

use std::sync::Arc;

use meridian_datum::{DataType, Datum, SqlError, SqlState, parse_text};
use meridian_plan::{Literal, ParsedStatement, StatementPlan, Template};
use meridian_tuning::{shortcut, tunable};

use crate::cache::{self, CachedPlan};
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::journal::Call;

tunable! {
    /// The use of a template at which it is planned. Its uses are counted only up to two.
    const TEMPLATE_USES_MIN: u8 = 2, eager = 1;
}

shortcut! {
    /// Texts that differ only in their literals share a plan.
    const TEMPLATES;
}

/// The contents of a query string.
pub(crate) enum Query {
    Empty,
    One(Call),
    Several(Vec<Arc<ParsedStatement>>),
}

/// `false` if a literal's value depends on a modifier that a parameter lacks: `'30'` is 30 days in an `interval day`.
fn is_read_by_type_alone(ty: &DataType) -> bool {
    let ty = ty.base();
    ty.element()
        .map_or_else(|| ty.of_values() != DataType::Interval, |element| is_read_by_type_alone(&element))
}

impl Session {
    /// Finds or makes the plan of a single statement. Several statements are only parsed.
    pub(crate) async fn prepare_simple(&mut self, text: Arc<str>) -> Result<Query, SqlError> {
        let text = self.client.conforming(text)?;
        let sql = &*text;
        if let Some((_, plan)) = self.cached(&text, &[]) {
            return self.call_without_values(plan).map(Query::One);
        }
        // A job stores the text of its statement, and a template has that of an earlier one.
        let template = Template::of(sql)
            .filter(|_| !self.client.settings.effective().partitions_dml && TEMPLATES.is_allowed());
        if let Some(template) = &template
            && let Some(found) = self.by_template(template, &text)
        {
            return Ok(Query::One(found));
        }
        let mut statements: Vec<Arc<ParsedStatement>> = self
            .client
            .parse_text(sql)
            .map_err(|e| self.txn.unless_failed(e))?
            .into_iter()
            .map(Arc::new)
            .collect();
        if statements.len() > 1 {
            return Ok(Query::Several(statements));
        }
        let Some(parsed) = statements.pop() else { return Ok(Query::Empty) };
        self.load_past_catalog(&parsed).await?;
        if let Some(template) = &template
            && let Some(found) = self.plan_template(template, &parsed, &text)
        {
            return Ok(Query::One(found));
        }
        let plan = self.plan(&parsed, &[]).map_err(|e| self.txn.unless_failed(e))?;
        let is_passing = template.as_ref().is_some_and(|template| self.plans.is_passing(&template.text, sql));
        // A template's plan would bind every partition, and the literals rule out most.
        if let Some(template) =
            template.filter(|_| crate::custom::has_many_partitions(&plan, &self.snapshot()))
        {
            self.plans.mark_unfit(&template.text);
        }
        let plan = if is_passing { Arc::new(plan) } else { self.cache_plan(&text, &[], &parsed, plan) };
        self.call_without_values(plan).map(Query::One)
    }

    /// Refuses a statement with parameters, for which a query string has no values. A plain EXPLAIN needs none.
    pub(super) fn call_without_values(&self, plan: Arc<CachedPlan>) -> Result<Call, SqlError> {
        let count = plan.planned.param_types.len();
        if count == 0 || matches!(&plan.planned.plan, StatementPlan::Explain(explain) if !explain.analyze) {
            return Ok(Call::described(plan, Vec::new()));
        }
        let error = SqlError::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${count}"));
        Err(self.txn.unless_failed(error))
    }

    fn by_template(&mut self, template: &Template, text: &Arc<str>) -> Option<Call> {
        let key: Arc<str> = template.text.as_str().into();
        let (_, plan) = self.cached(&key, &template.types)?;
        let params = self.client.literals(&self.txn, template, &plan.planned.param_types)?;
        Some(Call { literal: Some(text.clone()), ..Call::described(plan, params) })
    }

    /// Plans a template, unless it is seen for the first time or is known to be unfit. `force_generic_plan` plans it
    /// the first time too.
    fn plan_template(
        &mut self,
        template: &Template,
        parsed: &ParsedStatement,
        text: &Arc<str>,
    ) -> Option<Call> {
        if self.txn.has_draft() || self.txn.is_failed() {
            return None;
        }
        let key: Arc<str> = template.text.as_str().into();
        let is_forced = self.client.settings.effective().plan_choice
            == meridian_services::settings::profile::Choice::Generic;
        let uses = match self.plans.note_template(&key) {
            cache::Template::New => 1,
            cache::Template::Known => 2,
            cache::Template::Unfit => return None,
        };
        if !is_forced && !TEMPLATE_USES_MIN.is_reached_by(uses) {
            return None;
        }
        let made = template.parametrise(parsed).and_then(|parsed| {
            let parsed = Arc::new(parsed);
            let plan = self.plan(&parsed, &template.types).ok()?;
            let is_of_use = (plan.point.is_some() || plan.planned.is_lookup())
                && plan.planned.cacheable
                && plan.planned.notices.is_empty();
            (is_of_use && plan.planned.param_types.iter().all(is_read_by_type_alone))
                .then_some((parsed, plan))
        });
        let Some((parsed, plan)) = made else {
            self.plans.mark_unfit(&key);
            return None;
        };
        let params = self.client.literals(&self.txn, template, &plan.planned.param_types)?;
        let plan = self.cache_plan(&key, &template.types, &parsed, plan);
        Some(Call { literal: Some(text.clone()), ..Call::described(plan, params) })
    }

    /// Leases the catalog, and plans again if the plan is outdated on the leased version.
    pub(crate) async fn plan_on_lease(&mut self, call: &mut Call) -> Result<(), SqlError> {
        self.lease().await?;
        let Some((parsed, types)) = &call.plan.source else { return Ok(()) };
        self.load_past_catalog(parsed).await?;
        let is_current = call.plan.is_current(&self.snapshot(), self.private_catalog().as_ref());
        if is_current && self.past.has_moments_of(&call.plan) || self.txn.is_failed() {
            if call.plan.magnitudes.is_some() {
                call.plan = self.plan_for(call.plan.clone(), &call.params)?;
            }
            return Ok(());
        }
        let (plan, params) = match &call.literal {
            Some(text) => {
                let parsed =
                    meridian_plan::parse(text)?.pop().expect("a text with a template has a statement");
                (self.plan(&Arc::new(parsed), &[])?, Vec::new())
            }
            None => (self.plan(parsed, types)?, std::mem::take(&mut call.params)),
        };
        *call = Call::described(Arc::new(plan), params);
        Ok(())
    }
}

impl Client {
    /// Converts the literals to the plan's parameter types; `None` if one is invalid.
    fn literals(&self, txn: &Txn, template: &Template, types: &[DataType]) -> Option<Vec<Datum>> {
        let mut eval = None;
        let literals = template.literals.iter().zip(types);
        literals
            .map(|(literal, ty)| match literal {
                Literal::Int(n) => Some(Datum::Int(*n)),
                Literal::Text(s) => {
                    parse_text(eval.get_or_insert_with(|| self.eval_context(txn)), s, ty).ok()
                }
            })
            .collect()
    }
}
