//! Drafts a change of a table, and decides how it treats the rows (docs/decisions/0203). Lone statements, blocks, and
//! EXPLAIN in a block all ask [`Site::choose`].

use std::fmt;
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableDesc, TableId, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::Statement;
use meridian_plan::ddl::{AlterAction, Ddl, NewIndex, only_unique, writers_wait};
use meridian_types::{Gate, Span};

use super::design::{self, Stage};
use super::{Chosen, needless};
use crate::alter::{self, Alteration};
use crate::{DdlServices, foreign_key, index, replace, rewrite, rows};

/// The client is told about the lock of a table with so many rows. Writers of a smaller one hardly notice the work.
const NOTICE_ROWS: usize = 100;

/// The way in which a statement works on rows.
pub(super) enum Method {
    /// In the transaction, and no writer waits: there is no work, or the table has no other writers.
    Direct,
    /// By a block's job, in these stages.
    Scaffold(Vec<Stage>),
    /// By a lone statement's job, which can be paused, and which outlives its client and its node.
    Job(JobKind),
    /// Under a lock that stops writers until the change commits.
    Locking(Obstacle),
}

/// What the job of a lone statement does.
pub(super) enum JobKind {
    /// Fills new indexes, and nothing else.
    Indexes,
    /// Validates the rows where they are, and fills the new indexes.
    Constraints,
    /// Moves the rows to a successor.
    Successor,
}

/// The reason why a change stops writers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    Gate,
    /// With the name of the table.
    Written(String),
    Locked,
    Uncommitted,
    Retyped,
    SecondRewrite,
    KeyOnRewritten,
    OfSession,
    Inherited,
    HeldRow,
    Available,
    Domain,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::Gate => "the upgrade of the cluster is not finalized",
            Obstacle::Written(table) => return write!(f, "the transaction has written table \"{table}\""),
            Obstacle::Locked => "the transaction has locked or read the table",
            Obstacle::Uncommitted => "the change needs an object that the transaction has created or changed",
            Obstacle::Retyped => {
                "the change reads a column whose type or collation the transaction has changed"
            }
            Obstacle::SecondRewrite => "the transaction has rewritten the table already",
            Obstacle::KeyOnRewritten => "the transaction rewrites a table of the foreign key",
            Obstacle::OfSession => "other sessions cannot compute the new rows",
            Obstacle::Inherited => "writers of a parent table cannot number the rows of its partitions and children",
            Obstacle::HeldRow => "a row that needs a number is locked, and its holder may wait for this transaction",
            Obstacle::Available => "the table is available, so its writers may be offline",
            Obstacle::Domain => "a column of the domain is an array, has another collation, or is a composite that must not be NULL",
        })
    }
}

/// The surroundings of a change of one committed table.
pub(super) struct Site<'a> {
    pub(super) services: &'a DdlServices,
    /// Has the block's transaction, and its catalog before the change. For a lone statement it only reads.
    pub(super) statement: &'a Statement,
    pub(super) committed: &'a CatalogSnapshot,
    /// The stored descriptors that have a scaffold of the block.
    pub(super) scaffolded: Vec<TableRef>,
    /// The table's stored descriptor, to which a scaffold adds.
    pub(super) host: TableRef,
    /// The block has stopped the table's writers already.
    pub(super) is_locked: bool,
}

/// The stored descriptor of a table, with the block's own scaffold and no other.
pub(super) fn host_of(scaffolded: &[TableRef], committed: &CatalogSnapshot, id: TableId) -> Option<TableRef> {
    let own = scaffolded.iter().find(|table| table.id == id).cloned();
    own.or_else(|| Some(Arc::new(committed.table(id)?.without_scaffold())))
}

/// The effect of CREATE INDEX or ALTER TABLE on `table`.
pub(super) async fn alteration(
    services: &DdlServices,
    statement: &Statement,
    ddl: &Ddl,
    table: &TableRef,
) -> Result<Alteration> {
    let mut alteration = alter::plan(services, statement, table, actions_of(ddl)).await?;
    if let Ddl::CreateIndex { index, more, .. } = ddl {
        let indexes: Vec<&NewIndex> = std::iter::once(index).chain(more).collect();
        (alteration.table, alteration.new_indexes) = index::add_public(services, table, &indexes).await?;
        let replaced = foreign_key::replaced_finders(&alteration.table);
        alteration.table.indexes.retain(|index| !replaced.contains(&index.id));
        alteration.dropped_indexes = replaced;
    }
    Ok(alteration)
}

pub(super) fn actions_of(ddl: &Ddl) -> &[AlterAction] {
    if let Ddl::AlterTable { actions, .. } = ddl { actions } else { &[] }
}

impl Site<'_> {
    /// The effect of a statement on `table`, the descriptor that it sees, and the method for its rows.
    pub(super) async fn choose(&self, ddl: &Ddl, table: TableRef) -> Result<Chosen> {
        let mut alteration = alteration(self.services, self.statement, ddl, &table).await?;
        rewrite::check_apart(&self.statement.catalog, &table, &alteration)?;
        if self.services.block.is_none() {
            let method = self.method_alone(ddl, &table, &alteration);
            return Ok(Chosen { table, alteration, method });
        }
        if self.is_unchanged(&table) {
            needless::skip(self, &table, &mut alteration).await;
        }
        let has_writers = table.partitioning.is_none() && table.materialized.is_none();
        let method = if alteration.is_metadata_only() || !has_writers {
            Method::Direct
        } else {
            let stages = self
                .admits_scaffold(ddl, &table)
                .and_then(|()| design::stages(self, &table, actions_of(ddl), &alteration));
            stages.map_or_else(Method::Locking, Method::Scaffold)
        };
        Ok(Chosen { table, alteration, method })
    }

    /// The method of a statement without a transaction, whose job commits the draft.
    fn method_alone(&self, ddl: &Ddl, table: &TableDesc, alteration: &Alteration) -> Method {
        let actions = actions_of(ddl);
        if alteration.is_metadata_only() {
            Method::Direct
        } else if matches!(ddl, Ddl::CreateIndex { .. }) || only_unique(actions).is_some() {
            Method::Job(JobKind::Indexes)
        } else if writers_wait(table, actions)
            || alteration.rewrites && replace::needs_formats(self.services, alteration.conversions())
        {
            Method::Locking(Obstacle::OfSession)
        } else if alteration.rewrites {
            Method::Job(JobKind::Successor)
        } else {
            Method::Job(JobKind::Constraints)
        }
    }

    /// A job sees committed rows only, and is of no use once the writers wait.
    fn admits_scaffold(&self, ddl: &Ddl, table: &TableDesc) -> Result<(), Obstacle> {
        let txn = &self.statement.txn;
        // A guard on a table that the block has read locks it at once (docs/decisions/0104).
        let is_about_to_lock = || {
            txn.id().is_some()
                && self.spans_of(table).iter().any(|span| txn.may_have_read(span))
                && ddl.guarded_tables(&self.statement.catalog).contains(&table.id)
        };
        if !self.committed.has(Gate::Migrations4) {
            Err(Obstacle::Gate)
        } else if actions_of(ddl).iter().any(|action| action.needs_session(&self.statement.catalog)) {
            Err(Obstacle::OfSession)
        } else if table.is_available() || self.host.is_available() {
            Err(Obstacle::Available)
        } else if self.is_written(table) || self.is_written(&self.host) {
            Err(Obstacle::Written(table.name.clone()))
        } else if self.is_locked || is_about_to_lock() {
            Err(Obstacle::Locked)
        } else {
            Ok(())
        }
    }

    fn spans_of(&self, table: &TableDesc) -> Vec<Span> {
        // The rows of a nested table lie in its root's storage.
        let rows = rows::row_span(&self.statement.catalog, table).ok();
        table.storage_spans().chain(rows).collect()
    }

    /// `true` if the block may have written rows of the table's storage.
    pub(super) fn is_written(&self, table: &TableDesc) -> bool {
        self.spans_of(table).iter().any(|span| self.has_written(span))
    }

    pub(super) fn has_written(&self, span: &Span) -> bool {
        self.statement.txn.id().is_some() && self.statement.txn.may_have_written(span)
    }

    /// `true` if the block sees exactly the committed rows of the table, or of its partitions.
    pub(super) fn is_unchanged(&self, table: &TableDesc) -> bool {
        let (own, committed) =
            (self.statement.catalog.partition_tree(table.id), self.committed.partition_tree(table.id));
        let storages = |tables: &[&TableRef]| tables.iter().map(|t| t.storage).collect::<Vec<_>>();
        self.committed.table(table.id).is_some_and(|stored| stored.storage == table.storage)
            && storages(&own) == storages(&committed)
            && !self.is_written(table)
            && !own.iter().any(|partition| self.is_written(partition))
    }
}

impl DdlServices {
    /// Fails with 55000 if the session allows no change that stops writers.
    pub(crate) fn refuse_locking(&self, table: &TableDesc, obstacle: &Obstacle) -> Result<()> {
        if !self.scaffolding.refuses_locking {
            return Ok(());
        }
        let message = format!("the schema change would stop the writers of table \"{}\"", table.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("It cannot run online, because {obstacle}."))
            .with_hint(
                "Split the migration into several transactions, or SET schema_change_locking = 'allow'.",
            ))
    }

    /// Tells the client that the writers of a stored table are about to wait.
    pub(crate) async fn announce_locking(&self, table: &TableDesc, obstacle: &Obstacle) -> Result<()> {
        if self.notices.is_some() && !self.has_fewer_rows(table, NOTICE_ROWS).await? {
            self.note(format!(
                "writers of table \"{}\" wait until the change commits, because {obstacle}",
                table.name
            ));
        }
        Ok(())
    }
}
