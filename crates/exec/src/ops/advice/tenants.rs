//! Finds the families that a schema suggests.
//!
//! Every table's key is a candidate for a tenant, and so is a column that several tables have in common. A candidate
//! reaches other tables along foreign keys and by names. The one that gathers most tables takes them first. If
//! another has about as good a claim to them, the user must choose.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::{ColumnId, IndexDesc, Privileges, SchemaId, TableDesc, TableId};
use meridian_datum::Result;

use super::{Survey, joins, key_of, names, shared};

/// A table, and the columns in which it has a tenant.
#[derive(Clone)]
pub(super) struct Holder<'a> {
    pub(super) table: &'a TableDesc,
    pub(super) tenant: Vec<ColumnId>,
}

impl Holder<'_> {
    pub(super) fn leads(&self, index: &IndexDesc) -> bool {
        index.columns.iter().map(|part| part.column).take(self.tenant.len()).eq(self.tenant.iter().copied())
    }

    pub(super) fn leads_key(&self) -> bool {
        self.leads(&self.table.primary)
    }

    pub(super) fn may_be_null(&self) -> bool {
        self.tenant.iter().any(|id| self.table.is_nullable(self.table.ordinal(*id)))
    }

    /// A table with several references to a tenant belongs to the one with the highest rank.
    fn rank(&self) -> (bool, bool) {
        (self.leads_key(), !self.may_be_null())
    }
}

pub(super) struct Candidate<'a> {
    /// The root, or a table of the family if that exists. Otherwise the table after which a root is to be made.
    pub(super) anchor: Holder<'a>,
    pub(super) lacks_root: bool,
    /// All tables that have the tenant, also those that cannot join.
    holders: BTreeMap<TableId, Holder<'a>>,
}

/// The layout after all steps.
#[derive(Default)]
pub(super) struct Layout<'a> {
    /// Each family with the tables that are to join it, apart from its root.
    pub(super) families: Vec<(Candidate<'a>, Vec<Holder<'a>>)>,
    /// The tables of all families.
    pub(super) members: BTreeMap<TableId, Holder<'a>>,
    /// Those, and the tables that have a family's tenant but cannot join.
    pub(super) of_tenants: BTreeSet<TableId>,
    /// The tables that are to get a replica on every node.
    pub(super) shared: BTreeSet<TableId>,
    /// The tables among which the user must choose the root. The rest of the layout is then empty.
    pub(super) rivals: Vec<&'a TableDesc>,
}

/// Columns by their schema and folded name. A column with a foreign key of its own is left to that.
type Named<'a> = BTreeMap<(SchemaId, String), Vec<Holder<'a>>>;

fn named_columns<'a>(survey: &Survey<'a>) -> Named<'a> {
    let mut named = Named::new();
    for &table in &survey.tables {
        let refers = |id: ColumnId| table.foreign_keys.iter().any(|key| key.columns == [id]);
        for column in table.columns.iter().filter(|column| !column.hidden && !refers(column.id)) {
            let holder = Holder { table, tenant: vec![column.id] };
            let may_have_prefix = holder.leads_key() && table.primary.columns.len() > 1;
            for name in names::endings(&column.name).take(if may_have_prefix { 2 } else { 1 }) {
                named.entry((table.schema, name)).or_default().push(holder.clone());
            }
        }
    }
    named
}

/// The tables that refer to a holder by columns which include its tenant.
fn children<'a>(survey: &Survey<'a>, parent: &Holder<'a>) -> Vec<Holder<'a>> {
    let mut found = Vec::new();
    for (table, key) in survey.catalog.keys_to(parent.table.id) {
        let own = |id: &ColumnId| Some(key.columns[key.referenced.iter().position(|other| other == id)?]);
        let tenant: Option<Vec<ColumnId>> = parent.tenant.iter().map(own).collect();
        found.extend(tenant.map(|tenant| Holder { table, tenant }));
    }
    for table in survey.catalog.children(parent.table.id).filter(|_| parent.leads_key()) {
        found.push(Holder { table, tenant: key_of(table)[..parent.tenant.len()].to_vec() });
    }
    found
}

impl<'a> Candidate<'a> {
    fn new(survey: &Survey<'a>, anchor: Holder<'a>, lacks_root: bool, mut pending: Vec<Holder<'a>>) -> Self {
        let mut holders: BTreeMap<TableId, Holder<'a>> = BTreeMap::new();
        pending.push(anchor.clone());
        while let Some(holder) = pending.pop() {
            if holders.get(&holder.table.id).is_none_or(|known| known.rank() < holder.rank()) {
                pending.extend(children(survey, &holder).into_iter().rev());
                holders.insert(holder.table.id, holder);
            }
        }
        Candidate { anchor, lacks_root, holders }
    }

    /// The candidate of a table's key, or of its family's tenant.
    fn of_table(survey: &Survey<'a>, named: &Named<'a>, table: &'a TableDesc) -> Self {
        let width = table.family().map_or(table.primary.columns.len(), |family| family.tenant_columns);
        let holder = |table: &'a TableDesc| Holder { table, tenant: key_of(table)[..width].to_vec() };
        let column = table.part_name(table.key_ordinals()[0]);
        let aliases = match (width, table.primary.columns.len()) {
            (1, 1) => names::references(&table.name, &column),
            (1, _) if names::is_telling(&column) => vec![names::folded(&column)],
            _ => Vec::new(),
        };
        let by_name = aliases.into_iter().filter_map(|name| named.get(&(table.schema, name)));
        let mut known: Vec<Holder<'a>> = by_name.flatten().cloned().collect();
        if let Some(family) = table.family() {
            known.extend(survey.catalog.family_tables(family.id).map(|member| holder(member)));
        }
        Candidate::new(survey, holder(table), false, known)
    }

    /// The candidate of columns with one name, which no table has for its key.
    fn of_name(survey: &Survey<'a>, name: &str, columns: &[Holder<'a>]) -> Option<Self> {
        let is_whole_name =
            |own: &&Holder<'a>| names::folded(&own.table.part_name(own.table.ordinal(own.tenant[0]))) == name;
        let is_key = |own: &Holder<'a>| key_of(own.table) == own.tenant;
        let is_prefix = names::is_telling(name) && columns.iter().filter(|own| own.leads_key()).count() > 1;
        if !(is_prefix || names::means_tenant(name)) || columns.iter().any(is_key) {
            return None;
        }
        let anchor = columns.iter().filter(is_whole_name).find(|own| joins::can_model_root(survey, own))?;
        let may_create = survey.may_in(anchor.table.schema, Privileges::CREATE);
        may_create.then(|| Candidate::new(survey, anchor.clone(), true, columns.to_vec()))
    }

    fn exists(&self) -> bool {
        self.anchor.table.family().is_some()
    }

    fn is_named_tenant(&self) -> bool {
        let is_named =
            |own: &Holder<'a>| names::means_tenant(&own.table.part_name(own.table.ordinal(own.tenant[0])));
        !self.lacks_root && names::means_tenants(&self.anchor.table.name)
            || is_named(&self.anchor)
            || 2 * self.others().filter(|own| is_named(own)).count() > self.others().count()
    }

    fn is_of_users(&self) -> bool {
        !self.lacks_root && names::means_users(&self.anchor.table.name) && !self.is_named_tenant()
    }

    /// The tables that refer to the anchor.
    fn others(&self) -> impl Iterator<Item = &Holder<'a>> {
        self.holders.values().filter(|own| self.lacks_root || own.table.id != self.anchor.table.id)
    }

    /// Tables refer to a currency much as to a tenant, so new keys need further evidence: its name, or tables that
    /// have it and refer to each other.
    fn merits_new_keys(&self, able: &[Holder<'a>]) -> bool {
        let ids: BTreeSet<TableId> = able.iter().map(|own| own.table.id).collect();
        let refers_within = |own: &Holder<'a>| {
            own.table.foreign_keys.iter().any(|key| key.parent != own.table.id && ids.contains(&key.parent))
        };
        self.is_named_tenant()
            || !names::means_lookup(&self.anchor.table.name) && able.iter().any(refers_within)
    }

    /// The tables that would join, of those that the layout has left.
    fn joining(&self, survey: &Survey<'a>, layout: &Layout<'a>) -> Vec<Holder<'a>> {
        // A poll of a root crosses the rows of its members. A tenant's table is polled too, but only by rare chores.
        let is_new_root = !self.lacks_root && !self.exists();
        if is_new_root && survey.habits.is_queue(self.anchor.table) && !self.is_named_tenant() {
            return Vec::new();
        }
        let is_able = |own: &&Holder<'a>| match own.table.family() {
            Some(family) => Some(family) == self.anchor.table.family(),
            None => {
                layout.is_free(own.table)
                    && !survey.habits.is_queue(own.table)
                    && joins::can_join(survey, own, &self.anchor)
            }
        };
        let mut able: Vec<Holder<'a>> = self.others().filter(is_able).cloned().collect();
        // Beside a tenant, users are the authors of the tables that it has left, and not their owners.
        let is_elsewhere =
            |table: &&TableDesc| table.family().is_some_and(|own| Some(own) != self.anchor.table.family());
        let is_of_authors =
            self.is_of_users() && (!layout.families.is_empty() || survey.tables.iter().any(is_elsewhere));
        let takes_new_keys = !is_of_authors && self.merits_new_keys(&able);
        able.retain(|own| own.table.family().is_none() && (own.leads_key() || takes_new_keys));
        able
    }

    fn holds(&self, table: &TableDesc) -> bool {
        self.holders.contains_key(&table.id)
    }

    /// `true` if it holds most of the tables that would join `other`.
    fn competes_with(&self, survey: &Survey<'a>, other: &Candidate<'a>) -> bool {
        let theirs = other.joining(survey, &Layout::default());
        2 * theirs.iter().filter(|own| self.holds(own.table)).count() > theirs.len()
    }

    /// Families that exist come first. A table that keeps its key counts double, and so does a tenant's usual name.
    fn score(&self, survey: &Survey<'a>) -> (bool, usize) {
        let joining = self.joining(survey, &Layout::default());
        let tables: usize = joining.iter().map(|own| 1 + usize::from(own.leads_key())).sum();
        (self.exists(), (tables + usize::from(!self.lacks_root)) * (1 + usize::from(self.is_named_tenant())))
    }
}

impl<'a> Layout<'a> {
    fn is_free(&self, table: &TableDesc) -> bool {
        !self.members.contains_key(&table.id) && !self.shared.contains(&table.id)
    }

    /// Makes the candidate's table a shared one, if it is a lookup table of tenants or of much larger tables.
    fn share(&mut self, survey: &Survey<'a>, candidate: &Candidate<'a>, needs_tenants: bool) {
        let table = candidate.anchor.table;
        let users: Vec<&TableDesc> = (candidate.others().map(|own| own.table))
            .chain(survey.catalog.keys_to(table.id).into_iter().map(|(child, _)| &**child))
            .collect();
        let is_wanted = users.iter().any(|user| {
            self.of_tenants.contains(&user.id) || !needs_tenants && shared::dwarfs(survey, user, table)
        });
        let is_of_tenant = self.of_tenants.contains(&table.id)
            || table.foreign_keys.iter().any(|key| self.of_tenants.contains(&key.parent));
        if !candidate.lacks_root && is_wanted && !is_of_tenant && shared::suits(survey, table, &users) {
            self.shared.insert(table.id);
        }
    }

    /// Adds the candidate's family, or gives the candidate back.
    fn form(&mut self, survey: &Survey<'a>, candidate: Candidate<'a>) -> Option<Candidate<'a>> {
        let (anchor, joining) = (&candidate.anchor, candidate.joining(survey, self));
        let can_begin = self.is_free(anchor.table) && joins::can_join(survey, anchor, anchor);
        if !(candidate.exists() || can_begin && joining.len() > usize::from(candidate.lacks_root)) {
            return Some(candidate);
        }
        let has_joined =
            |own: &&Holder<'a>| candidate.exists() && own.table.family() == anchor.table.family();
        let root = Some(anchor).filter(|_| !candidate.lacks_root);
        let members = candidate.holders.values().filter(has_joined).chain(root).chain(&joining);
        self.members.extend(members.map(|own| (own.table.id, own.clone())));
        self.of_tenants.extend(candidate.holders.keys());
        self.families.push((candidate, joining));
        None
    }
}

/// The candidates with their scores, best first.
fn candidates<'a>(survey: &Survey<'a>) -> Result<Vec<(usize, Candidate<'a>)>> {
    let (named, mut tables) = (named_columns(survey), survey.tables.clone());
    // A family is met at its root, which has the shortest key.
    tables.sort_by_key(|table| table.primary.columns.len());
    let (mut scored, mut families) = (Vec::new(), BTreeSet::new());
    tables.retain(|table| table.family().is_none_or(|family| families.insert(family.id)));
    let of_tables = tables.into_iter().map(|table| Candidate::of_table(survey, &named, table));
    let of_names = named.iter().filter_map(|((_, name), columns)| Candidate::of_name(survey, name, columns));
    for candidate in of_tables.chain(of_names) {
        survey.stmt.cancel.check()?;
        scored.push((candidate.score(survey), candidate));
    }
    // A tenant gathers more than its own tables do. So in a tie, the table that the other refers to is a lookup table.
    scored.sort_by_key(|(score, candidate)| Reverse((*score, candidate.anchor.table.foreign_keys.len())));
    let mut all: Vec<_> = scored.into_iter().map(|((_, score), candidate)| (score, candidate)).collect();
    // Many tables name their author, and a framework's own tables name nothing else. Users do not outvote a tenant.
    let is_outvoted = |(_, other): &(usize, Candidate<'a>)| {
        other.is_named_tenant() && other.joining(survey, &Layout::default()).len() > 1
    };
    if all.first().is_some_and(|(_, best)| best.is_of_users() && !best.exists())
        && let Some(at) =
            all.iter().position(is_outvoted).filter(|at| all[0].1.competes_with(survey, &all[*at].1))
    {
        all[..=at].rotate_right(1);
    }
    Ok(all)
}

/// The best candidate and those that are about as likely to be the tenant; empty if it has no such rival.
fn rivals<'a>(survey: &Survey<'a>, all: &[(usize, Candidate<'a>)]) -> Vec<&'a TableDesc> {
    let Some(((score, best), rest)) = all.split_first() else { return Vec::new() };
    // Keys that begin with the tenant leave no doubt.
    let changes_keys = best.joining(survey, &Layout::default()).iter().any(|own| !own.leads_key());
    if best.exists() || best.lacks_root || !changes_keys {
        return Vec::new();
    }
    let is_rival = |(own, other): &&(usize, Candidate<'a>)| {
        // Many tables name their author, so users win the count without being the tenant.
        if best.is_of_users() && !other.lacks_root {
            let tables = other.joining(survey, &Layout::default()).len();
            if tables > 0 && other.is_named_tenant() || tables > 1 && best.competes_with(survey, other) {
                return true;
            }
        }
        let is_close = match (best.is_named_tenant(), other.is_named_tenant()) {
            (true, false) => false,
            (false, true) => 2 * own > *score,
            _ => 4 * own > 3 * score,
        };
        // A tenant's projects are no rivals of the tenant, nor is a table that it refers to.
        let is_related = best.holds(other.anchor.table) || other.holds(best.anchor.table);
        is_close && !is_related && !other.lacks_root && best.competes_with(survey, other)
    };
    let others: Vec<&'a TableDesc> =
        rest.iter().filter(is_rival).map(|(_, other)| other.anchor.table).collect();
    if others.is_empty() { others } else { [vec![best.anchor.table], others].concat() }
}

pub(super) fn find<'a>(survey: &Survey<'a>) -> Result<Layout<'a>> {
    let all = candidates(survey)?;
    let (mut layout, mut rest) = (Layout { rivals: rivals(survey, &all), ..Layout::default() }, Vec::new());
    if !layout.rivals.is_empty() {
        return Ok(layout);
    }
    for (_, candidate) in all {
        survey.stmt.cancel.check()?;
        // A lookup table with children of its own, such as translations, serves the tenants better as a shared one.
        layout.share(survey, &candidate, true);
        rest.extend(layout.form(survey, candidate));
    }
    rest.iter().for_each(|candidate| layout.share(survey, candidate, false));
    Ok(layout)
}
