//! Triggers that are constraints.
//!
//! PostgreSQL enforces a foreign key by two triggers on each of its tables. Meridian needs none, but lists them, because
//! tools learn from `tgenabled` whether a key is enforced.

use meridian_catalog::{
    KeyAction, TableRef, Timing, TriggerEvent, VirtualTable, key_trigger_oids, quote_ident,
};
use meridian_datum::{DataType, Datum};

use super::constraints::{self, Constraint, Kind};
use super::maker::{Maker, flag, int, letter, oid, text, vector};
use super::{Context, Rows, partitions};
use crate::functions::{Scope, reg_text};

/// PostgreSQL's functions are numbered from here in the order of [`FUNCTIONS`], two for each.
const FIRST_FUNCTION: u32 = 1644;
const FUNCTIONS: [&str; 6] = ["check", "cascade", "restrict", "setnull", "setdefault", "noaction"];

/// One of the triggers of a foreign key.
pub(super) struct KeyTrigger<'a> {
    pub(super) oid: u32,
    /// The trigger of the partitioned table that it stands for, or 0.
    parent: u32,
    table: &'a TableRef,
    /// The key's other table.
    other: &'a TableRef,
    event: TriggerEvent,
    /// A position in [`FUNCTIONS`].
    function: usize,
    timing: Timing,
}

impl KeyTrigger<'_> {
    fn name(&self) -> String {
        format!("RI_ConstraintTrigger_{}_{}", if self.function == 0 { "c" } else { "a" }, self.oid)
    }

    fn function_oid(&self) -> u32 {
        FIRST_FUNCTION + 2 * self.function as u32 + u32::from(self.event == TriggerEvent::Update)
    }
}

/// The triggers of a constraint of `table`; none unless it is an enforced foreign key.
pub(super) fn of_key<'a>(ctx: Context<'_>, table: &'a TableRef, c: &Constraint<'a>) -> Vec<KeyTrigger<'a>> {
    let Kind::Foreign { parent, key } = &c.kind else { return Vec::new() };
    if !key.enforced {
        return Vec::new();
    }
    let (parent, oids): (&'a TableRef, _) = (*parent, key_trigger_oids(c.oid));
    let above = partitions::parent_of(ctx, table, c).map(key_trigger_oids);
    let check = |(event, at): (TriggerEvent, usize)| KeyTrigger {
        oid: oids[at],
        parent: above.map_or(0, |oids| oids[at]),
        table,
        other: parent,
        event,
        function: 0,
        timing: key.timing,
    };
    let act = |(event, action, at): (TriggerEvent, KeyAction, usize)| KeyTrigger {
        oid: oids[at],
        parent: 0,
        table: parent,
        other: table,
        event,
        function: match action {
            KeyAction::Cascade => 1,
            KeyAction::Restrict => 2,
            KeyAction::SetNull => 3,
            KeyAction::SetDefault => 4,
            KeyAction::NoAction => 5,
        },
        timing: if action == KeyAction::NoAction { key.timing } else { Timing::Immediate },
    };
    let mut all = Vec::from([(TriggerEvent::Insert, 2), (TriggerEvent::Update, 3)].map(check));
    // The actions of the partitioned table's key serve its partitions too.
    if above.is_none() {
        all.extend(
            [(TriggerEvent::Delete, key.on_delete, 0), (TriggerEvent::Update, key.on_update, 1)].map(act),
        );
    }
    all
}

/// The rows of `pg_trigger` for the foreign keys of the tables that the context shows.
pub(super) fn pg_trigger(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid tgparentid tgrelid tgname tgfoid tgtype tgenabled tgisinternal tgconstrrelid tgconstrindid tgconstraint \
         tgdeferrable tginitdeferred tgattr tgargs",
    );
    for (t, _) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let Kind::Foreign { parent, key } = &c.kind else { continue };
            for trigger in of_key(ctx, t, &c) {
                let is_disabled = ctx.scope.snapshot.skips_key(trigger.table, t, key.oid);
                rows.push([
                    oid(trigger.oid),
                    oid(trigger.parent),
                    oid(trigger.table.id.0),
                    text(trigger.name()),
                    oid(trigger.function_oid()),
                    int(trigger.event as u32 | 1),
                    letter(if is_disabled { 'D' } else { 'O' }),
                    flag(true),
                    oid(trigger.other.id.0),
                    oid(parent.key_for(key, &key.referenced).map_or(0, |index| index.oid)),
                    oid(c.oid),
                    flag(trigger.timing != Timing::Immediate),
                    flag(trigger.timing == Timing::Deferred),
                    vector(DataType::Int2, []),
                    Datum::bytea(&b""[..]),
                ]);
            }
        }
    }
    rows.finish()
}

fn timing_words(timing: Timing) -> &'static str {
    match timing {
        Timing::Immediate => "NOT DEFERRABLE INITIALLY IMMEDIATE",
        Timing::Deferrable => "DEFERRABLE INITIALLY IMMEDIATE",
        Timing::Deferred => "DEFERRABLE INITIALLY DEFERRED",
    }
}

/// `pg_get_triggerdef` of a foreign key's trigger.
pub(crate) fn definition(scope: Scope<'_>, id: u32) -> Option<String> {
    let (ctx, snapshot) = (Context::new(scope), scope.snapshot);
    let trigger = snapshot.tables_with(id).find_map(|t| {
        constraints::of(snapshot, t).iter().flat_map(|c| of_key(ctx, t, c)).find(|trigger| trigger.oid == id)
    })?;
    let (event, suffix) = match trigger.event {
        TriggerEvent::Insert => ("INSERT", "ins"),
        TriggerEvent::Delete => ("DELETE", "del"),
        _ => ("UPDATE", "upd"),
    };
    Some(format!(
        "CREATE CONSTRAINT TRIGGER \"{}\" AFTER {event} ON {}.{} FROM {} {} FOR EACH ROW EXECUTE FUNCTION \
         \"RI_FKey_{}_{suffix}\"()",
        trigger.name(),
        quote_ident(snapshot.schema_name(trigger.table)),
        quote_ident(&trigger.table.name),
        reg_text(trigger.other.id.0, &DataType::RegClass, snapshot, scope.session),
        timing_words(trigger.timing),
        FUNCTIONS[trigger.function],
    ))
}

/// The rows of `pg_constraint` for CREATE CONSTRAINT TRIGGER. Each has the oid of its trigger.
pub(super) fn pg_constraint(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid conname connamespace contype condeferrable condeferred convalidated conrelid confupdtype confdeltype \
         confmatchtype conislocal connoinherit",
    );
    for (t, schema) in ctx.tables() {
        for trigger in &t.notes.triggers {
            let Some(timing) = trigger.constraint else { continue };
            rows.push([
                oid(trigger.oid),
                text(&*trigger.name),
                oid(schema.id.0),
                letter('t'),
                flag(timing != Timing::Immediate),
                flag(timing == Timing::Deferred),
                flag(true),
                oid(t.id.0),
                letter(' '),
                letter(' '),
                letter(' '),
                flag(true),
                flag(true),
            ]);
        }
    }
    rows.finish()
}

/// `pg_get_constraintdef` of a constraint trigger.
pub(crate) fn constraint_definition(scope: Scope<'_>, id: u32) -> Option<&'static str> {
    let mut triggers = scope.snapshot.tables_with(id).flat_map(|table| &table.notes.triggers);
    Some(match triggers.find(|trigger| trigger.oid == id)?.constraint? {
        Timing::Immediate => "TRIGGER",
        Timing::Deferrable => "TRIGGER DEFERRABLE",
        Timing::Deferred => "TRIGGER DEFERRABLE INITIALLY DEFERRED",
    })
}
