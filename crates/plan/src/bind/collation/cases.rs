//! Cases and classes of letters under a collation: `lower` and its kin, ILIKE and regular expressions.
//!
//! Under `"C"`, only the letters of ASCII have them. Release 0.3 had Unicode's there, and its indexes, checks,
//! generated columns and partitions rely on those. So a definition has ASCII's only below the mark [`ASCII_CASES`],
//! which new definitions get if it changes their meaning. The same holds for ICU's classes in regular expressions,
//! for its lower case in ILIKE, and for the collation of LIKE on `citext`.

use std::sync::Arc;

use meridian_catalog::collation::{ASCII_CASES, ASCII_CASES_CLAUSE, DEFAULT};
use meridian_datum::collation::{ASCII, ASCII_PATTERN, ICU_PATTERN, LOWER, LOWER_EACH, UPPER};
use meridian_datum::{
    CastContext, DataType, Datum, FunctionDef, ResolvedFunction, Result, lookup_function, lookup_operator,
};
use meridian_types::Gate;
use sqlparser::ast;

use super::calls::search_of;
use super::{Derived, indeterminate};
use crate::bind::{Binder, conjunction};
use crate::collated::{self, unlabel};
use crate::expr::Expr;

/// The operand of the mark [`ASCII_CASES`], if the expression is one.
pub(in crate::bind) fn below_mark(e: &ast::Expr) -> Option<&ast::Expr> {
    let ast::Expr::Collate { expr, collation } = e else { return None };
    (collation.0.first()?.as_ident()?.value == ASCII_CASES).then_some(&**expr)
}

/// A definition without its mark.
pub(in crate::bind) fn unmarked(e: &ast::Expr) -> &ast::Expr {
    below_mark(e).unwrap_or(e)
}

/// The text of an [`unmarked`] definition, with the mark if `e` has it.
pub(in crate::bind) fn marked_like(e: &ast::Expr, text: String) -> String {
    if below_mark(e).is_none() {
        return text;
    }
    let marked = format!("{text}{ASCII_CASES_CLAUSE}");
    let covers_all = crate::parse::parse_expression(&marked).is_ok_and(|e| below_mark(&e).is_some());
    if covers_all { marked } else { format!("({text}){ASCII_CASES_CLAUSE}") }
}

fn is_regular(name: &str) -> bool {
    search_of(name) == Some("regular expressions") || name == "substring"
}

/// `true` for a function or an operator that depends on cases or classes.
pub(super) fn has_cases(name: &str) -> bool {
    matches!(name, "lower" | "upper" | "initcap" | "casefold" | "~~*" | "!~~*") || is_regular(name)
}

/// `true` for constant patterns that match alike under all collations. They stay constants, so that indexes serve them.
fn is_plain(name: &str, pattern: &Datum) -> bool {
    if let Datum::Array(patterns) = pattern {
        return patterns.elements().iter().all(|pattern| is_plain(name, pattern));
    }
    let Some(text) = pattern.expect_str() else { return true };
    let heeds_case = matches!(name, "~" | "!~") && !text.starts_with("(?") && !text.starts_with("***");
    let has_escape =
        text.as_bytes().windows(2).any(|pair| pair[0] == b'\\' && pair[1].is_ascii_alphanumeric());
    (text.is_ascii() || heeds_case) && !has_escape && !text.contains("[:")
}

/// `true` for constant patterns of ILIKE that tell ICU's lower case from the simple one. They differ in `Σ` and `İ`.
fn shows_full_cases(pattern: &Datum) -> bool {
    match pattern {
        Datum::Array(patterns) => patterns.elements().iter().any(shows_full_cases),
        _ => pattern
            .expect_str()
            .is_some_and(|text| text.contains(['Σ', 'σ', 'ς', 'İ', 'I', 'i', '\u{307}', '_'])),
    }
}

fn rules_argument(cases: &'static str) -> Expr {
    Expr::Const(Datum::text(cases), DataType::Text)
}

/// The LIKE or NOT LIKE of an ILIKE or NOT ILIKE.
fn like_of(ilike: &ResolvedFunction) -> Result<ResolvedFunction> {
    lookup_operator(ilike.def.name.trim_end_matches('*'), Some(&DataType::Text), &DataType::Text)
}

/// `true` if an ILIKE in ASCII's cases may be joined by the same in Unicode's, which it implies and indexes serve.
fn implies_unicode(ilike: &ResolvedFunction, cases: &str, operands: [&Expr; 2]) -> bool {
    cases == ASCII && ilike.def.name == "~~*" && operands.iter().all(|e| e.is_pure())
}

impl Binder<'_> {
    /// `true` within a definition that lacks the mark, and within the functions that such a definition inlines.
    pub(in crate::bind) fn keeps_unicode_cases(&self) -> bool {
        let known = &self.draft.collations;
        (known.in_definition && !known.is_below_mark) || known.in_unmarked_body
    }

    /// Runs `bind` below the mark, or outside of it.
    pub(in crate::bind) fn with_mark<T>(&mut self, is_marked: bool, bind: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.draft.collations.is_below_mark, is_marked);
        let bound = bind(self);
        self.draft.collations.is_below_mark = outer;
        bound
    }

    /// `true` if `"C"` has ASCII's cases here. Notes that the expression depends on the mark.
    fn may_use_ascii(&self) -> bool {
        self.draft.collations.depends_on_mark.set(true);
        !self.keeps_unicode_cases()
    }

    /// `true` for `"C"` and its like. The database's default has its cases in its rules.
    fn is_c(&self, derived: Derived) -> bool {
        let named =
            derived.oid().filter(|oid| *oid != DEFAULT).and_then(|oid| self.ctx.snapshot.collation(oid));
        named.is_some_and(|(_, locale)| matches!(locale.ctype.as_str(), "C" | "POSIX"))
    }

    fn is_icu(&self, derived: Derived) -> bool {
        derived.oid().is_some_and(|oid| self.collation_rules(oid).is_ok_and(|rules| rules.is_icu))
    }

    /// Gives patterns of ILIKE the lower case of an ICU collation. Nodes of version 5 would take the mark for text.
    fn heed_full_cases(&self, patterns: &mut Expr, ty: DataType, derived: Derived) {
        if self.is_icu(derived)
            && patterns.ty().same_type(&ty)
            && patterns.as_const().is_none_or(shows_full_cases)
            && self.ctx.snapshot.has(Gate::Sql6)
            && self.may_use_ascii()
        {
            *patterns = collated::call(&ICU_PATTERN, vec![patterns.clone()], ty);
        }
    }

    /// Gives the regular expression among a call's arguments the cases and classes of a collation.
    pub(in crate::bind) fn collate_pattern(&self, name: &str, args: &mut [Expr], derived: Derived) {
        if let Some(pattern) = args.get_mut(1).filter(|pattern| pattern.ty().is_string()) {
            self.choose_alphabet(name, pattern, DataType::Text, derived);
        }
    }

    fn choose_alphabet(&self, name: &str, patterns: &mut Expr, ty: DataType, derived: Derived) {
        let is_default_c = derived.oid() == Some(DEFAULT) && self.default_collation().cases == Some(ASCII);
        if !is_regular(name) || patterns.as_const().is_some_and(|pattern| is_plain(name, pattern)) {
            return;
        }
        let is_icu = self.is_icu(derived);
        if (is_icu || is_default_c || self.is_c(derived)) && self.may_use_ascii() {
            let marked = if is_icu { &ICU_PATTERN } else { &ASCII_PATTERN };
            *patterns = collated::call(marked, vec![patterns.clone()], ty);
        }
    }

    /// `lower`, `upper` or `initcap`, of which `def` takes the rules as a second argument.
    pub(super) fn cased(
        &mut self,
        def: &'static FunctionDef,
        function: ResolvedFunction,
        args: Vec<Expr>,
        derived: Derived,
    ) -> Result<Expr> {
        let conflict = |_, _| indeterminate(&format!("{}() function", def.name));
        let own = self.agreed(derived, |rules| rules.cases, conflict)?;
        Ok(match own.or_else(|| (self.is_c(derived) && self.may_use_ascii()).then_some(ASCII)) {
            Some(cases) => self.cased_by(def, &args[0], cases),
            None => self.folded(function, args),
        })
    }

    fn cased_by(&mut self, def: &'static FunctionDef, text: &Expr, cases: &'static str) -> Expr {
        let function =
            ResolvedFunction { def, arg_types: vec![DataType::Text; 2], result_type: DataType::Text };
        self.folded(function, vec![text.clone(), rules_argument(cases)])
    }

    /// An unmarked index on `lower(x)` holds Unicode's cases. If `lower(x) = value` holds in those of ASCII, both
    /// sides are also equal in Unicode's, so that condition is added for the index.
    pub(super) fn equality(&mut self, function: ResolvedFunction, args: Vec<Expr>) -> Result<Expr> {
        let implied = [(&args[0], &args[1]), (&args[1], &args[0])].into_iter().find_map(|(cased, value)| {
            let Expr::Call { function, args } = cased else { return None };
            let [text, cases] = args.as_slice() else { return None };
            let is_cased = [&LOWER, &UPPER].into_iter().any(|def| std::ptr::eq(def, function.def));
            let is_plain = matches!(text, Expr::Column { .. } | Expr::Cast { .. })
                && !text.cols().is_empty()
                && value.cols().is_empty()
                && [text, value].iter().all(|e| e.is_pure());
            (is_cased && is_plain && cases.as_const().and_then(Datum::expect_str) == Some(ASCII))
                .then(|| (function.def.name, [text.clone(), value.clone()]))
        });
        // A database whose own cases are those of ASCII has them in its indexes too.
        let Some((name, sides)) = implied.filter(|_| self.default_collation().cases != Some(ASCII)) else {
            return Ok(self.folded(function, args));
        };
        let unicode = lookup_function(name, &[DataType::Text])?;
        let sides = sides.map(|side| self.folded(unicode.clone(), vec![side]));
        Ok(conjunction(vec![self.folded(function.clone(), sides.into()), self.folded(function, args)]))
    }

    /// The rules of ILIKE under a collation, unless they are those of the operator itself.
    fn cases_of_ilike(&self, derived: Derived) -> Result<Option<&'static str>> {
        let rules = derived.oid().map(|oid| self.collation_rules(oid)).transpose()?.unwrap_or_default();
        if rules.cases == Some(ASCII) || (self.is_c(derived) && self.may_use_ascii()) {
            return Ok(Some(ASCII));
        }
        Ok(rules.cases.filter(|_| rules.collator.is_some_and(|collator| collator.has_own_cases())))
    }

    /// ILIKE is LIKE over lower case. The operator stays where it agrees with that, because indexes serve it.
    pub(super) fn ilike(
        &mut self,
        function: ResolvedFunction,
        mut args: Vec<Expr>,
        derived: Derived,
    ) -> Result<Expr> {
        self.check_search(function.def.name, derived)?;
        let Some(cases) = self.cases_of_ilike(derived)? else {
            self.heed_full_cases(&mut args[1], DataType::Text, derived);
            return Ok(self.folded(function, args));
        };
        let lowered = args.iter().map(|a| self.cased_by(&LOWER, a, cases)).collect();
        let like = self.folded(like_of(&function)?, lowered);
        let is_implied = implies_unicode(&function, cases, [&args[0], &args[1]]);
        Ok(if is_implied { conjunction(vec![self.folded(function, args), like]) } else { like })
    }

    /// The ILIKE of texts that takes the place of a LIKE of `citext`, if the collation has other cases than that type.
    pub(super) fn ilike_for_citext(
        &self,
        function: &ResolvedFunction,
        derived: Derived,
    ) -> Result<Option<ResolvedFunction>> {
        let symbol = match (function.def.extension, function.def.name) {
            ("citext", "~~" | "~~*") => "~~*",
            ("citext", "!~~" | "!~~*") => "!~~*",
            _ => return Ok(None),
        };
        let differs = self.is_icu(derived) || self.is_c(derived) || self.cases_of_ilike(derived)?.is_some();
        if !(differs && self.ctx.snapshot.has(Gate::Sql6) && self.may_use_ascii()) {
            return Ok(None);
        }
        lookup_operator(symbol, Some(&DataType::Text), &DataType::Text).map(Some)
    }

    /// An operand of [`Self::ilike_for_citext`] as a text, or as an array of texts.
    pub(super) fn text_operand(&mut self, operand: &Expr) -> Result<Expr> {
        let mut operand = operand.clone();
        unlabel(&mut operand);
        let to =
            if operand.ty().base().is_array() { DataType::array(DataType::Text) } else { DataType::Text };
        self.built_in_cast(operand, &to, CastContext::Implicit, 0)
    }

    /// `text op ANY (patterns)` or `ALL`, where the operator has cases.
    pub(super) fn with_patterns(&mut self, mut e: Expr, derived: Derived) -> Result<Expr> {
        unlabel(&mut e);
        let texts = DataType::array(DataType::Text);
        let Expr::AnyAll { all, function, left, array } = &mut e else { return Ok(e) };
        if is_regular(function.def.name) {
            self.choose_alphabet(function.def.name, array, texts, derived);
            return Ok(e);
        }
        let Some(cases) = self.cases_of_ilike(derived)? else {
            self.heed_full_cases(array, texts, derived);
            return Ok(e);
        };
        let like = Expr::AnyAll {
            all: *all,
            function: Arc::new(like_of(function)?),
            left: Box::new(self.cased_by(&LOWER, left, cases)),
            array: Box::new(collated::call(
                &LOWER_EACH,
                vec![(**array).clone(), rules_argument(cases)],
                texts,
            )),
        };
        let is_implied = implies_unicode(function, cases, [&**left, &**array]);
        Ok(if is_implied { conjunction(vec![e, like]) } else { like })
    }
}
