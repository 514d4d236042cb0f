//! Functions that make XML of SQL's names and values.

use base64::Engine;
use xmlparser::XmlCharExt;

use super::declaration::Declaration;
use super::write::{IN_ATTRIBUTE, IN_VALUE, escaped};
use super::{X, flag, text, value};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{to_text, write_json};
use crate::func::{FunctionDef, ResolvedFunction, Ty, def, typed};
use crate::plain::textual::text_of;
use crate::state::SqlState;

/// The text that a value has in XML, of the value and whether to escape it. The second function is for the types whose
/// text depends on settings.
pub static VALUES: [FunctionDef; 2] =
    [typed("XMLVALUE", &[], Ty::Text, mapped), typed("XMLVALUE", &[], Ty::Text, mapped).stable()];

/// `XMLELEMENT`, of the name, the number of attributes, their names and unescaped values in turn, and the content.
pub static ELEMENT: FunctionDef = def("XMLELEMENT", &[], X, element).on_null();

/// `XMLFOREST`, of names and contents in turn.
pub static FOREST: FunctionDef = def("XMLFOREST", &[], X, forest).on_null();

/// The lines of a row in `query_to_xml`: of whether NULLs are shown, and then names and contents in turn.
pub static ROW_FIELDS: FunctionDef = def("XMLROW", &[], Ty::Text, row_fields).on_null();

/// The name of a table or a schema as that of an element.
pub static NAME: FunctionDef =
    def("XMLNAME", &[], Ty::Text, |_, a| Ok(Datum::from(xml_name(text(&a[0]), true))));

/// `XMLCONCAT`
pub static CONCAT: FunctionDef = def("XMLCONCAT", &[], X, |_, a| Ok(concatenated(a))).on_null();

/// `XMLPI`, of the target and, if there is one, the content.
pub static INSTRUCTION: FunctionDef = def("XMLPI", &[], X, instruction);

/// `XMLROOT`, of the value, the version, and the words behind STANDALONE.
pub static ROOT: FunctionDef = def("XMLROOT", &[], X, root).on_null();

/// A name of SQL as a name of XML. `is_derived` is for the name of a column or a table, in which colons and a leading `xml`
/// have no special meaning.
pub fn xml_name(name: &str, is_derived: bool) -> String {
    let mut out = String::with_capacity(name.len());
    for (at, c) in name.char_indices() {
        let is_special = match c {
            ':' => at == 0 || is_derived,
            '_' => name[at + 1..].starts_with('x'),
            'x' | 'X' => {
                at == 0 && is_derived && name.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("xml"))
            }
            _ if at == 0 => !c.is_xml_name_start(),
            _ => !c.is_xml_name(),
        };
        if is_special {
            out.push_str(&format!("_x{:04X}_", u32::from(c)));
        } else {
            out.push(c);
        }
    }
    out
}

fn mapped(ctx: &EvalContext, call: &ResolvedFunction, args: &[Datum]) -> Result<Datum> {
    value_text(ctx, &args[0], &call.arg_types[0], flag(&args[1])).map(Datum::from)
}

/// Dates and booleans have the forms of XML Schema, and bytes follow `xmlbinary`.
fn value_text(ctx: &EvalContext, datum: &Datum, ty: &crate::DataType, escapes: bool) -> Result<String> {
    let ty = ty.of_values();
    Ok(match datum {
        Datum::Array(array) => {
            let elements = array.elements().iter().filter(|element| !element.is_null());
            let tagged = |element: &Datum| {
                value_text(ctx, element, array.element_type(), true)
                    .map(|own| format!("<element>{own}</element>"))
            };
            elements.map(tagged).collect::<Result<String>>()?
        }
        Datum::Bool(v) => v.to_string(),
        Datum::Date(_) | Datum::Timestamp(_) | Datum::TimestampTz(_) => {
            let mut json = String::new();
            write_json(ctx, datum, &ty, &mut json);
            if json.contains("infinity") {
                let what = if matches!(datum, Datum::Date(_)) { "date" } else { "timestamp" };
                return Err(SqlError::datetime_out_of_range(what)
                    .with_detail(format!("XML does not support infinite {what} values.")));
            }
            json.trim_matches('"').to_owned()
        }
        Datum::Bytea(bytes) if ctx.formats.xml_is_hex => {
            bytes.iter().map(|byte| format!("{byte:02X}")).collect()
        }
        Datum::Bytea(bytes) => {
            const LINE_BYTES: usize = 54;
            let lines =
                bytes.chunks(LINE_BYTES).map(|line| base64::engine::general_purpose::STANDARD.encode(line));
            lines.collect::<Vec<_>>().join("\r\n")
        }
        _ if escapes && ty != super::data_type() => escaped(&to_text(ctx, datum, &ty), IN_VALUE),
        _ => to_text(ctx, datum, &ty),
    })
}

fn element(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let (name, count) = (text(&args[0]), args[1].expect_int().unwrap_or_default() as usize);
    let (attributes, content) = args[2..].split_at(2 * count);
    let mut out = format!("<{name}");
    for pair in attributes.chunks_exact(2).filter(|pair| !pair[1].is_null()) {
        out.extend([" ", text(&pair[0]), "=\""]);
        // As in PostgreSQL, these attributes are written in ASCII.
        for c in escaped(text(&pair[1]), IN_ATTRIBUTE).chars() {
            if c.is_ascii() {
                out.push(c);
            } else {
                out.push_str(&format!("&#x{:X};", u32::from(c)));
            }
        }
        out.push('"');
    }
    if content.iter().all(Datum::is_null) {
        out.push_str("/>");
    } else {
        out.extend([">"].into_iter().chain(content.iter().map(text)).chain(["</", name, ">"]));
    }
    Ok(value(&out))
}

fn forest(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let mut out = String::new();
    for pair in args.chunks_exact(2).filter(|pair| !pair[1].is_null()) {
        out.extend(["<", text(&pair[0]), ">", text(&pair[1]), "</", text(&pair[0]), ">"]);
    }
    Ok(if out.is_empty() { Datum::Null } else { value(&out) })
}

fn row_fields(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let mut out = String::new();
    for pair in args[1..].chunks_exact(2) {
        let name = text(&pair[0]);
        match pair[1].expect_str() {
            Some(content) => out.extend(["  <", name, ">", content, "</", name, ">\n"]),
            None if flag(&args[0]) => out.extend(["  <", name, " xsi:nil=\"true\"/>\n"]),
            None => {}
        }
    }
    Ok(Datum::from(out))
}

/// The values that are not NULL, one behind the other. The result declares what all of them declare.
pub(crate) fn concatenated(values: &[Datum]) -> Datum {
    let (mut common, mut out) = (None::<Declaration<'_>>, String::new());
    for part in values.iter().filter(|part| !part.is_null()) {
        let (own, rest) = Declaration::of_value(text_of(part));
        meridian_budget::reserve(rest.len());
        out.push_str(rest);
        common = Some(common.map_or(own, |before| Declaration {
            version: before.version.filter(|_| before.version == own.version),
            encoding: None,
            standalone: before.standalone.zip(own.standalone).map(|(a, b)| a && b),
        }));
    }
    common.map_or(Datum::Null, |declaration| value(&(declaration.needed() + &out)))
}

fn instruction(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let Some(content) = args.get(1).map(text) else { return Ok(value(&format!("<?{}?>", text(&args[0])))) };
    if content.contains("?>") {
        return Err(SqlError::new(
            SqlState::INVALID_XML_PROCESSING_INSTRUCTION,
            "invalid XML processing instruction",
        )
        .with_detail("XML processing instruction cannot contain \"?>\"."));
    }
    Ok(value(&format!("<?{} {}?>", text(&args[0]), content.trim_start_matches(' '))))
}

fn root(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    if args[0].is_null() {
        return Ok(Datum::Null);
    }
    let (own, rest) = Declaration::of_value(text_of(&args[0]));
    let standalone = match text(&args[2]) {
        "YES" => Some(true),
        "NO" => Some(false),
        "NO VALUE" => None,
        _ => own.standalone,
    };
    Ok(value(&(Declaration { version: args[1].expect_str(), encoding: None, standalone }.needed() + rest)))
}

pub(super) fn comment(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let content = text(&args[0]);
    if content.contains("--") || content.ends_with('-') {
        return Err(SqlError::new(SqlState::INVALID_XML_COMMENT, "invalid XML comment"));
    }
    Ok(value(&format!("<!--{content}-->")))
}

pub(super) fn text_node(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    Ok(value(&escaped(text(&args[0]), &[('"', "&quot;"), ('\r', "&#13;")])))
}
