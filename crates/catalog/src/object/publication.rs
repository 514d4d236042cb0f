//! Publications: the changes that subscribers are sent, by table and by kind.
//!
//! A publication lies in its database and in no schema: [`Head::schema`] has the number of the database.

use prost::Message;

use super::{Head, Sql, SqlRecord};
use crate::descriptor::{ColumnDesc, TableDesc, TableRef};
use crate::hint::Hint;
use crate::ids::{ColumnId, DatabaseId, ObjectId, SchemaId, TableId};
use crate::notes::Part;
use crate::objects::derived_oid;
use crate::references::{Bond, Reference};
use crate::snapshot::CatalogSnapshot;
use crate::store::CodecError;

/// The kinds of changes that a publication has (`publish = '...'`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Changes {
    /// Rows that are inserted.
    pub inserts: bool,
    /// Rows that are updated.
    pub updates: bool,
    /// Rows that are deleted.
    pub deletes: bool,
    /// Tables that are truncated.
    pub truncates: bool,
}

impl Changes {
    /// What a publication has that says nothing of it.
    pub const ALL: Changes = Changes { inserts: true, updates: true, deletes: true, truncates: true };
    /// Nothing.
    pub const NONE: Changes = Changes { inserts: false, updates: false, deletes: false, truncates: false };
}

/// A table that a publication names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Which.
    pub table: TableId,
    /// The columns that are sent, in the order of their numbers. Empty: all of them, later ones included.
    pub columns: Vec<ColumnId>,
    /// `WHERE`: the rows whose changes are sent, as a condition over the table's columns.
    pub filter: Option<Sql>,
}

/// A publication.
///
/// Invariant: one for all tables names none. Members are in the order of their tables, each of them once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublicationDesc {
    /// Name, owner and so on.
    pub head: Head,
    /// `FOR ALL TABLES`
    pub all_tables: bool,
    /// `FOR TABLE`
    pub tables: Vec<Member>,
    /// `FOR TABLES IN SCHEMA`
    pub schemas: Vec<SchemaId>,
    /// What is sent of them.
    pub changes: Changes,
    /// Changes of a partition are sent as those of the partitioned table.
    pub via_root: bool,
    /// `publish_generated_columns = stored`
    pub sends_generated: bool,
}

/// What a publication has of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Published<'a> {
    /// The table that subscribers know: for a partition it may be one that it is a part of. Columns and filter are of that one.
    pub as_table: TableId,
    /// The columns that are sent, where these are not all.
    pub columns: Option<&'a [ColumnId]>,
    /// The rows whose changes are sent, where these are not all.
    pub filter: Option<&'a Sql>,
    /// The kinds of changes.
    pub changes: Changes,
    /// Stored generated columns are among all columns. A list decides for itself.
    pub sends_generated: bool,
}

impl Published<'_> {
    /// `true` if subscribers are sent this column of [`Self::as_table`].
    pub fn sends(&self, column: &ColumnDesc) -> bool {
        match self.columns {
            // Of the hidden columns, a list can name only the region.
            Some(listed) => listed.contains(&column.id),
            None => !column.hidden && !column.is_virtual && (!column.generated || self.sends_generated),
        }
    }
}

impl TableDesc {
    /// Whether a publication may have the table.
    pub fn is_publishable(&self) -> bool {
        let is_unlogged = self.notes.hints.contains_key(&(Part::Whole, Hint::Unlogged));
        self.materialized.is_none() && !self.id.is_temporary() && !is_unlogged && self.dropped_at.is_none()
    }
}

impl PublicationDesc {
    /// The database that it lies in.
    pub fn database(&self) -> DatabaseId {
        DatabaseId(self.head.schema.0)
    }

    /// What subscribers are sent of a table's changes; `None` for nothing. A partitioned table has no changes of its own, and is
    /// published only where it stands for its partitions.
    pub fn publishes(&self, catalog: &CatalogSnapshot, table: &TableDesc) -> Option<Published<'_>> {
        let is_here = catalog.schema_by_id(table.schema).is_some_and(|s| s.database == self.database());
        if !is_here || !table.is_publishable() || table.partitioning.is_some() && !self.via_root {
            return None;
        }
        let parent = |t: &&TableDesc| {
            let parent = t.partition.as_ref()?.parent;
            catalog.table(parent).map(|parent| &**parent)
        };
        let lineage = std::iter::successors(Some(table), parent);
        let named = lineage.filter(|t| {
            let is_member = self.tables.iter().any(|member| member.table == t.id);
            self.all_tables || is_member || self.schemas.contains(&t.schema)
        });
        let topmost = named.last()?;
        let shown = if self.via_root { topmost } else { table };
        // A schema brings all of its tables' rows, whatever is said of one of them.
        let member = self.tables.iter().find(|member| member.table == shown.id);
        let member = member.filter(|_| !self.schemas.contains(&shown.schema));
        Some(Published {
            as_table: shown.id,
            columns: member.filter(|m| !m.columns.is_empty()).map(|m| m.columns.as_slice()),
            filter: member.and_then(|m| m.filter.as_ref()),
            changes: self.changes,
            sends_generated: self.sends_generated,
        })
    }

    /// The tables that subscribers know it to have.
    pub fn published<'a>(
        &'a self,
        catalog: &'a CatalogSnapshot,
    ) -> impl Iterator<Item = (&'a TableRef, Published<'a>)> {
        let published = |table: &'a TableRef| Some((table, self.publishes(catalog, table)?));
        catalog
            .database_tables(self.database())
            .filter_map(published)
            .filter(|(table, published)| published.as_table == table.id)
    }

    /// The tables and schemas that it names.
    pub fn members(&self) -> impl Iterator<Item = ObjectId> + '_ {
        let tables = self.tables.iter().map(|member| ObjectId::from(member.table));
        tables.chain(self.schemas.iter().map(|id| (*id).into()))
    }

    /// The number of a member's row in `pg_publication_rel` or `pg_publication_namespace`.
    pub fn member_oid(&self, member: ObjectId) -> u32 {
        derived_oid("publication", &[&self.head.id.0.to_be_bytes(), &member.0.to_be_bytes()])
    }

    /// Takes away a table or a schema that is dropped.
    pub fn remove(&mut self, part: Part) {
        let Part::Member(id) = part else { panic!("a publication has no {part:?}") };
        self.tables.retain(|member| ObjectId::from(member.table) != id);
        self.schemas.retain(|schema| ObjectId::from(*schema) != id);
    }

    pub(super) fn references(&self) -> Vec<Reference> {
        let own = |id: ObjectId| (self.head.id, Part::Member(id));
        let member = |id: ObjectId| Reference { from: own(id), to: (id, Part::Whole), bond: Bond::Auto };
        let mut references: Vec<Reference> = self.schemas.iter().map(|id| member((*id).into())).collect();
        for Member { table, columns, filter } in &self.tables {
            let table = ObjectId::from(*table);
            // A table goes out of its publications as it is dropped, whatever they say of its columns: this comes first.
            references.push(member(table));
            references.extend(columns.iter().map(|column| Reference {
                from: own(table),
                to: (table, Part::Column(*column)),
                bond: Bond::Normal,
            }));
            let needed = filter.iter().flat_map(|filter| filter.references(own(table)));
            references.extend(needed.filter(|r| r.to != (table, Part::Whole)));
        }
        references
    }
}

#[derive(Clone, PartialEq, Message)]
struct MemberRecord {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint32, repeated, tag = "2")]
    columns: Vec<u32>,
    #[prost(message, optional, tag = "3")]
    filter: Option<SqlRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PublicationRecord {
    #[prost(bool, tag = "1")]
    all_tables: bool,
    #[prost(message, repeated, tag = "2")]
    tables: Vec<MemberRecord>,
    #[prost(uint32, repeated, tag = "3")]
    schemas: Vec<u32>,
    #[prost(bool, tag = "4")]
    inserts: bool,
    #[prost(bool, tag = "5")]
    updates: bool,
    #[prost(bool, tag = "6")]
    deletes: bool,
    #[prost(bool, tag = "7")]
    truncates: bool,
    #[prost(bool, tag = "8")]
    via_root: bool,
    #[prost(bool, tag = "300")]
    sends_generated: bool,
}

impl PublicationRecord {
    pub(super) fn of(p: &PublicationDesc) -> Self {
        let member = |m: &Member| MemberRecord {
            table: m.table.0,
            columns: m.columns.iter().map(|column| column.0).collect(),
            filter: m.filter.as_ref().map(SqlRecord::of),
        };
        PublicationRecord {
            all_tables: p.all_tables,
            tables: p.tables.iter().map(member).collect(),
            schemas: p.schemas.iter().map(|schema| schema.0).collect(),
            inserts: p.changes.inserts,
            updates: p.changes.updates,
            deletes: p.changes.deletes,
            truncates: p.changes.truncates,
            via_root: p.via_root,
            sends_generated: p.sends_generated,
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<PublicationDesc, CodecError> {
        let member = |m: MemberRecord| {
            Ok::<_, CodecError>(Member {
                table: TableId(m.table),
                columns: m.columns.into_iter().map(ColumnId).collect(),
                filter: m.filter.map(SqlRecord::sql).transpose()?,
            })
        };
        Ok(PublicationDesc {
            head,
            all_tables: self.all_tables,
            tables: self.tables.into_iter().map(member).collect::<Result<_, _>>()?,
            schemas: self.schemas.into_iter().map(SchemaId).collect(),
            changes: Changes {
                inserts: self.inserts,
                updates: self.updates,
                deletes: self.deletes,
                truncates: self.truncates,
            },
            via_root: self.via_root,
            sends_generated: self.sends_generated,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fixture::{APP, CUSTOMERS, LOG, ORDERS, PUBLIC, customers, log, orders, snapshot};
    use crate::notes::Notes;
    use crate::object::Object;
    use crate::partition::{Bound, PartitionKey, PartitionOf, Partitioning, Strategy};
    use crate::store::{DEFAULT_DATABASE, Descriptor};

    fn publication(tables: Vec<Member>, schemas: Vec<SchemaId>) -> PublicationDesc {
        let head = Head {
            id: ObjectId(17_100),
            schema: SchemaId(DEFAULT_DATABASE.0),
            name: "p".into(),
            owner: "root".into(),
            notes: Notes::default(),
        };
        let changes = Changes { truncates: false, ..Changes::ALL };
        PublicationDesc {
            head,
            all_tables: false,
            tables,
            schemas,
            changes,
            via_root: false,
            sends_generated: false,
        }
    }

    fn member(table: TableId, columns: &[u32]) -> Member {
        Member { table, columns: columns.iter().map(|id| ColumnId(*id)).collect(), filter: None }
    }

    #[test]
    fn a_publication_has_the_tables_that_it_names() {
        let catalog = snapshot();
        let named = publication(vec![member(CUSTOMERS, &[1, 3])], vec![PUBLIC]);
        let found = named.publishes(&catalog, &customers()).unwrap();
        assert_eq!(found.columns, Some(&[ColumnId(1), ColumnId(3)][..]));
        assert_eq!((found.as_table, found.changes.truncates), (CUSTOMERS, false));
        assert_eq!(named.publishes(&catalog, &log()).unwrap().columns, None);
        assert_eq!(named.publishes(&catalog, &orders()), None);
        let all = PublicationDesc { all_tables: true, ..publication(Vec::new(), Vec::new()) };
        let ids: Vec<TableId> = all.published(&catalog).map(|(t, _)| t.id).collect();
        assert_eq!(ids, [CUSTOMERS, ORDERS, LOG]);
        let mut elsewhere = all;
        elsewhere.head.schema = SchemaId(5);
        assert_eq!(elsewhere.published(&catalog).count(), 0);
        // What a schema brings it brings whole.
        let both = publication(vec![member(CUSTOMERS, &[1])], vec![APP]);
        assert_eq!(both.publishes(&catalog, &customers()).unwrap().columns, None);
    }

    #[test]
    fn partitions_stand_for_themselves_or_for_the_whole() {
        let (mut whole, mut part) = (customers(), log());
        whole.partitioning = Some(Box::new(Partitioning {
            collations: Vec::new(),
            strategy: Strategy::List,
            keys: vec![PartitionKey::Column(ColumnId(1))],
        }));
        part.partition = Some(Box::new(PartitionOf { parent: CUSTOMERS, bound: Bound::Default }));
        let tables = [whole, part].map(|t| (t.id.0, Some(Descriptor::Table(Box::new(t))), None));
        let catalog = snapshot().changed(4, Default::default(), tables.into());
        let mut named = publication(vec![member(CUSTOMERS, &[2])], Vec::new());
        let shown = |p: &PublicationDesc| p.published(&catalog).map(|(t, _)| t.id).collect::<Vec<_>>();
        let part = catalog.table(LOG).unwrap();
        assert_eq!(shown(&named), [LOG]);
        assert_eq!(named.publishes(&catalog, part).unwrap().columns, None);
        named.via_root = true;
        assert_eq!(shown(&named), [CUSTOMERS]);
        let published = named.publishes(&catalog, part).unwrap();
        assert_eq!((published.as_table, published.columns), (CUSTOMERS, Some(&[ColumnId(2)][..])));
    }

    #[test]
    fn records_stay_as_they_are() {
        let mut named = publication(vec![member(CUSTOMERS, &[1])], vec![APP]);
        let filter = Sql {
            text: "(\"\0 0\" > 1)".into(),
            refs: vec![(CUSTOMERS.into(), Part::Column(ColumnId(1)))],
            ..Sql::default()
        };
        named.tables[0].filter = Some(filter);
        let descriptor = Descriptor::Object(Object::Publication(Arc::new(named.clone())));
        let bytes = descriptor.encode(0);
        let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
        let golden = "0801324008cc850110321a01702204726f6f74722f1222089180011201011a190a0b282200203022203e203129120a089180011204080210011a03908001200128013001";
        assert_eq!(hex, golden);
        assert_eq!(Descriptor::decode(&bytes).unwrap(), descriptor);
        named.remove(Part::Member(CUSTOMERS.into()));
        named.remove(Part::Member(APP.into()));
        assert_eq!(named.members().count(), 0);
    }
}
