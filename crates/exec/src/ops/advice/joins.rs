//! The statements that take tables into their families.

use std::collections::BTreeSet;

use meridian_catalog::{
    Direction, IndexColumn, IndexDesc, IndexState, Part, Privileges, ReplicaIdentity, TableDesc, TableId,
    Timing, choose_name, family_obstacle, quote_ident,
};

use super::tenants::{Holder, Layout};
use super::{Step, Survey, column_list, key_of, tenant_first};

fn collation(survey: &Survey<'_>, holder: &Holder<'_>, position: usize) -> u32 {
    let (table, column) = (holder.table, holder.tenant[position]);
    survey.catalog.column_collation(&table.notes, column, table.part_type(table.ordinal(column)))
}

fn can_take_new_key(survey: &Survey<'_>, holder: &Holder<'_>, anchor: &Holder<'_>) -> bool {
    let (catalog, table) = (survey.catalog, holder.table);
    !holder.may_be_null()
        && !survey.habits.needs_key(catalog, table)
        && !survey.is_nested_or_parent(table)
        && !catalog.has_heirs(table.id)
        && table.notes.lineage.parents.is_empty()
        && survey.may_in(table.schema, Privileges::CREATE)
        && (0..holder.tenant.len()).all(|at| collation(survey, holder, at) == collation(survey, anchor, at))
}

/// A stand-in for the table after the earlier steps: it is in no nest, and its key is just the tenant.
fn prepared(survey: &Survey<'_>, holder: &Holder<'_>, anchor: &Holder<'_>) -> TableDesc {
    let (catalog, table) = (survey.catalog, holder.table);
    let mut next = TableDesc { id: TableId(0), interleave: None, ..table.clone() };
    next.notes.locality = Some(catalog.locality_of(table));
    next.notes.placements.clone_from(&catalog.nest_root(table).notes.placements);
    if !holder.leads_key() {
        let part = |at: usize| IndexColumn {
            column: holder.tenant[at],
            direction: Direction::Ascending,
            class: None,
            nulls_apart: false,
            collation: if anchor.leads_key() { anchor.table.primary.columns[at].collation } else { None },
        };
        next.primary.columns = (0..holder.tenant.len()).map(part).collect();
    }
    next.primary.columns.truncate(holder.tenant.len());
    next
}

fn may_alter_nest(survey: &Survey<'_>, table: &TableDesc) -> bool {
    survey.may_alter(table) && survey.catalog.children(table.id).all(|child| may_alter_nest(survey, child))
}

/// `true` if the steps can take a table into the family of `anchor`. A GLOBAL table is near every tenant already.
pub(super) fn can_join(survey: &Survey<'_>, holder: &Holder<'_>, anchor: &Holder<'_>) -> bool {
    !holder.table.hides_key()
        && survey.catalog.locality_of(holder.table) != meridian_catalog::Locality::Global
        && may_alter_nest(survey, holder.table)
        && survey.may_alter(anchor.table)
        && (holder.leads_key() || can_take_new_key(survey, holder, anchor))
        && family_obstacle(
            survey.catalog,
            &prepared(survey, holder, anchor),
            &prepared(survey, anchor, anchor),
        )
        .is_none()
}

/// `true` if a plain CREATE TABLE with the holder's column makes a root that the holder can join.
pub(super) fn can_model_root(survey: &Survey<'_>, holder: &Holder<'_>) -> bool {
    let table = holder.table;
    let ty = table.part_type(table.ordinal(holder.tenant[0])).base();
    table.family().is_none()
        && table.notes.locality.is_none()
        && !table.notes.placements.contains_key(&Part::Whole)
        && table.primary.columns[0].direction == Direction::Ascending
        && ty.user_type().is_none()
        && collation(survey, holder, 0) == survey.catalog.type_collation(&ty)
        && can_join(survey, holder, holder)
}

/// `true` for a unique index by which subscribers can know the rows as they do by the primary key.
fn can_be_identity(table: &TableDesc, index: &IndexDesc) -> bool {
    index.unique
        && index.state == IndexState::Public
        && index.predicate.is_none()
        && index.timing() == Timing::Immediate
        && index.columns.iter().map(|part| part.column).eq(key_of(table))
}

struct Script<'s> {
    survey: &'s Survey<'s>,
    steps: Vec<Step>,
    /// The tables that earlier steps take out of their nests.
    freed: BTreeSet<TableId>,
}

impl Script<'_> {
    fn rewrite(&self, table: &TableDesc) -> String {
        format!("Rewrites about {} rows, online.", self.survey.rows(table))
    }

    /// Takes a table out of its nest, after the tables that are nested in it.
    fn free(&mut self, table: &TableDesc) {
        let survey = self.survey;
        survey.catalog.children(table.id).for_each(|child| self.free(child));
        if table.interleave.is_some() && self.freed.insert(table.id) {
            let reason = "A nested table leaves its parent before either can join a family.";
            let price = self.rewrite(table) + " A foreign key replaces the nesting.";
            self.steps.push(survey.alter(table, "SET NO INTERLEAVE", reason, &price));
        }
    }

    /// The name that a unique constraint on the columns of the table's key would get.
    fn free_index_name(&self, table: &TableDesc) -> String {
        let columns: Vec<String> = table.key_ordinals().into_iter().map(|at| table.part_name(at)).collect();
        choose_name(&table.name, &columns, "key", &|name| {
            self.survey.catalog.relation_in(table.schema, name).is_some()
        })
    }

    fn change_key(&mut self, holder: &Holder<'_>) {
        let (table, key) = (holder.table, key_of(holder.table));
        let (old, new) = (column_list(table, &key), column_list(table, &tenant_first(&holder.tenant, &key)));
        let keeps_identity = self.survey.catalog.is_published(table)
            && matches!(table.replica_identity(), ReplicaIdentity::Index(index) if index.id == table.primary.id);
        let twin =
            table.indexes.iter().find(|index| can_be_identity(table, index)).map(|index| index.name.clone());
        let twin_name = twin.clone().unwrap_or_else(|| self.free_index_name(table));
        if !table.has_twin_of_key() || keeps_identity && twin.is_none() {
            let named = if keeps_identity {
                format!("CONSTRAINT {} ", quote_ident(&twin_name))
            } else {
                String::new()
            };
            let reason =
                format!("Foreign keys and lookups by ({old}) need an index once the primary key changes.");
            let price = "The index lies outside of the family, so each insert writes one more shard.";
            self.steps.push(self.survey.alter(table, &format!("ADD {named}UNIQUE ({old})"), &reason, price));
        }
        if keeps_identity {
            let action = format!("REPLICA IDENTITY USING INDEX {}", quote_ident(&twin_name));
            let reason = format!(
                "Subscribers go on knowing rows by ({old}), which publications with column lists need."
            );
            self.steps.push(self.survey.alter(table, &action, &reason, "None."));
        }
        let name = quote_ident(&table.primary.name);
        let action = format!("DROP CONSTRAINT {name}, ADD CONSTRAINT {name} PRIMARY KEY ({new})");
        let price = format!(
            "{} Can break ORMs that expect the key ({old}), and new statements with GROUP BY {old}. \
             A new foreign key must name ({old}). A lookup without the tenant reads two shards.",
            self.rewrite(table)
        );
        self.steps.push(self.survey.alter(
            table,
            &action,
            "The keys of a family begin with the tenant.",
            &price,
        ));
    }

    fn join(&mut self, holder: &Holder<'_>, root: &str) {
        let table = holder.table;
        self.free(table);
        if !holder.leads_key() {
            self.change_key(holder);
        }
        let tenant = column_list(table, &holder.tenant);
        let reason = format!("The family stores the rows and index entries of each ({tenant}) together.");
        let mut price = self.rewrite(table) + " A scan of all tenants gets slower.";
        let apart = table.indexes.iter().filter(|index| !index.is_internal && !holder.leads(index));
        let apart: Vec<String> = apart.map(|index| quote_ident(&index.name)).collect();
        if !apart.is_empty() {
            price = format!(
                "{price} Indexes that do not begin with the tenant stay apart: {}.",
                apart.join(", ")
            );
        }
        self.steps.push(self.survey.alter(table, &format!("SET INTERLEAVE IN {root}"), &reason, &price));
    }

    /// Returns the root's name in SQL.
    fn create_root(&mut self, model: &Holder<'_>) -> String {
        let (survey, schema) = (self.survey, model.table.schema);
        let column = &model.table.columns[model.table.ordinal(model.tenant[0])];
        let is_taken = |name: &str| {
            survey.catalog.relation_in(schema, name).is_some()
                || survey.catalog.type_in(schema, name).is_some()
        };
        let name = choose_name(&column.name, &[], "root", &is_taken);
        let (root, key) = (survey.qualified(schema, &name), quote_ident(&column.name));
        let reason = format!("A family needs a root, and no table has just {key} for its key.");
        let create = format!("CREATE TABLE {root} ({key} {} PRIMARY KEY)", column.ty.base().name_in_cast());
        self.steps.push(Step::new(&name, create, &reason, "One more table, which can stay empty."));
        self.steps.push(Step::new(
            &name,
            format!("ALTER TABLE {root} SET INTERLEAVE IN {root}"),
            &reason,
            "None.",
        ));
        root
    }
}

pub(super) fn steps(survey: &Survey<'_>, layout: &Layout<'_>) -> Vec<Step> {
    let mut script = Script { survey, steps: Vec::new(), freed: BTreeSet::new() };
    for (family, joining) in &layout.families {
        let anchor = &family.anchor;
        let root = if family.lacks_root { script.create_root(anchor) } else { survey.name(anchor.table) };
        if !family.lacks_root && anchor.table.family().is_none() {
            script.join(anchor, &root);
        }
        joining.iter().for_each(|holder| script.join(holder, &root));
    }
    script.steps
}

/// Asks which of several tables is the tenant. The statements are comments, so a script of them changes nothing.
pub(super) fn questions(survey: &Survey<'_>, rivals: &[&TableDesc]) -> Vec<Step> {
    let names: Vec<String> = rivals.iter().map(|table| quote_ident(&table.name)).collect();
    let reason = format!(
        "The tenant may be any of {}. Run this statement only for the right one, and ask for advice again.",
        names.join(", ")
    );
    let question = |table: &&TableDesc| {
        let root = survey.name(table);
        let statement = format!("ALTER TABLE {root} SET INTERLEAVE IN {root}");
        let price = format!("Rewrites about {} rows, online.", survey.rows(table));
        // A name may hold the end of a line.
        Step::new(&table.name, format!("-- {}", statement.replace(['\n', '\r'], "\n-- ")), &reason, &price)
    };
    rivals.iter().map(question).collect()
}
