//! The constructs of SQL/XML that are expressions.

use meridian_datum::xml::{self, xml_name};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, can_cast};
use sqlparser::ast;

use super::json_build::Returned;
use super::{mismatch, operands, syntax_error, text};
use crate::bind::expr::{Cx, position, strip_nested};
use crate::bind::{At, Binder};
use crate::expr::Expr;
use crate::parse::constructs::{Construct, Phrase};

/// The name of an attribute or of an element of a forest in SQL: that behind AS, or that of its column. `kind` is for
/// the message.
pub(super) fn item_name(item: &Phrase<'_>, kind: &str) -> Result<String> {
    if !item.word.is_empty() {
        return Ok(item.word.to_owned());
    }
    let [value] = operands(item)?;
    let is_column =
        matches!(strip_nested(value), ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_));
    let name = crate::bind::column_name::column_name(value).filter(|_| is_column);
    name.ok_or_else(|| syntax_error(format!("unnamed XML {kind} value must be a column reference"), item.at))
}

impl Binder<'_> {
    /// An operand of a construct that must have a type.
    pub(super) fn operand_as(
        &mut self,
        e: &ast::Expr,
        to: &DataType,
        name: &str,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let (value, context) = (self.expr(e, cx)?, CastContext::Assignment);
        let from = value.ty();
        if !can_cast(&from, to, context) && self.resolver.user_cast(&from, to, context).is_none() {
            let (from, to) = (from.without_modifier(), to.without_modifier());
            return Err(mismatch(
                format!("argument of {name} must be type {to}, not type {from}"),
                position(e),
            ));
        }
        self.coerce(value, to, context, position(e))
    }

    /// The text that a value has in XML.
    fn xml_text(&mut self, value: Expr, escapes: bool, at: u32) -> Result<Expr> {
        let value = self.settle(value)?;
        let mut value = self.with_object_names(value, at)?;
        let ty = value.ty();
        let element = ty.element().unwrap_or_else(|| ty.clone());
        if element.is_oid_like() {
            let to = if ty.is_array() { DataType::array(DataType::Text) } else { DataType::Text };
            value = self.coerce(value, &to, CastContext::Explicit, at)?;
        }
        let is_fixed = element.is_number()
            || element.is_string()
            || matches!(
                element,
                DataType::Bool | DataType::Uuid | DataType::Json | DataType::Jsonb | DataType::Date
            )
            || element == xml::data_type();
        self.call_internal(
            &xml::VALUES[usize::from(!is_fixed)],
            vec![value, Expr::bool(escapes)],
            DataType::Text,
        )
    }

    /// The names and the texts of the attributes or of the elements of a forest, in turn.
    fn xml_items(
        &mut self,
        phrase: &Phrase<'_>,
        are_attributes: bool,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Vec<Expr>> {
        let (mut args, mut names) = (Vec::new(), std::collections::HashSet::new());
        for item in phrase.all("item") {
            let name = item_name(&item, if are_attributes { "attribute" } else { "element" })?;
            let name = xml_name(&name, item.word.is_empty());
            if are_attributes && !names.insert(name.clone()) {
                return Err(syntax_error(
                    format!("XML attribute name \"{name}\" appears more than once"),
                    item.at,
                ));
            }
            let [value] = operands(&item)?;
            let value = self.expr(value, cx)?;
            args.extend([text(&name), self.xml_text(value, !are_attributes, item.at)?]);
        }
        Ok(args)
    }

    pub(super) fn xml_construct(
        &mut self,
        construct: Construct,
        phrase: &Phrase<'_>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Returned> {
        use Construct as C;
        let (name, of_xml, values) = (construct.name(), xml::data_type(), phrase.operands());
        let is_document = Expr::bool(phrase.word_of("mode") == "DOCUMENT");
        let target = xml_name(phrase.word_of("name"), false);
        let mut args = Vec::with_capacity(values.len());
        for (i, e) in values.into_iter().enumerate() {
            args.push(match (construct, i) {
                (C::XmlElement, _) => {
                    let content = self.expr(e, cx)?;
                    self.xml_text(content, true, position(e))?
                }
                (C::XmlParse | C::XmlPi, _) | (C::XmlExists, 0) | (C::XmlRoot, 1) => {
                    self.operand_as(e, &DataType::Text, name, cx)?
                }
                _ => self.operand_as(e, &of_xml, name, cx)?,
            });
        }
        let def = match construct {
            C::XmlElement => {
                let attributes = self.xml_items(phrase, true, cx)?;
                let count = Expr::Const(Datum::Int(attributes.len() as i64 / 2), DataType::Int4);
                args = [vec![text(&target), count], attributes, args].concat();
                &xml::ELEMENT
            }
            C::XmlForest => {
                args = self.xml_items(phrase, false, cx)?;
                &xml::FOREST
            }
            C::XmlParse => {
                args.push(is_document);
                &xml::PARSE
            }
            C::XmlPi if target.eq_ignore_ascii_case("xml") => {
                let state = SqlState::INVALID_XML_PROCESSING_INSTRUCTION;
                return Err(SqlError::new(state, "invalid XML processing instruction")
                    .with_detail(format!("XML processing instruction target name cannot be \"{target}\".")));
            }
            C::XmlPi => {
                args.insert(0, text(&target));
                &xml::INSTRUCTION
            }
            C::XmlRoot => {
                args.resize(2, Expr::null(DataType::Text));
                args.push(text(phrase.word_of("standalone")));
                &xml::ROOT
            }
            C::XmlSerialize => {
                args.extend([is_document, Expr::bool(phrase.word_of("indent") == "INDENT")]);
                return self.xml_serialize(phrase, args);
            }
            C::XmlExists => {
                let function = meridian_datum::lookup_function("xmlexists", &[DataType::Text, of_xml])?;
                return Ok((self.call(function, args, phrase.at)?, None));
            }
            C::IsDocument => return Ok((self.call_internal(&xml::IS_DOCUMENT, args, DataType::Bool)?, None)),
            _ => &xml::CONCAT,
        };
        Ok((self.call_internal(def, args, of_xml)?, None))
    }

    fn xml_serialize(&mut self, phrase: &Phrase<'_>, args: Vec<Expr>) -> Result<Returned> {
        let returning =
            phrase.get("returning").ok_or_else(|| SqlError::internal("XMLSERIALIZE has a type"))?;
        let to = self.type_of(&returning)?;
        if !can_cast(&DataType::Text, &to, CastContext::Implicit) || returning.get("set").is_some() {
            let message = format!("cannot cast XMLSERIALIZE result to {}", to.without_modifier());
            return Err(SqlError::new(SqlState::CANNOT_COERCE, message).at(phrase.at));
        }
        let serialized = self.call_internal(&xml::SERIALIZE, args, DataType::Text)?;
        Ok((self.coerce(serialized, &to, CastContext::Assignment, phrase.at)?, Some(to)))
    }

    /// The helpers of `query_to_xml` and its kin: `meridian.xml_name(name)`, and `meridian.row_to_xml(row, nulls)` for the
    /// lines of a row. `None` for other calls.
    pub(in crate::bind) fn xml_helper(&mut self, name: &str, args: &[Expr], at: u32) -> Result<Option<Expr>> {
        if let ("meridian.xml_name", [given]) = (name, args) {
            self.check_construct(name, at)?;
            let given = self.coerce(given.clone(), &DataType::Text, CastContext::Implicit, at)?;
            return self.call_internal(&xml::NAME, vec![given], DataType::Text).map(Some);
        }
        let ("meridian.row_to_xml", [row, nulls]) = (name, args) else { return Ok(None) };
        self.check_construct(name, at)?;
        if !row.ty().is_composite() {
            return Err(mismatch(format!("first argument of {name} must be a row type"), at));
        }
        let mut parts = vec![self.coerce_bool(nulls.clone(), name, at)?];
        for field in self.fields(row, at)? {
            parts.extend([text(&xml_name(&field.name, true)), self.xml_text(field.expr, true, at)?]);
        }
        self.call_internal(&xml::ROW_FIELDS, parts, DataType::Text).map(Some)
    }
}
