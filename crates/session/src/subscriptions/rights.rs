//! What the owner of a subscription must be allowed.
//!
//! An owner that is no superuser connects from the node's address, and could name the node's files. So it must log in to the
//! publisher by a password, unless a superuser has waived that.

use meridian_catalog::{Authority, CatalogSnapshot, Part, Privileges, Subscription, permission_denied};
use meridian_datum::{PostgresVersion, Result, SqlError, SqlState};
use meridian_publisher::Target;

use super::publisher_error;

fn denied(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message.into())
}

/// Refuses a role that may not make subscriptions.
pub(super) fn check_may_subscribe(
    who: &Authority,
    catalog: &CatalogSnapshot,
    version: PostgresVersion,
) -> Result<()> {
    if who.is_member_of(catalog, "pg_create_subscription") {
        return Ok(());
    }
    Err(match version {
        PostgresVersion::V15 => denied("must be superuser to create subscriptions"),
        PostgresVersion::V18 => denied("permission denied to create subscription").with_detail(
            "Only roles with privileges of the \"pg_create_subscription\" role may create subscriptions.",
        ),
    })
}

/// Refuses a role without CREATE on the database, which naming a subscription or giving it away takes.
pub(super) fn check_may_create(who: &Authority, catalog: &CatalogSnapshot, database: &str) -> Result<()> {
    let may = catalog.database(database).map(|d| who.may(catalog, d.id.into(), Part::Whole));
    if may.is_some_and(|may| may.has(Privileges::CREATE)) {
        Ok(())
    } else {
        Err(permission_denied("database", database))
    }
}

/// Refuses `password_required = false`, and every change of such a subscription, to those that are no superusers.
pub(super) fn check_waiver(who: &Authority, needs_no_password: bool) -> Result<()> {
    if needs_no_password && !who.is_superuser() {
        Err(denied("password_required=false is superuser-only"))
    } else {
        Ok(())
    }
}

/// Refuses to let `who` give a subscription to the role `owner`.
pub(super) fn check_new_owner(
    who: &Authority,
    catalog: &CatalogSnapshot,
    (database, version): (&str, PostgresVersion),
    subscription: &Subscription,
    owner: &str,
) -> Result<()> {
    let Some(role) = catalog.roles().named(owner) else {
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{owner}\" does not exist")));
    };
    // Since PostgreSQL 16 other roles may own one.
    if !role.attributes.superuser && !version.is_18() {
        let message = format!("permission denied to change owner of subscription \"{}\"", subscription.name);
        return Err(denied(message).with_hint("The owner of a subscription must be a superuser."));
    }
    who.check_gives_to(catalog, owner, version)?;
    check_may_create(who, catalog, database)
}

/// The publisher of a subscription, as its owner may reach it.
pub fn target_of(subscription: &Subscription, catalog: &CatalogSnapshot) -> Result<Target> {
    let mut target: Target = subscription.connection.parse().map_err(publisher_error)?;
    let owner = catalog.roles().named(subscription.owner_in(catalog)?);
    let is_superuser = owner.is_none_or(|owner| owner.attributes.superuser);
    target.needs_password = !is_superuser && !subscription.options.needs_no_password;
    if target.needs_password && target.password.as_deref().is_none_or(str::is_empty) {
        return Err(SqlError::new(SqlState::PROHIBITED_SQL_STATEMENT_ATTEMPTED, "password is required")
            .with_detail("Non-superusers must provide a password in the connection string."));
    }
    if target.needs_password && (target.identity.is_some() || target.authorities.is_some()) {
        return Err(denied("only superusers may name files of the node in a connection string"));
    }
    Ok(target)
}
