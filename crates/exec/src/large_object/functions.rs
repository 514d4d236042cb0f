//! `lo_open` and the other functions, with the descriptors that a transaction has opened.

use std::collections::BTreeMap;

use meridian_catalog::Privileges;
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_introspection::{CatalogFunction, access_items, access_list_of, has_large_object_privilege};
use meridian_keys::large_object::Section;
use meridian_kv_api::Locking;
use meridian_types::Timestamp;

use super::{Objects, check_place};
use crate::context::Statement;

/// The bits of a mode.
const INV_WRITE: i64 = 0x2_0000;
const INV_READ: i64 = 0x4_0000;

/// An open object. Privileges were checked when it was opened.
#[derive(Clone, Copy, Debug)]
struct Open {
    oid: u32,
    writes: bool,
    at: i64,
    /// At READ COMMITTED, the snapshot in which a descriptor that only reads was opened.
    snapshot: Option<Timestamp>,
    /// The transaction has changed the object since such a descriptor was opened.
    is_outdated: bool,
}

/// The descriptors of a transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Descriptors(BTreeMap<i64, Open>);

impl Descriptors {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns to a savepoint that had these descriptors. It neither moves one back nor opens one again.
    pub(crate) fn keep_places(&mut self, latest: &Descriptors) {
        self.0.retain(|number, open| {
            let Some(now) = latest.0.get(number).filter(|now| now.oid == open.oid) else { return false };
            open.at = now.at;
            true
        });
    }
}

/// Notes a change of an object for the descriptors that must still show its earlier contents.
fn note_change(stmt: &Statement, oid: u32) {
    stmt.deferred.descriptors(|all| {
        all.0
            .values_mut()
            .filter(|open| open.oid == oid && !open.writes)
            .for_each(|open| open.is_outdated = true);
    });
}

/// Runs a read of a descriptor in its snapshot.
async fn as_opened<T>(stmt: &Statement, open: Open, read: impl Future<Output = Result<T>>) -> Result<T> {
    if open.is_outdated {
        let what =
            "reading a large object through an INV_READ descriptor after the transaction has changed it";
        return Err(SqlError::unsupported(what).with_hint("Open the object again, or with INV_WRITE."));
    }
    if open.snapshot.is_none() {
        return read.await;
    }
    let own = stmt.txn.swap_snapshot(open.snapshot);
    let result = read.await;
    stmt.txn.swap_snapshot(own);
    result
}

fn int(args: &[Datum], at: usize) -> i64 {
    args.get(at).and_then(Datum::expect_int).unwrap_or_default()
}

/// The last argument, if it is a `bytea`.
fn data(args: &[Datum]) -> &[u8] {
    match args.last() {
        Some(Datum::Bytea(bytes)) => bytes,
        _ => &[],
    }
}

fn read_only() -> SqlError {
    SqlError::new(
        SqlState::READ_ONLY_SQL_TRANSACTION,
        "cannot change a large object in a read-only transaction",
    )
}

/// Calls a function on large objects. No argument is NULL.
pub(crate) async fn call(stmt: &Statement, function: CatalogFunction, args: &[Datum]) -> Result<Datum> {
    use CatalogFunction as F;
    if function.writes_large_objects() && (stmt.txn.id().is_none() || stmt.session.is_read_only()) {
        return Err(read_only());
    }
    // `has_largeobject_privilege` may have a role in front of the object.
    let first = if function == F::LoPrivilege { args.len() - 2 } else { 0 };
    let (objects, oid) = (Objects::of(stmt)?, int(args, first) as u32);
    Ok(match function {
        F::LoCreateAny => Datum::Int(objects.create(0).await?.into()),
        F::LoCreate => Datum::Int(objects.create(oid).await?.into()),
        F::LoFromBytea => {
            let oid = objects.create(oid).await?;
            objects.write(oid, Privileges::NONE, 0, data(args)).await?;
            Datum::Int(oid.into())
        }
        F::LoGet if int(args, 2) < 0 => {
            return Err(SqlError::invalid_parameter("requested length cannot be negative"));
        }
        F::LoGet => {
            let length = if args.len() == 1 { i64::MAX } else { int(args, 2) };
            Datum::bytea(
                objects.read(oid, Privileges::SELECT, check_place(int(args, 1), "seek")?, length).await?,
            )
        }
        F::LoPut => {
            let wanted = Privileges::SELECT.and(Privileges::UPDATE);
            objects.write(oid, wanted, check_place(int(args, 1), "seek")?, data(args)).await?;
            note_change(stmt, oid);
            Datum::from("")
        }
        F::LoUnlink => {
            objects.owned(oid).await?;
            objects.unlink(oid).await?;
            stmt.deferred.descriptors(|all| all.0.retain(|_, open| open.oid != oid));
            Datum::Int(1)
        }
        F::LoDescription => {
            let comment = objects.get(Section::Comments, oid, 0, Locking::PLAIN).await?;
            comment.map_or(Datum::Null, |bytes| Datum::text(&*String::from_utf8_lossy(&bytes)))
        }
        F::LoPrivilege => {
            let head = objects.find(oid).await?.map(|head| (head.owner, head.list()));
            let object = head.as_ref().map(|(owner, list)| (*owner, list));
            has_large_object_privilege(args, object, &stmt.catalog, &*stmt.session)?
        }
        F::ObjectAccess => {
            let id = int(args, 1) as u32;
            let list = match int(args, 0) {
                super::tables::CLASS => objects.find(id).await?.and_then(|head| head.grants),
                _ => access_list_of((oid, id, int(args, 2) as u32), &stmt.catalog, &*stmt.session),
            };
            list.map_or(Datum::Null, |list| access_items(&list, &stmt.catalog))
        }
        // Since PostgreSQL 16 the refusal does not wait for the first write.
        F::LoOpen
            if int(args, 1) & INV_WRITE != 0
                && stmt.eval.postgres_version().is_18()
                && stmt.session.is_read_only() =>
        {
            return Err(read_only());
        }
        F::LoOpen => Datum::Int(open(objects, oid, int(args, 1)).await?),
        _ => on_descriptor(objects, function, args).await?,
    })
}

async fn open(objects: Objects<'_>, oid: u32, mode: i64) -> Result<i64> {
    if mode & (INV_READ | INV_WRITE) == 0 {
        return Err(SqlError::invalid_parameter(format!("invalid flags for opening a large object: {mode}")));
    }
    let writes = mode & INV_WRITE != 0;
    let wanted = if writes { Privileges::SELECT.and(Privileges::UPDATE) } else { Privileges::SELECT };
    objects.head(oid, wanted, Locking::PLAIN).await?;
    let snapshot = objects.stmt.txn.swap_snapshot(None);
    objects.stmt.txn.swap_snapshot(snapshot);
    let open = Open { oid, writes, at: 0, snapshot: snapshot.filter(|_| !writes), is_outdated: false };
    let number = objects.stmt.deferred.descriptors(|all| {
        let number = all.0.last_key_value().map_or(0, |(last, _)| last + 1);
        all.0.insert(number, open);
        number
    });
    objects.stmt.memory.check(number as usize * size_of::<(i64, Open)>())?;
    Ok(number)
}

async fn on_descriptor(objects: Objects<'_>, function: CatalogFunction, args: &[Datum]) -> Result<Datum> {
    use CatalogFunction as F;
    let (deferred, number) = (&objects.stmt.deferred, int(args, 0));
    let Some(open @ Open { oid, writes, mut at, .. }) =
        deferred.descriptors(|all| all.0.get(&number).copied())
    else {
        return Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("invalid large-object descriptor: {number}"),
        ));
    };
    if function.writes_large_objects() && !writes {
        let message = format!("large object descriptor {number} was not opened for writing");
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    let answer = match function {
        F::LoClose => {
            deferred.descriptors(|all| all.0.remove(&number));
            return Ok(Datum::Int(0));
        }
        F::LoRead => {
            let bytes =
                as_opened(objects.stmt, open, objects.read(oid, Privileges::NONE, at, int(args, 1))).await?;
            at += bytes.len() as i64;
            Datum::bytea(bytes)
        }
        F::LoWrite => {
            objects.write(oid, Privileges::NONE, at, data(args)).await?;
            at += data(args).len() as i64;
            Datum::Int(data(args).len() as i64)
        }
        F::LoTruncate => {
            objects.truncate(oid, check_place(int(args, 1), "truncation")?).await?;
            Datum::Int(0)
        }
        F::LoSeek | F::LoSeek64 => {
            let origin = match int(args, 2) {
                0 => 0,
                1 => at,
                2 => {
                    as_opened(objects.stmt, open, objects.head(oid, Privileges::NONE, Locking::PLAIN))
                        .await?
                        .size
                }
                whence => {
                    return Err(SqlError::invalid_parameter(format!("invalid whence setting: {whence}")));
                }
            };
            at = check_place(origin.saturating_add(int(args, 1)), "seek")?;
            Datum::Int(at)
        }
        F::LoTell | F::LoTell64 => Datum::Int(at),
        other => panic!("{other:?} takes no descriptor"),
    };
    if matches!(function, F::LoSeek | F::LoTell) && i32::try_from(at).is_err() {
        let name = if function == F::LoSeek { "lo_lseek" } else { "lo_tell" };
        let message = format!("{name} result out of range for large-object descriptor {number}");
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    if function.writes_large_objects() {
        note_change(objects.stmt, oid);
    }
    deferred.descriptors(|all| all.0.insert(number, Open { at, ..open }));
    Ok(answer)
}
