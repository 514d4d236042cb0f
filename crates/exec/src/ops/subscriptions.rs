//! Tables on subscriptions.

use meridian_catalog::{Followed, Subscription};
use meridian_datum::{ArrayValue, DataType, Datum, Result, SqlError, SqlState, parse_text};

use super::cluster::text;
use crate::context::Statement;
use crate::subscriptions::Subscriptions;

type Rows = Vec<Vec<Datum>>;

fn lsn(stmt: &Statement, place: u64) -> Result<Datum> {
    let ty = DataType::from_name("pg_lsn").expect("a built-in type");
    parse_text(&stmt.eval, &format!("{:X}/{:X}", place >> 32, place & 0xffff_ffff), &ty)
}

fn number(oid: u32) -> Datum {
    Datum::Int(i64::from(oid))
}

fn store_of(stmt: &Statement) -> Subscriptions {
    Subscriptions::new(stmt.kv.clone()).beside(Some(stmt.txn.clone()))
}

async fn all(stmt: &Statement) -> Result<Vec<Subscription>> {
    stmt.cancel.guard(store_of(stmt).list()).await?
}

/// `pg_replication_origin_advance`. As in PostgreSQL, the origin of a subscription is named by its oid.
pub(super) async fn advance_origin(stmt: &Statement, origin: &str, place: u64) -> Result<Datum> {
    if !stmt.authority().is_superuser() {
        let message = "permission denied for function pg_replication_origin_advance";
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
    }
    let Some(subscription) = all(stmt).await?.into_iter().find(|s| origin == format!("pg_{}", s.oid)) else {
        let message = format!("replication origin \"{origin}\" does not exist");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    };
    if subscription.is_enabled {
        let message =
            format!("replication origin \"{origin}\" is in use by subscription \"{}\"", subscription.name);
        return Err(
            SqlError::new(SqlState::OBJECT_IN_USE, message).with_hint("Disable the subscription first.")
        );
    }
    let store = store_of(stmt);
    stmt.cancel.guard(store.set_tables(&subscription, |followed| followed.advance(place))).await??;
    Ok(Datum::from(""))
}

/// The rows of `pg_subscription`. Connection strings may have passwords, and are for superusers.
pub(super) async fn rows(stmt: &Statement) -> Result<Rows> {
    let is_superuser = stmt.authority().is_superuser();
    let row = |s: Subscription| {
        let publications = s.publications.iter().map(text).collect();
        Ok(vec![
            number(s.oid),
            number(s.database.0),
            lsn(stmt, 0)?,
            text(&s.name),
            number(s.owner_id(&stmt.catalog).0),
            Datum::Bool(s.is_enabled),
            Datum::Bool(false),
            Datum::Bool(s.options.streams),
            text("d"),
            Datum::Bool(s.stops_on_error),
            if is_superuser { text(&s.connection) } else { Datum::Null },
            s.slot.as_ref().map_or(Datum::Null, text),
            text(&s.synchronous_commit),
            Datum::Array(std::sync::Arc::new(ArrayValue::new(DataType::Text, publications))),
            text(match s.options.streams {
                true if s.options.is_parallel => "p",
                true => "t",
                false => "f",
            }),
            Datum::Bool(!s.options.needs_no_password),
            Datum::Bool(!s.options.runs_as_table_owner),
            Datum::Bool(false),
            text(if s.options.skips_replicated { "none" } else { "any" }),
        ])
    };
    let all = all(stmt).await?;
    meridian_introspection::check_dump_of_subscriptions(&all, &stmt.catalog, &*stmt.session)?;
    all.into_iter().map(row).collect()
}

/// Those of this database, with how far they are.
async fn followed(stmt: &Statement) -> Result<Vec<(Subscription, Followed)>> {
    let database = stmt.catalog.database(stmt.session.database()).map(|d| d.id).unwrap_or_default();
    let subscriptions = store_of(stmt);
    let mut found = Vec::new();
    for subscription in all(stmt).await?.into_iter().filter(|s| s.database == database) {
        let mut followed = stmt.cancel.guard(subscriptions.followed(subscription.oid)).await??;
        followed.tables.retain(|table| table.local(&stmt.catalog, database).is_some());
        found.push((subscription, followed));
    }
    Ok(found)
}

/// The rows of `pg_subscription_rel`: tables that are copied (`i`), or follow (`r`).
pub(super) async fn table_rows(stmt: &Statement) -> Result<Rows> {
    let mut rows = Vec::new();
    for (subscription, followed) in followed(stmt).await? {
        for table in &followed.tables {
            let Some(local) = table.local(&stmt.catalog, subscription.database) else { continue };
            rows.push(vec![
                number(subscription.oid),
                number(local.id.0),
                text(if table.copied.is_some() { "r" } else { "i" }),
                table.copied.map_or(Ok(Datum::Null), |place| lsn(stmt, place))?,
            ]);
        }
    }
    Ok(rows)
}

/// The rows of `meridian.subscriptions`: who follows, how far, and what is in the way.
pub(super) async fn state_rows(stmt: &Statement) -> Result<Rows> {
    let now = stmt.kv.now().map_err(crate::kv_error::sql_error)?;
    // An error can quote a row, which a member of pg_monitor may not read.
    let is_superuser = stmt.authority().is_superuser();
    let shown =
        |error: &str| Datum::from(if is_superuser { error } else { "(only superusers see this text)" });
    let mut rows = Vec::new();
    for (subscription, followed) in followed(stmt).await? {
        let copied = followed.tables.iter().filter(|table| table.copied.is_some()).count();
        rows.push(vec![
            text(&subscription.name),
            Datum::Bool(subscription.is_enabled),
            subscription.follower(now).map_or(Datum::Null, |f| Datum::Int(i64::from(f.node.get()))),
            Datum::Int(followed.tables.len() as i64),
            Datum::Int(copied as i64),
            lsn(stmt, followed.place)?,
            subscription.error.as_deref().map_or(Datum::Null, shown),
        ]);
    }
    Ok(rows)
}

/// The rows of `pg_stat_subscription`: how far each has applied its publisher's changes.
pub(super) async fn progress_rows(stmt: &Statement) -> Result<Rows> {
    let row = |(subscription, followed): (Subscription, Followed)| {
        let (place, null) = (lsn(stmt, followed.place)?, || Datum::Null);
        Ok(vec![
            number(subscription.oid),
            text(&subscription.name),
            null(),
            null(),
            place.clone(),
            null(),
            null(),
            place,
        ])
    };
    followed(stmt).await?.into_iter().map(row).collect()
}
