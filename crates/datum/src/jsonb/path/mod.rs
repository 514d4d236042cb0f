//! `jsonpath`: the language that looks into documents (ISO/IEC 19075-6), as far as PostgreSQL has it.
//!
//! ```text
//!   text --parse--> Path --Display--> the text that is stored
//!                     |
//!                     +--run over a document--> items
//! ```

mod convert;
mod moment;
mod parse;
mod print;
mod run;
mod search;
mod zones;

use std::cell::RefCell;
use std::rc::Rc;

use moment::MomentType;
pub(crate) use run::{Item, Run, is_about_document};
pub(crate) use search::Shape;

use meridian_tuning::tunable;

use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::Result;

/// `jsonpath_in`: the path in its standard form.
///
/// # Errors
/// 42601 where the text is no path.
pub(crate) fn parse_path(text: &str) -> Result<Datum> {
    Ok(Datum::from(text.parse::<Path>()?.to_string()))
}

/// A path, read from its text.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Path {
    /// Arrays are opened and single values wrapped where a step needs it, and what is not there is no error.
    is_lax: bool,
    root: Expr,
    /// It gives the results of cluster version 5, which indexes hold until an upgrade is finished.
    is_earlier: bool,
}

impl Path {
    /// Parses a path, unless it is among the thread's last ones: a scan runs a few paths on many documents.
    pub(crate) fn cached(text: &str) -> Result<Rc<Path>> {
        tunable! {
            const KEPT_MAX: usize = 16, small = 1;
            const KEPT_BYTES_MAX: usize = 1024, small = 16;
        }
        thread_local!(static KEPT: RefCell<Vec<(String, Rc<Path>)>> = const { RefCell::new(Vec::new()) });
        let known =
            KEPT.with_borrow(|kept| kept.iter().rfind(|(own, _)| own == text).map(|(_, path)| path.clone()));
        if let Some(path) = known {
            return Ok(path);
        }
        let path = Rc::new(text.parse::<Path>()?);
        if !KEPT_BYTES_MAX.is_exceeded_by(text.len()) {
            KEPT.with_borrow_mut(|kept| {
                if KEPT_MAX.is_reached_by(kept.len()) {
                    kept.remove(0);
                }
                kept.push((text.to_owned(), path.clone()));
            });
        }
        Ok(path)
    }

    /// The path as nodes of version 5 run it. They differ in `exists`, `starts with`, `.**{last}`, `.timestamp(n)`
    /// and steps behind a sign.
    pub(crate) fn before_version_6(&self) -> Path {
        Path { is_earlier: true, ..self.clone() }
    }
}

#[derive(Clone, PartialEq, Debug)]
enum Expr {
    Null,
    Bool(bool),
    Number(Decimal),
    String(String),
    Variable(String),
    /// `$`
    Root,
    /// `@`
    Current,
    /// The greatest subscript of the array at hand.
    Last,
    /// Steps from what an expression yields.
    Steps(Box<Expr>, Vec<Step>),
    /// `+` or `-` before an expression.
    Sign(Arithmetic, Box<Expr>),
    Arithmetic(Arithmetic, Box<Expr>, Box<Expr>),
    Compare(Comparison, Box<Expr>, Box<Expr>),
    And(Box<Expr>, Box<Expr>),
    Or(Box<Expr>, Box<Expr>),
    Not(Box<Expr>),
    IsUnknown(Box<Expr>),
    Exists(Box<Expr>),
    StartsWith(Box<Expr>, Box<Expr>),
    LikeRegex {
        text: Box<Expr>,
        pattern: String,
        flags: Flags,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Comparison {
    Equal,
    Unequal,
    Less,
    Greater,
    LessOrEqual,
    GreaterOrEqual,
}

/// The letters behind `flag`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Flags {
    ignores_case: bool,
    /// A dot stands for the end of a line, too.
    dot_all: bool,
    multi_line: bool,
    /// Allowed only with `is_literal`, which leaves it no effect.
    is_expanded: bool,
    is_literal: bool,
}

#[derive(Clone, PartialEq, Debug)]
enum Step {
    /// `.key`
    Key(String),
    /// `.*`
    AnyKey,
    /// `[*]`
    AnyElement,
    /// `[0, 2 to last]`
    Elements(Vec<(Expr, Option<Expr>)>),
    /// `.**{from to to}`: all levels below, `None` for the last one.
    Levels(Option<u32>, Option<u32>),
    /// `?(condition)`
    Filter(Expr),
    /// `.method()`
    Method(Method),
    /// `.datetime("template")`
    DateTime(Option<String>),
    /// `.date()`, `.time(precision)` and their kin.
    Moment(MomentType, Option<Decimal>),
    /// `.decimal(precision, scale)`, with up to two integers.
    Decimal(Vec<Decimal>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Method {
    Type,
    Size,
    Double,
    Ceiling,
    Floor,
    Abs,
    KeyValue,
    Bigint,
    Integer,
    Number,
    Boolean,
    String,
}

impl Flags {
    /// The options of regular expressions that they stand for.
    fn options(self) -> String {
        let mut options = String::new();
        if self.ignores_case {
            options.push('i');
        }
        match (self.is_literal, self.dot_all, self.multi_line) {
            (true, ..) => options.push('q'),
            (_, true, false) => {}
            (_, true, true) => options.push('w'),
            (_, false, false) => options.push('p'),
            (_, false, true) => options.push('n'),
        }
        options
    }
}

impl Method {
    const ALL: [(&'static str, Method); 12] = [
        ("type", Method::Type),
        ("size", Method::Size),
        ("double", Method::Double),
        ("ceiling", Method::Ceiling),
        ("floor", Method::Floor),
        ("abs", Method::Abs),
        ("keyvalue", Method::KeyValue),
        ("bigint", Method::Bigint),
        ("integer", Method::Integer),
        ("number", Method::Number),
        ("boolean", Method::Boolean),
        ("string", Method::String),
    ];

    fn name(self) -> &'static str {
        Method::ALL.iter().find(|(_, m)| *m == self).expect("all methods are listed").0
    }
}

impl Arithmetic {
    fn symbol(self) -> &'static str {
        match self {
            Arithmetic::Add => "+",
            Arithmetic::Subtract => "-",
            Arithmetic::Multiply => "*",
            Arithmetic::Divide => "/",
            Arithmetic::Remainder => "%",
        }
    }
}
