//! Triggers of tables: which function is called when rows are written.

use std::borrow::Cow;
use std::collections::BTreeSet;

use prost::Message;

use crate::descriptor::TableDesc;
use crate::foreign_key::Timing;
use crate::ids::{ColumnId, ObjectId};
use crate::memo::Memo;
use crate::objects::derived_oid;
use crate::snapshot::CatalogSnapshot;
use crate::store::CodecError;

/// When a trigger's function is called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TriggerTime {
    /// `BEFORE`
    Before = 1,
    /// `AFTER`
    After = 2,
    /// `INSTEAD OF`, of views.
    Instead = 3,
}

/// What is done to rows. A trigger may be about several.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TriggerEvent {
    /// `INSERT`
    Insert = 4,
    /// `DELETE`
    Delete = 8,
    /// `UPDATE`
    Update = 16,
    /// `TRUNCATE`
    Truncate = 32,
}

/// In which sessions a trigger is called, by their `session_replication_role`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Enabled {
    /// `ENABLE TRIGGER`: in those that are no replicas.
    AtOrigin,
    /// `ENABLE REPLICA TRIGGER`
    AtReplica,
    /// `ENABLE ALWAYS TRIGGER`
    Always,
    /// `DISABLE TRIGGER`
    Never,
}

impl Enabled {
    /// `true` if the trigger is called in a session that is a replica, or is none.
    pub fn holds_for(self, is_replica: bool) -> bool {
        self == Enabled::Always || self == if is_replica { Enabled::AtReplica } else { Enabled::AtOrigin }
    }

    fn from_record(is_disabled: bool, at_replica: bool) -> Enabled {
        match (is_disabled, at_replica) {
            (false, false) => Enabled::AtOrigin,
            (false, true) => Enabled::Always,
            (true, true) => Enabled::AtReplica,
            (true, false) => Enabled::Never,
        }
    }

    /// `pg_trigger.tgenabled`
    pub fn letter(self) -> &'static str {
        match self {
            Enabled::AtOrigin => "O",
            Enabled::AtReplica => "R",
            Enabled::Always => "A",
            Enabled::Never => "D",
        }
    }
}

/// A trigger of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TriggerDesc {
    /// Its row in `pg_trigger`; 0 while it is yet to be made.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// The function.
    pub function: ObjectId,
    /// When it is called.
    pub time: TriggerTime,
    /// [`TriggerEvent`]s, added up.
    pub events: u32,
    /// `UPDATE OF`: only where one of these is assigned to.
    pub columns: Vec<ColumnId>,
    /// `FOR EACH ROW`
    pub is_of_rows: bool,
    /// `WHEN`, over the rows `old` and `new`.
    pub condition: Option<String>,
    /// What the function finds in `tg_argv`.
    pub arguments: Vec<String>,
    /// `REFERENCING OLD TABLE`: what the function calls the rows as they were before the statement.
    pub old_table: Option<String>,
    /// `REFERENCING NEW TABLE`: and as they are after it.
    pub new_table: Option<String>,
    /// `CREATE CONSTRAINT TRIGGER`: when it is called, as a constraint is looked at.
    pub constraint: Option<Timing>,
    /// In which sessions it is called.
    pub enabled: Enabled,
    /// A foreign key's action fires this statement trigger even if it finds no rows. Triggers from before cluster
    /// version 4 lack this, because their programs count on fewer calls.
    pub sees_empty_actions: bool,
    /// What was made of the condition.
    pub memo: Memo,
}

impl TriggerTime {
    /// As SQL says it.
    pub fn words(self) -> &'static str {
        match self {
            TriggerTime::Before => "BEFORE",
            TriggerTime::After => "AFTER",
            TriggerTime::Instead => "INSTEAD OF",
        }
    }
}

impl CatalogSnapshot {
    /// The triggers of a table. A partition has those that the tables above it have for each row.
    pub fn triggers<'t>(&self, table: &'t TableDesc) -> Cow<'t, [TriggerDesc]> {
        let own = &table.notes.triggers;
        let above = if table.partition.is_some() { self.partition_ancestors(table) } else { Vec::new() };
        let mut all = Cow::Borrowed(own.as_slice());
        for (level, parent) in above.iter().enumerate() {
            for trigger in parent.notes.triggers.iter().filter(|trigger| trigger.is_of_rows) {
                let here = |id: &ColumnId| {
                    let name = &parent.columns[parent.ordinal(*id)].name;
                    table.columns.iter().find(|c| !c.hidden && c.name == *name).map(|c| c.id)
                };
                let columns = trigger.columns.iter().filter_map(here).collect();
                let mut below = std::iter::once(table).chain(above[..level].iter().map(|t| &***t));
                let switched = below.find_map(|t| t.notes.switched.get(&trigger.oid).copied());
                let enabled = switched.unwrap_or(trigger.enabled);
                // Its condition is about columns in other places.
                let trigger = TriggerDesc { columns, enabled, memo: Memo::default(), ..trigger.clone() };
                all.to_mut().push(trigger);
            }
        }
        if let Cow::Owned(all) = &mut all {
            all.sort_by(|a, b| a.name.cmp(&b.name));
        }
        all
    }

    /// The oid of a table's foreign key, and then those of the keys that it belongs to in the partitioned tables above.
    pub fn key_lineage(&self, table: &TableDesc, key: u32) -> Vec<u32> {
        let above = self.partitioned_parent(table).and_then(|parent| {
            let (whole, _) = parent.keys_in_partition(table).into_iter().find(|(_, own)| own.oid == key)?;
            Some(self.key_lineage(parent, whole.oid))
        });
        std::iter::once(key).chain(above.into_iter().flatten()).collect()
    }

    /// The foreign keys whose triggers `ENABLE` and `DISABLE TRIGGER ALL` of `named` reach in `table`, which is that
    /// table or one of its partitions. A partition's own keys are not reached from above.
    pub fn switched_keys(&self, named: &TableDesc, table: &TableDesc) -> BTreeSet<u32> {
        let is_named = |oid: &u32| named.foreign_keys.iter().any(|key| key.oid == *oid);
        let own = table.foreign_keys.iter().map(|key| key.oid);
        let mut keys: BTreeSet<u32> =
            own.filter(|oid| self.key_lineage(table, *oid).iter().any(is_named)).collect();
        for (child, key) in self.keys_to_rows(named) {
            keys.extend(self.key_lineage(child, key.oid).pop());
        }
        keys
    }

    /// `true` if `DISABLE TRIGGER ALL` lets the writes to `table` pass a foreign key of `child`.
    pub fn skips_key(&self, table: &TableDesc, child: &TableDesc, key: u32) -> bool {
        let skipped = &table.notes.skipped_keys;
        self.skips_all_keys(table)
            || (!skipped.is_empty() && self.key_lineage(child, key).iter().any(|oid| skipped.contains(oid)))
    }

    /// `true` if the table, or one above it, [skips all keys](crate::Notes::skips_all_keys).
    pub fn skips_all_keys(&self, table: &TableDesc) -> bool {
        table.notes.skips_all_keys()
            || self.partitioned_parent(table).is_some_and(|parent| self.skips_all_keys(parent))
    }

    /// The triggers of a table as `pg_trigger` lists them, each with the oid of the one above that it stands for, or 0.
    pub fn listed_triggers(&self, table: &TableDesc) -> Vec<(TriggerDesc, u32)> {
        let oid_at = |table: &TableDesc, oid: u32| match table.notes.triggers.iter().any(|t| t.oid == oid) {
            true => oid,
            false => derived_oid("trigger", &[&table.id.0.to_be_bytes(), &oid.to_be_bytes()]),
        };
        let list = |trigger: &TriggerDesc| {
            let oid = oid_at(table, trigger.oid);
            let parent = self.partitioned_parent(table).filter(|_| oid != trigger.oid);
            (TriggerDesc { oid, ..trigger.clone() }, parent.map_or(0, |parent| oid_at(parent, trigger.oid)))
        };
        self.triggers(table).iter().map(list).collect()
    }
}

impl TriggerDesc {
    /// Whether it is about an event.
    pub fn is_about(&self, event: TriggerEvent) -> bool {
        self.events & event as u32 != 0
    }

    /// `pg_trigger.tgtype`
    pub fn kind(&self) -> u32 {
        let time = match self.time {
            TriggerTime::Before => 2,
            TriggerTime::After => 0,
            TriggerTime::Instead => 64,
        };
        u32::from(self.is_of_rows) | time | self.events
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TriggerRecord {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, tag = "3")]
    function: u32,
    /// 1 before, 2 after, 3 instead.
    #[prost(uint32, tag = "4")]
    time: u32,
    #[prost(uint32, tag = "5")]
    events: u32,
    #[prost(uint32, repeated, tag = "6")]
    columns: Vec<u32>,
    #[prost(bool, tag = "7")]
    is_of_rows: bool,
    #[prost(string, optional, tag = "8")]
    condition: Option<String>,
    #[prost(string, repeated, tag = "9")]
    arguments: Vec<String>,
    #[prost(bool, tag = "10")]
    is_disabled: bool,
    #[prost(string, optional, tag = "11")]
    old_table: Option<String>,
    #[prost(string, optional, tag = "12")]
    new_table: Option<String>,
    /// Of a constraint: 1 not deferrable, 2 deferrable, 3 deferred.
    #[prost(uint32, tag = "13")]
    constraint: u32,
    /// It is called in sessions that are replicas, whatever `is_disabled` says of the others.
    #[prost(bool, tag = "14")]
    at_replica: bool,
    #[prost(bool, tag = "470")]
    sees_empty_actions: bool,
}

impl TriggerRecord {
    pub(crate) fn of(t: &TriggerDesc) -> Self {
        TriggerRecord {
            oid: t.oid,
            name: t.name.clone(),
            function: t.function.0,
            time: t.time as u32,
            events: t.events,
            columns: t.columns.iter().map(|c| c.0).collect(),
            is_of_rows: t.is_of_rows,
            condition: t.condition.clone(),
            arguments: t.arguments.clone(),
            is_disabled: !t.enabled.holds_for(false),
            at_replica: t.enabled.holds_for(true),
            sees_empty_actions: t.sees_empty_actions,
            old_table: t.old_table.clone(),
            new_table: t.new_table.clone(),
            constraint: match t.constraint {
                None => 0,
                Some(Timing::Immediate) => 1,
                Some(Timing::Deferrable) => 2,
                Some(Timing::Deferred) => 3,
            },
        }
    }

    pub(crate) fn trigger(self) -> Result<TriggerDesc, CodecError> {
        let time = match self.time {
            1 => TriggerTime::Before,
            2 => TriggerTime::After,
            3 => TriggerTime::Instead,
            value => return Err(CodecError::Unknown { field: "trigger's time", value: u64::from(value) }),
        };
        let constraint = match self.constraint {
            0 => None,
            1 => Some(Timing::Immediate),
            2 => Some(Timing::Deferrable),
            3 => Some(Timing::Deferred),
            value => {
                return Err(CodecError::Unknown { field: "trigger's constraint", value: u64::from(value) });
            }
        };
        Ok(TriggerDesc {
            oid: self.oid,
            name: self.name,
            function: ObjectId(self.function),
            time,
            events: self.events,
            columns: self.columns.into_iter().map(ColumnId).collect(),
            is_of_rows: self.is_of_rows,
            condition: self.condition,
            arguments: self.arguments,
            enabled: Enabled::from_record(self.is_disabled, self.at_replica),
            sees_empty_actions: self.sees_empty_actions,
            old_table: self.old_table,
            new_table: self.new_table,
            constraint,
            memo: Memo::default(),
        })
    }
}

/// An entry of [`crate::Notes::switched`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SwitchRecord {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(bool, tag = "2")]
    is_disabled: bool,
    #[prost(bool, tag = "3")]
    at_replica: bool,
}

impl SwitchRecord {
    pub(crate) fn of((oid, enabled): (&u32, &Enabled)) -> Self {
        SwitchRecord {
            oid: *oid,
            is_disabled: !enabled.holds_for(false),
            at_replica: enabled.holds_for(true),
        }
    }

    pub(crate) fn switch(&self) -> (u32, Enabled) {
        (self.oid, Enabled::from_record(self.is_disabled, self.at_replica))
    }
}
