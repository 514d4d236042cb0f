//! The statements of PL/pgSQL. Expressions and queries are SQL texts, which are planned when they are first reached: what
//! their names mean depends on the variables around them.

use std::sync::Arc;

pub use super::kept::{Found, Kept};

/// SQL within a body.
#[derive(Debug)]
pub struct Sql {
    /// The text.
    pub text: Arc<str>,
    /// The line of the body that it stands on, from 1.
    pub line: u32,
    /// Its plans.
    pub kept: Kept,
}

/// A block.
#[derive(Debug, Default)]
pub struct Block {
    /// `<<label>>`
    pub label: Option<String>,
    /// DECLARE
    pub declarations: Vec<Declaration>,
    /// What is done.
    pub steps: Vec<Step>,
    /// EXCEPTION
    pub handlers: Vec<Handler>,
    /// Of the outermost block: `#variable_conflict`. `None` leaves it to the setting.
    pub conflict: Option<super::Conflict>,
    /// The outermost block's `#print_strict_params`. `None` leaves it to the setting.
    pub prints_parameters: Option<bool>,
}

/// A declaration.
#[derive(Debug)]
pub struct Declaration {
    /// The name.
    pub name: String,
    /// The line.
    pub line: u32,
    /// What is declared.
    pub what: Declared,
    /// What its type was found to be.
    pub kept: Kept,
}

/// What is declared.
#[derive(Debug)]
pub enum Declared {
    /// A variable.
    Variable {
        /// Its type.
        ty: TypeName,
        /// `COLLATE`
        collation: Option<Vec<String>>,
        /// `CONSTANT`
        is_constant: bool,
        /// `NOT NULL`
        not_null: bool,
        /// Its first value.
        value: Option<Sql>,
    },
    /// `ALIAS FOR` another one.
    Alias(String),
    /// A cursor.
    Cursor {
        /// Its parameters.
        parameters: Vec<(String, TypeName)>,
        /// `false` for `NO SCROLL`.
        scrolls: bool,
        /// The query.
        query: Sql,
    },
}

/// How a type is named.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TypeName {
    /// `record`, or `refcursor`, which are no types of SQL here.
    Record,
    /// `refcursor`: the name of a cursor.
    Cursor,
    /// Any SQL type, or the name of a table for its rows.
    Named(String),
    /// `t.c%TYPE`, `v%TYPE`
    TypeOf(Vec<String>),
    /// `t%ROWTYPE`
    RowOf(Vec<String>),
    /// `t.c%TYPE[]`, `t%ROWTYPE[]`
    ArrayOf(Box<TypeName>),
}

/// WHEN ... THEN of an exception clause.
#[derive(Debug)]
pub struct Handler {
    /// Names of conditions, or five letters of SQLSTATE; `others` for all.
    pub conditions: Vec<Condition>,
    /// What is done.
    pub steps: Vec<Step>,
}

/// A condition that a handler waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// `OTHERS`
    Others,
    /// A name, such as `division_by_zero`, with the line.
    Named(String),
    /// `SQLSTATE '22012'`
    State(String),
}

/// What an assignment changes.
#[derive(Debug)]
pub struct Target {
    /// `v`, `r.f`, `label.v`
    pub path: Vec<String>,
    /// The texts of subscripts: `a[i]`.
    pub subscripts: Vec<Subscript>,
}

/// A step from a value to a part of it. Expressions are SQL text.
#[derive(Debug)]
pub enum Subscript {
    /// `[n]`
    Element(Sql),
    /// `[m:n]`
    Slice([Option<Sql>; 2]),
    /// `.name`, behind an element.
    Field(String),
}

/// A statement.
#[derive(Debug)]
pub struct Step {
    /// The line, from 1.
    pub line: u32,
    /// What is done.
    pub action: Action,
}

/// What a statement does.
#[derive(Debug)]
pub enum Action {
    /// `BEGIN ... END`
    Block(Block),
    /// `v := e`
    Assign(Target, Sql),
    /// `IF`, `CASE WHEN`: the first branch that holds, or else the last list.
    If(Vec<(Sql, Vec<Step>)>, Vec<Step>),
    /// `CASE e WHEN ...`: a variable with a name that nobody can write holds the value, and conditions compare it.
    Case {
        /// The name.
        variable: String,
        /// The value.
        value: Sql,
        /// Conditions and what is done then.
        branches: Vec<(Sql, Vec<Step>)>,
        /// `ELSE`; without it there is an error when nothing fits.
        otherwise: Option<Vec<Step>>,
    },
    /// A loop.
    Loop {
        /// `<<label>>`
        label: Option<String>,
        /// Over what.
        over: Over,
        /// What is done.
        steps: Vec<Step>,
    },
    /// `EXIT`, `CONTINUE`
    Leave {
        /// `CONTINUE`
        goes_on: bool,
        /// Which loop.
        label: Option<String>,
        /// `WHEN`
        when: Option<Sql>,
    },
    /// `RETURN`
    Return(Option<Sql>),
    /// `RETURN NEXT`
    ReturnNext(Option<Sql>),
    /// `RETURN QUERY`
    ReturnQuery(Source),
    /// `RAISE`
    Raise(Raise),
    /// `ASSERT`
    Assert(Sql, Option<Sql>),
    /// Any statement of SQL.
    Sql {
        /// The text, without INTO.
        source: Source,
        /// `PERFORM`: there are rows that nobody wants.
        is_perform: bool,
        /// Where the row goes.
        into: Option<Into>,
    },
    /// `GET DIAGNOSTICS`
    Diagnostics {
        /// `STACKED`
        is_stacked: bool,
        /// What goes where.
        items: Vec<(Target, String)>,
    },
    /// `OPEN`
    Open {
        /// The variable.
        cursor: Target,
        /// The query, or the arguments of the cursor's own.
        what: Opened,
        /// `false` for `NO SCROLL`.
        scrolls: bool,
    },
    /// `FETCH`, `MOVE`
    Fetch {
        /// The variable.
        cursor: Target,
        /// Which row.
        direction: Direction,
        /// The factor for the number in `direction`.
        count: Option<Sql>,
        /// Where it goes; `None` for `MOVE`.
        into: Option<Into>,
    },
    /// `CLOSE`
    Close(Target),
    /// `NULL`
    Null,
    /// `COMMIT`, `ROLLBACK` of a procedure.
    End {
        /// `COMMIT`
        commits: bool,
        /// `AND CHAIN`
        chain: bool,
    },
}

/// Which row a FETCH is after.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// The next one, the one before, and so on.
    Relative(i64),
    /// `FORWARD n`, `BACKWARD n`: the same, but all rows on the way are counted.
    Counted(i64),
    /// By number; negative ones count from the end.
    Absolute(i64),
}

/// What a cursor is opened with.
#[derive(Debug)]
pub enum Opened {
    /// Its own query, with arguments.
    Own(Vec<(Option<String>, Sql)>),
    /// `FOR query`
    Query(Source),
}

/// SQL that yields rows.
#[derive(Debug)]
pub enum Source {
    /// As it is written.
    Text(Sql),
    /// `EXECUTE e USING ...`
    Computed {
        /// The text's expression.
        text: Sql,
        /// `$1`, `$2`, ...
        using: Vec<Sql>,
    },
}

/// `INTO`
#[derive(Debug)]
pub struct Into {
    /// `STRICT`: exactly one row.
    pub is_strict: bool,
    /// The variables.
    pub targets: Vec<Target>,
}

/// What a loop goes over.
#[derive(Debug)]
pub enum Over {
    /// Nothing: until it is left.
    Forever,
    /// `WHILE`
    While(Sql),
    /// `FOR i IN a..b`
    Numbers {
        /// The variable, which is the loop's own.
        variable: String,
        /// From.
        first: Sql,
        /// To.
        last: Sql,
        /// `BY`
        by: Option<Sql>,
        /// `REVERSE`
        is_reverse: bool,
    },
    /// `FOR r IN query`
    Rows {
        /// The variables.
        targets: Vec<Target>,
        /// The query.
        source: Source,
    },
    /// `FOR r IN cursor`
    Cursor {
        /// The variable, which is the loop's own.
        variable: String,
        /// The cursor.
        cursor: String,
        /// Its arguments.
        arguments: Vec<(Option<String>, Sql)>,
    },
    /// `FOREACH v IN ARRAY a`
    Elements {
        /// The variables.
        targets: Vec<Target>,
        /// `SLICE`
        slice: u32,
        /// The array.
        array: Sql,
    },
}

/// `RAISE`
#[derive(Debug, Default)]
pub struct Raise {
    /// How loud.
    pub level: Level,
    /// The message, with `%` for arguments.
    pub format: Option<String>,
    /// What comes in the places of `%`.
    pub arguments: Vec<Sql>,
    /// A condition's name or SQLSTATE in the place of a message.
    pub condition: Option<Condition>,
    /// `USING name = e`
    pub options: Vec<(String, Sql)>,
}

/// How loud a message is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Level {
    /// `DEBUG`
    Debug,
    /// `LOG`
    Log,
    /// `INFO`
    Info,
    /// `NOTICE`
    Notice,
    /// `WARNING`
    Warning,
    /// `EXCEPTION`
    #[default]
    Exception,
}
