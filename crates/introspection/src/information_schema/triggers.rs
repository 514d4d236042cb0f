//! Triggers: the standard has one for each event, and none for TRUNCATE.

use meridian_catalog::{ObjectId, Part, Privileges, TableRef, TriggerDesc, TriggerEvent, VirtualTable};
use meridian_datum::Datum;

use super::{catalog, may_change, viewer};
use crate::functions::routine::trigger_function_text;
use crate::functions::shown_text;
use crate::pg_catalog::maker::{Maker, int, text};
use crate::pg_catalog::{Context, Rows, views};

const EVENTS: [(TriggerEvent, &str); 3] =
    [(TriggerEvent::Insert, "INSERT"), (TriggerEvent::Delete, "DELETE"), (TriggerEvent::Update, "UPDATE")];

/// The tables and views that have triggers, and that the role may do more with than read.
fn with_triggers(ctx: Context<'_>) -> Vec<(TableRef, &str, Vec<TriggerDesc>)> {
    let (snapshot, who) = (ctx.scope.snapshot, viewer(ctx));
    let tables = ctx.tables().map(|(t, schema)| (t.clone(), schema));
    let views = views::views(ctx).filter(|(view, _)| !view.head.notes.triggers.is_empty());
    let all = tables.chain(views.map(|(view, schema)| (view.as_table().into(), schema)));
    all.filter_map(|(t, schema)| {
        let mut triggers = snapshot.triggers(&t).into_owned();
        triggers.sort_by(|a, b| a.name.cmp(&b.name));
        (!triggers.is_empty() && may_change(ctx, &who, t.id.into())).then_some((
            t,
            schema.name.as_str(),
            triggers,
        ))
    })
    .collect()
}

pub(super) fn triggers(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "trigger_catalog trigger_schema trigger_name event_manipulation event_object_catalog event_object_schema \
         event_object_table action_order action_condition action_statement action_orientation action_timing \
         action_reference_old_table action_reference_new_table",
    );
    let who = viewer(ctx);
    for (t, schema, triggers) in with_triggers(ctx) {
        for (at, trigger) in triggers.iter().enumerate() {
            for (event, word) in EVENTS.into_iter().filter(|(event, _)| trigger.is_about(*event)) {
                let is_alike = |other: &&TriggerDesc| {
                    other.is_about(event)
                        && (other.time, other.is_of_rows) == (trigger.time, trigger.is_of_rows)
                };
                let condition = trigger.condition.as_deref().filter(|_| who.is(&t.owner));
                rows.push([
                    catalog(ctx),
                    text(schema),
                    text(&*trigger.name),
                    text(word),
                    catalog(ctx),
                    text(schema),
                    text(&*t.name),
                    int(triggers[..=at].iter().filter(is_alike).count()),
                    condition.map_or(Datum::Null, |stored| {
                        text(&*shown_text(stored, ctx.scope.snapshot, ctx.scope.session))
                    }),
                    text(crate::functions::trigger::action(
                        trigger,
                        trigger_function_text(trigger, ctx.scope),
                    )),
                    text(if trigger.is_of_rows { "ROW" } else { "STATEMENT" }),
                    text(trigger.time.words()),
                    trigger.old_table.as_deref().map_or(Datum::Null, text),
                    trigger.new_table.as_deref().map_or(Datum::Null, text),
                ]);
            }
        }
    }
    rows.finish()
}

/// `triggered_update_columns`, of the columns that the role may do more with than read.
pub(super) fn update_columns(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "trigger_catalog trigger_schema trigger_name event_object_catalog event_object_schema event_object_table \
         event_object_column",
    );
    let (snapshot, who) = (ctx.scope.snapshot, viewer(ctx));
    for (t, schema, triggers) in with_triggers(ctx) {
        let id: ObjectId = t.id.into();
        let may_write = |part: Part| {
            let held = who.may(snapshot, id, part);
            [Privileges::INSERT, Privileges::UPDATE, Privileges::REFERENCES].into_iter().any(|p| held.has(p))
        };
        let sees_all = who.owns(snapshot, id) || may_write(Part::Whole);
        for trigger in &triggers {
            for column in trigger.columns.iter().filter(|c| sees_all || may_write(Part::Column(**c))) {
                let (name, column) = (text(&*trigger.name), text(&*t.columns[t.ordinal(*column)].name));
                rows.push([
                    catalog(ctx),
                    text(schema),
                    name,
                    catalog(ctx),
                    text(schema),
                    text(&*t.name),
                    column,
                ]);
            }
        }
    }
    rows.finish()
}
