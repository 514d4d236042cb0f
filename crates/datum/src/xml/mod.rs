//! The functions of the type `xml`.
//!
//! A value is its text. A function that looks inside reads it into a [`tree::Tree`], from the tokens of `xmlparser`, and
//! [`evaluate`] runs paths over that tree. Nothing here opens a file or an address: an external entity is empty.
//!
//! The constructs of SQL/XML have clauses, so the planner calls their functions itself, and they are not in the registry.

mod build;
mod declaration;
mod evaluate;
mod ids;
mod number;
mod path;
mod read;
mod tree;
mod write;

pub(crate) use build::concatenated;
pub use build::{CONCAT, ELEMENT, FOREST, INSTRUCTION, NAME, ROOT, ROW_FIELDS, VALUES, xml_name};
pub(crate) use declaration::shown;
pub(crate) use number::Numbers;
pub use path::{NOT_NULL, TABLE_ROWS};
pub(crate) use path::{exists, xpath};

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::plain::textual::text_of;
use crate::plain::xml::XML;
use crate::state::SqlState;
use crate::types::DataType;

/// The values of `xmloption`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// One element, with comments, instructions and a DTD around it.
    Document,
    /// Any texts and elements, or a document.
    Content,
}

impl Form {
    pub(crate) fn of(ctx: &EvalContext) -> Form {
        Form::document_if(ctx.formats.xml_is_document)
    }

    fn document_if(is_document: bool) -> Form {
        if is_document { Form::Document } else { Form::Content }
    }
}

/// The type `xml`.
pub fn data_type() -> DataType {
    DataType::Plain(XML.plain())
}

/// `true` for the name of a function or an aggregate of the type.
pub fn is_xml_function(name: &str) -> bool {
    name == "xmlagg" || FUNCTIONS.iter().any(|def| def.name == name)
}

/// A value of a text that is well-formed.
fn value(text: &str) -> Datum {
    XML.plain().stored(text.as_bytes())
}

fn text(datum: &Datum) -> &str {
    datum.expect_str().unwrap_or_default()
}

fn flag(datum: &Datum) -> bool {
    datum.expect_bool() == Some(true)
}

/// Refuses a text that is not well-formed.
pub(crate) fn check(text: &str, form: Form) -> Result<()> {
    read::read(text, form).map(drop)
}

/// The tree of a text, or `None` if it is not well-formed. A text beyond the limits is an error.
fn well_formed(text: &str, form: Form) -> Result<Option<tree::Tree>> {
    read::read(text, form)
        .map(Some)
        .or_else(|error| if error.state.class() == "22" { Ok(None) } else { Err(error) })
}

fn is_well_formed(text: &str, form: Form) -> Result<Datum> {
    well_formed(text, form).map(|tree| Datum::Bool(tree.is_some()))
}

/// `xml_is_well_formed_document` before cluster version 6, which allowed no declaration behind a byte order mark.
pub(crate) fn is_earlier_document(text: &str) -> Result<Datum> {
    match text.strip_prefix("\u{feff}<?xml") {
        Some(rest) if rest.starts_with(char::is_whitespace) => Ok(Datum::Bool(false)),
        _ => is_well_formed(text, Form::Document),
    }
}

fn serialized(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let (xml, form) = (text_of(&args[0]), Form::document_if(flag(&args[1])));
    if form == Form::Content && !flag(&args[2]) {
        return Ok(Datum::from(xml));
    }
    let tree = well_formed(xml, form)?
        .ok_or_else(|| SqlError::new(SqlState::NOT_AN_XML_DOCUMENT, "not an XML document"))?;
    Ok(if flag(&args[2]) { Datum::from(write::indented(&tree, xml, form)) } else { Datum::from(xml) })
}

pub(crate) const X: Ty = Ty::Plain(&XML);

/// `XMLPARSE`, of the text and whether it must be a document.
pub static PARSE: FunctionDef = def("XMLPARSE", &[], X, |_, a| {
    check(text(&a[0]), Form::document_if(flag(&a[1]))).map(|()| value(text(&a[0])))
});

/// `XMLSERIALIZE`, of the value, whether it must be a document, and whether to indent it.
pub static SERIALIZE: FunctionDef = def("XMLSERIALIZE", &[], Ty::Text, serialized);

/// `IS DOCUMENT`
pub static IS_DOCUMENT: FunctionDef =
    def("IS_DOCUMENT", &[], Ty::Bool, |_, a| is_well_formed(text_of(&a[0]), Form::Document));

pub(crate) const FUNCTIONS: &[FunctionDef] = &[
    def("xmlcomment", &[Ty::Text], X, build::comment),
    def("xmltext", &[Ty::Text], X, build::text_node),
    def("xmlconcat2", &[X, X], X, |_, a| Ok(concatenated(a))).on_null(),
    def("xml_is_well_formed", &[Ty::Text], Ty::Bool, |ctx, a| is_well_formed(text(&a[0]), Form::of(ctx)))
        .stable(),
    def("xml_is_well_formed_document", &[Ty::Text], Ty::Bool, |_, a| {
        is_well_formed(text(&a[0]), Form::Document)
    }),
    def("xml_is_well_formed_content", &[Ty::Text], Ty::Bool, |_, a| {
        is_well_formed(text(&a[0]), Form::Content)
    }),
    def("xpath", &[Ty::Text, X], Ty::PlainArray(&XML), |ctx, a| xpath(ctx, a, Numbers::Postgres)),
    def("xpath", &[Ty::Text, X, Ty::TextArray], Ty::PlainArray(&XML), |ctx, a| {
        xpath(ctx, a, Numbers::Postgres)
    }),
    def("xpath_exists", &[Ty::Text, X], Ty::Bool, |ctx, a| exists(ctx, a, Numbers::Postgres)),
    def("xpath_exists", &[Ty::Text, X, Ty::TextArray], Ty::Bool, |ctx, a| exists(ctx, a, Numbers::Postgres)),
    def("xmlexists", &[Ty::Text, X], Ty::Bool, |ctx, a| exists(ctx, a, Numbers::Postgres)),
];
