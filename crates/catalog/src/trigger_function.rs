//! Functions that triggers may call without anybody having written them: two keep a `tsvector` up to date, one skips
//! updates that change nothing, `lo_manage` removes the large objects that a column no longer names, and `moddatetime`
//! stamps a row.
//!
//! Each becomes a function in PL/pgSQL whose text has the columns of the trigger's arguments.

use crate::ident::quote_ident;
use crate::ids::{ObjectId, SchemaId};
use crate::memo::Memo;
use crate::notes::Notes;
use crate::object::{Head, Language, Planning, Returns, RoutineDesc, RoutineVolatility};
use crate::trigger::TriggerDesc;

/// Their oids and names.
const ALL: [(ObjectId, &str); 5] = [
    (MODDATETIME, "moddatetime"),
    (LO_MANAGE, "lo_manage"),
    (SUPPRESS, "suppress_redundant_updates_trigger"),
    (ObjectId(3752), "tsvector_update_trigger"),
    (ObjectId(3753), "tsvector_update_trigger_column"),
];

/// It comes with the extension `lo`.
const LO_MANAGE: ObjectId = ObjectId(16_273);

/// It comes with the extension of its name.
const MODDATETIME: ObjectId = ObjectId(16_163);

const SUPPRESS: ObjectId = ObjectId(1291);

/// Rows are compared by their representation: not all types have `=`, `1.0` is no redundant update of `1.00`, and
/// different values may have one text.
const SUPPRESS_BODY: &str = "BEGIN
    IF (TG_OP, TG_WHEN, TG_LEVEL) <> ('UPDATE', 'BEFORE', 'ROW') THEN
        RAISE 'suppress_redundant_updates_trigger: must be called before update for each row' USING ERRCODE = '39P01';
    END IF;
    IF NEW OPERATOR(pg_catalog.*=) OLD THEN RETURN NULL; END IF;
    RETURN NEW;
END";

/// The function of this name.
pub fn trigger_function_named(name: &str) -> Option<ObjectId> {
    ALL.into_iter().find(|(_, known)| *known == name).map(|(id, _)| id)
}

/// The name of a function.
pub fn trigger_function_name(id: ObjectId) -> Option<&'static str> {
    ALL.into_iter().find(|(known, _)| *known == id).map(|(_, name)| name)
}

/// Fewest arguments of a function. For a `tsvector` they are the column to write, a configuration or the column that has one, and
/// a column to read.
pub fn trigger_arguments_min(function: ObjectId) -> usize {
    match function {
        SUPPRESS => 0,
        LO_MANAGE | MODDATETIME => 1,
        _ => 3,
    }
}

/// The function that a trigger calls. `None` for those of users.
///
/// # Panics
/// When the trigger has too few arguments, which CREATE TRIGGER refuses.
pub fn trigger_function(trigger: &TriggerDesc) -> Option<RoutineDesc> {
    let name = trigger_function_name(trigger.function)?;
    let body = match trigger.function {
        SUPPRESS => SUPPRESS_BODY.to_owned(),
        LO_MANAGE => unlink_body(&quote_ident(&trigger.arguments[0])),
        MODDATETIME => stamp_body(&quote_ident(&trigger.arguments[0])),
        _ => tsvector_body(trigger),
    };
    let head = Head {
        id: trigger.function,
        schema: SchemaId(0),
        name: name.to_owned(),
        owner: String::new(),
        notes: Notes::default(),
    };
    Some(RoutineDesc {
        head,
        is_procedure: false,
        parameters: Vec::new(),
        returns: Returns::Trigger,
        returns_set: false,
        language: Language::PlPgSql,
        body,
        volatility: RoutineVolatility::Volatile,
        is_strict: false,
        is_definer: false,
        settings: Vec::new(),
        planning: Planning::default(),
        aggregate: None,
        atomic: None,
        memo: Memo::default(),
    })
}

impl TriggerDesc {
    /// `true` for `suppress_redundant_updates_trigger`.
    pub fn compares_rows(&self) -> bool {
        self.function == SUPPRESS
    }

    /// The names of the columns from which a built-in function makes its `tsvector`. `None` for other functions.
    pub fn text_columns(&self) -> Option<&[String]> {
        self.arguments.get(2..).filter(|_| matches!(self.function, ObjectId(3752 | 3753)))
    }
}

fn stamp_body(column: &str) -> String {
    format!(
        "BEGIN
            IF (TG_OP, TG_WHEN, TG_LEVEL) <> ('UPDATE', 'BEFORE', 'ROW') THEN
                RAISE 'moddatetime: must be fired before update for each row' USING ERRCODE = '39P01';
            END IF;
            IF pg_catalog.pg_typeof(NEW.{column}) NOT IN ('timestamp'::regtype, 'timestamptz'::regtype) THEN
                RAISE 'attribute \"%\" of \"%\" must be type TIMESTAMP or TIMESTAMPTZ', TG_ARGV[0], TG_TABLE_NAME
                    USING ERRCODE = '09000';
            END IF;
            NEW.{column} := pg_catalog.now();
            RETURN NEW;
        END"
    )
}

fn unlink_body(column: &str) -> String {
    format!(
        "BEGIN
            IF OLD.{column} IS DISTINCT FROM NEW.{column} THEN PERFORM pg_catalog.lo_unlink(OLD.{column}); END IF;
            IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;
            RETURN NEW;
        END"
    )
}

fn tsvector_body(trigger: &TriggerDesc) -> String {
    let [result, config, texts @ ..] = trigger.arguments.as_slice() else {
        panic!("trigger {} has too few arguments", trigger.name);
    };
    let column = |name: &String| format!("NEW.{}", quote_ident(name));
    let config = match trigger.function {
        ObjectId(3752) => format!("'{}'::pg_catalog.regconfig", config.replace('\'', "''")),
        _ => column(config),
    };
    let texts: Vec<String> = texts.iter().map(column).collect();
    let vector = |text: &str| format!("pg_catalog.to_tsvector({config}, {text})");
    let joined = format!("pg_catalog.concat_ws(' ; ', {})", texts.join(", "));
    let apart: Vec<String> = texts.iter().map(|text| vector(&format!("pg_catalog.concat({text})"))).collect();
    let (result, apart) = (column(result), apart.join(" OPERATOR(pg_catalog.||) "));
    // One text keeps the positions of stop words at a column's end. But a comment, a script or a quoted attribute that
    // is left open would hide the words of the next column.
    format!(
        "BEGIN
            {result} := {};
            IF pg_catalog.strpos({joined}, '<') > 0 THEN
                IF pg_catalog.strip({result}) <> pg_catalog.strip({apart}) THEN {result} := {apart}; END IF;
            END IF;
            RETURN NEW;
        END",
        vector(&joined)
    )
}
