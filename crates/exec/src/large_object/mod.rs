//! Large objects: files within a database, which the statement's transaction reads and writes page by page.
//!
//! They are rows of the store and no descriptors, so making one is no schema change. `keys::large_object` has the layout.

mod functions;
mod head;
mod rights;
mod tables;
mod vacancy;

pub(crate) use functions::{Descriptors, call};
pub use head::Head;
pub use rights::{alter, check_unused, drop_owned, reassign};
pub(crate) use tables::{may_have, rows};
pub use vacancy::{end_vacancy, survey_vacancy};

use bytes::Bytes;
use meridian_catalog::{ObjectId, Privileges, RoleId, Securable};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::large_object::{Section, Space, parse};
use meridian_kv_api::{KvTxn, KvWrite, Locking, ScanRequest};
use meridian_types::Gate;
use meridian_types::Span;

use crate::cancel::CancelHandle;
use crate::context::Statement;
use crate::kv_error::sql_error;
use crate::table::{corrupted, outdated_plan};

/// Bytes of a page, as `pg_largeobject` shows them in PostgreSQL.
const PAGE: i64 = 2048;
/// Page numbers are integers.
const SIZE_MAX: i64 = i32::MAX as i64 * PAGE;
/// The longest `bytea`.
const READ_MAX: i64 = (1 << 30) - 5;

/// The entries of a span, as oid, page number and value.
struct Entries<'a> {
    txn: &'a dyn KvTxn,
    cancel: &'a CancelHandle,
    rest: Option<Span>,
    locking: Locking,
    read: std::vec::IntoIter<(meridian_types::Key, Bytes)>,
}

impl<'a> Entries<'a> {
    fn new(txn: &'a dyn KvTxn, cancel: &'a CancelHandle, span: Span, locking: Locking) -> Self {
        Entries { txn, cancel, rest: Some(span), locking, read: Vec::new().into_iter() }
    }

    async fn next(&mut self) -> Result<Option<(u32, i64, Bytes)>> {
        loop {
            if let Some((key, value)) = self.read.next() {
                let (_, oid, page) = parse(key.as_bytes()).map_err(corrupted)?;
                return Ok(Some((oid, page, value)));
            }
            let Some(span) = self.rest.take() else { return Ok(None) };
            self.cancel.check()?;
            let request = ScanRequest { span, reverse: false, limit: 512, locking: self.locking };
            let page = self.cancel.guard(self.txn.scan(request)).await?.map_err(sql_error)?;
            self.rest = page.resume;
            self.read = page.rows.into_iter().collect::<Vec<_>>().into_iter();
        }
    }
}

/// The large objects of a statement's database.
#[derive(Clone, Copy)]
struct Objects<'a> {
    stmt: &'a Statement,
    space: Space,
}

fn denied(oid: u32) -> SqlError {
    meridian_catalog::permission_denied("large object", &oid.to_string())
}

/// Refuses a place that no object can have.
fn check_place(place: i64, what: &str) -> Result<i64> {
    if (0..=SIZE_MAX).contains(&place) {
        return Ok(place);
    }
    Err(SqlError::invalid_parameter(format!("invalid large object {what} target: {place}")))
}

impl<'a> Objects<'a> {
    fn of(stmt: &'a Statement) -> Result<Self> {
        let database = stmt.catalog.database(stmt.session.database()).ok_or_else(outdated_plan)?;
        Ok(Objects { stmt, space: Space::of(database.id.0) })
    }

    fn entries(self, span: Span, locking: Locking) -> Entries<'a> {
        Entries::new(&*self.stmt.txn, &self.stmt.cancel, span, locking)
    }

    async fn get(self, section: Section, oid: u32, page: i64, locking: Locking) -> Result<Option<Bytes>> {
        self.stmt.wait(self.stmt.txn.get(self.space.key(section, oid, page), locking)).await
    }

    async fn put(self, section: Section, oid: u32, page: i64, value: Option<Bytes>) -> Result<()> {
        self.stmt.checkpoint().await?;
        let write = KvWrite { key: self.space.key(section, oid, page), value };
        self.stmt.wait(self.stmt.txn.write(vec![write])).await?;
        self.stmt.hold_writes()
    }

    /// The head of an object, if there is one.
    async fn find(self, oid: u32) -> Result<Option<Head>> {
        self.get(Section::Heads, oid, 0, Locking::PLAIN).await?.map(|bytes| Head::decode(&bytes)).transpose()
    }

    /// The head of an object on which the current role has the `wanted` privileges.
    async fn head(self, oid: u32, wanted: Privileges, locking: Locking) -> Result<Head> {
        let missing =
            || SqlError::new(SqlState::UNDEFINED_OBJECT, format!("large object {oid} does not exist"));
        let head = Head::decode(&self.get(Section::Heads, oid, 0, locking).await?.ok_or_else(missing)?)?;
        if wanted.is_empty() || self.allowed(oid, &head).await?.has(wanted) {
            Ok(head)
        } else {
            Err(denied(oid))
        }
    }

    /// The current role's privileges on an object. A read of the past takes them from the head of today.
    async fn allowed(self, oid: u32, head: &Head) -> Result<Privileges> {
        let who = self.stmt.authority();
        if who.is_superuser() || self.stmt.catalog.present().is_none() {
            return Ok(head.allows(&who));
        }
        let key = self.space.key(Section::Heads, oid, 0);
        let Some(today) = self.stmt.wait(self.stmt.present_snapshot().get(key, Locking::PLAIN)).await? else {
            return Ok(Privileges::NONE);
        };
        // Any role can create an object under a free oid, so the grants of another owner prove nothing.
        let today = Head::decode(&today)?;
        let is_same = today.owner == head.owner || who.is_member(head.owner);
        Ok(if is_same { today.allows(&who) } else { Privileges::NONE })
    }

    /// Locks the head of an object that the current role owns.
    async fn owned(self, oid: u32) -> Result<Head> {
        let head = self.head(oid, Privileges::NONE, Locking::EXCLUSIVE).await?;
        if self.stmt.authority().is_member(head.owner) {
            return Ok(head);
        }
        Err(meridian_catalog::must_be_owner("large object", &oid.to_string()))
    }

    async fn put_head(self, oid: u32, head: &Head) -> Result<()> {
        self.put(Section::Heads, oid, 0, Some(head.encode())).await
    }

    /// Like `put_head`, for a head that may name new roles. DROP ROLE sees only committed heads, so the transaction must
    /// not outlive those roles.
    async fn put_rights(self, oid: u32, head: &Head) -> Result<()> {
        let granted = head.grants.iter().flat_map(|list| &list.0).flat_map(|grant| [grant.to, grant.by]);
        let named = granted.chain([head.owner]).filter(|role| ![RoleId::PUBLIC, RoleId::ROOT].contains(role));
        let named: Vec<ObjectId> = named.map(|role| ObjectId(role.0)).collect();
        self.stmt.deferred.note_used(&named);
        self.put_head(oid, head).await
    }

    /// Makes an empty object. For 0 the oid is random: writers share no counter, and a replay draws it again.
    async fn create(self, wanted: u32) -> Result<u32> {
        const FIRST: u64 = 1 << 24;
        // A backup that an older node writes would leave them out.
        if !self.stmt.catalog.has(Gate::Catalog3) {
            return Err(SqlError::unsupported("a large object before the cluster has version 3"));
        }
        let catalog = self.stmt.session.committed_catalog().unwrap_or_else(|| self.stmt.catalog.clone());
        if let Some(database) =
            catalog.database(self.stmt.session.database()).filter(|_| catalog.has(Gate::Operations5))
        {
            self.stmt.wait(end_vacancy(&*self.stmt.kv, database.id)).await?;
        }
        loop {
            let oid = if wanted == 0 {
                (FIRST + self.stmt.eval.next_random() % ((1 << 31) - FIRST)) as u32
            } else {
                wanted
            };
            if self.get(Section::Heads, oid, 0, Locking::EXCLUSIVE).await?.is_none() {
                let (owner, database) =
                    (self.stmt.authority().role, self.stmt.catalog.database(self.stmt.session.database()));
                let grants =
                    database.and_then(|d| d.notes.defaults.get(&(owner, Securable::LargeObject))).cloned();
                let head = Head { owner, grants, size: 0 };
                return self.put_rights(oid, &head).await.map(|()| oid);
            }
            if wanted != 0 {
                let message =
                    "duplicate key value violates unique constraint \"pg_largeobject_metadata_oid_index\"";
                return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message)
                    .with_detail(format!("Key (oid)=({oid}) already exists.")));
            }
        }
    }

    async fn read(self, oid: u32, wanted: Privileges, from: i64, length: i64) -> Result<Vec<u8>> {
        let length = length.min(self.head(oid, wanted, Locking::PLAIN).await?.size - from);
        if length <= 0 {
            return Ok(Vec::new());
        }
        if length > READ_MAX {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "large object read request is too large",
            ));
        }
        // The value is a copy of what is read.
        self.stmt.eval.allow(2 * length as usize)?;
        let mut out = vec![0; length as usize];
        let mut pages =
            self.entries(self.space.pages(oid, from / PAGE..(from + length - 1) / PAGE + 1), Locking::PLAIN);
        while let Some((_, page, bytes)) = pages.next().await? {
            let bytes = bytes.get((from - page * PAGE).max(0) as usize..).unwrap_or_default();
            let into = &mut out[(page * PAGE - from).max(0) as usize..];
            let count = bytes.len().min(into.len());
            into[..count].copy_from_slice(&bytes[..count]);
        }
        Ok(out)
    }

    /// A page that is about to change.
    async fn page(self, oid: u32, head: &Head, page: i64) -> Result<Vec<u8>> {
        if page * PAGE >= head.size {
            return Ok(Vec::new());
        }
        Ok(self.get(Section::Pages, oid, page, Locking::EXCLUSIVE).await?.unwrap_or_default().to_vec())
    }

    async fn write(self, oid: u32, wanted: Privileges, mut at: i64, mut data: &[u8]) -> Result<()> {
        let mut head = self.head(oid, wanted, Locking::EXCLUSIVE).await?;
        check_place(at + data.len() as i64, "write")?;
        while !data.is_empty() {
            let (page, start) = (at / PAGE, (at % PAGE) as usize);
            let (piece, rest) = data.split_at(data.len().min(PAGE as usize - start));
            let mut bytes =
                if piece.len() == PAGE as usize { Vec::new() } else { self.page(oid, &head, page).await? };
            bytes.resize(bytes.len().max(start + piece.len()), 0);
            bytes[start..start + piece.len()].copy_from_slice(piece);
            self.put(Section::Pages, oid, page, Some(bytes.into())).await?;
            (at, data) = (at + piece.len() as i64, rest);
            head.size = head.size.max(at);
        }
        self.put_head(oid, &head).await
    }

    async fn remove_pages(self, oid: u32, first: i64) -> Result<()> {
        let mut pages = self.entries(self.space.pages(oid, first..i64::MAX), Locking::EXCLUSIVE);
        while let Some((_, page, _)) = pages.next().await? {
            self.put(Section::Pages, oid, page, None).await?;
        }
        Ok(())
    }

    async fn truncate(self, oid: u32, size: i64) -> Result<()> {
        let head = self.head(oid, Privileges::NONE, Locking::EXCLUSIVE).await?;
        let mut last = self.page(oid, &head, size / PAGE).await?;
        last.resize((size % PAGE) as usize, 0);
        self.put(Section::Pages, oid, size / PAGE, (!last.is_empty()).then(|| last.into())).await?;
        self.remove_pages(oid, size / PAGE + 1).await?;
        self.put_head(oid, &Head { size, ..head }).await
    }

    /// Removes an object whose head is locked.
    async fn unlink(self, oid: u32) -> Result<()> {
        self.remove_pages(oid, 0).await?;
        // Readers of `pg_description` would conflict with a write there.
        if self.get(Section::Comments, oid, 0, Locking::EXCLUSIVE).await?.is_some() {
            self.put(Section::Comments, oid, 0, None).await?;
        }
        self.put(Section::Heads, oid, 0, None).await
    }
}
