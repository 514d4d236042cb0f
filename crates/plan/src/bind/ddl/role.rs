//! Roles: who may change them, and what they become.

use std::sync::Arc;

use meridian_catalog::{Attributes, Notes, Part, RoleDesc, RoleId, RoleSetting};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, cast};

use super::DdlBinder;
use super::membership::{Edited, NEW};
use super::role_rights::denied;
use crate::bind::At;
use crate::ddl::Ddl;
use crate::parse::{RoleName, RoleSyntax};
use crate::role::{RoleChange, RoleOptions};
use crate::session::Password;

fn undefined(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
}

impl DdlBinder<'_> {
    /// The name that a statement means.
    pub(super) fn role_word<'n>(&'n self, name: &'n RoleName) -> &'n str {
        match name {
            RoleName::Named(name, _) => self.ctx.snapshot.roles().whole_name(name),
            RoleName::Current => self.ctx.user,
            RoleName::Session => self.ctx.session_user,
        }
    }

    /// The role of a name. Whoever was let in without a role is one that may do everything.
    pub(super) fn role(&self, name: &RoleName) -> Result<Arc<RoleDesc>> {
        let word = self.role_word(name);
        if let Some(role) = self.ctx.snapshot.roles().named(word) {
            return Ok(role.clone());
        }
        if word == self.ctx.user || word == **self.ctx.session_user {
            return Ok(Arc::new(RoleDesc::new(RoleId::of_name(word), word, Attributes::ALL)));
        }
        Err(undefined(word))
    }

    pub(super) fn role_statement(&mut self, s: &RoleSyntax) -> Result<Ddl> {
        let changes = match s {
            RoleSyntax::Create { name, options, of, members, admins } => {
                self.create_role(name, options, of, (members, admins))?
            }
            RoleSyntax::Alter { role, options } => self.alter_role(role, options)?,
            RoleSyntax::Rename { role, to } => self.rename_role(role, to)?,
            RoleSyntax::Set { role, database, setting, value } => {
                self.set_for_role(role, database.as_deref(), (setting.as_deref(), value.as_deref()))?
            }
            RoleSyntax::Drop { roles, if_exists } => self.drop_roles(roles, *if_exists)?,
            RoleSyntax::Members(members) => self.members(members)?,
        };
        Ok(if changes.is_empty() { Ddl::Nothing } else { Ddl::Roles(changes) })
    }

    /// `COMMENT ON ROLE`
    pub(super) fn comment_on_role(&self, role: &RoleDesc, comment: Option<String>) -> Result<Ddl> {
        refuse_predefined(role)?;
        let of_superuser = "must be superuser to comment on superuser roles";
        self.check_changes(role, "must have CREATEROLE privilege", of_superuser)?;
        let role = Box::new(RoleDesc { comment, ..role.clone() });
        Ok(Ddl::Roles(vec![RoleChange::Replace { role, password: None }]))
    }

    fn new_role_name(&self, name: &RoleName) -> Result<String> {
        let RoleName::Named(name, at) = name else {
            let message = "CURRENT_USER cannot be used as a role name here";
            return Err(SqlError::new(SqlState::RESERVED_NAME, message));
        };
        if name == "public" {
            let message = format!("role name \"{name}\" is reserved");
            return Err(SqlError::new(SqlState::RESERVED_NAME, message).at(*at));
        }
        if name.starts_with("pg_") {
            let message = format!("role name \"{name}\" is reserved");
            return Err(SqlError::new(SqlState::RESERVED_NAME, message)
                .with_detail("Role names starting with \"pg_\" are reserved."));
        }
        let roles = self.ctx.snapshot.roles();
        if roles.named(roles.whole_name(name)).is_some() {
            let message = format!("role \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Ok(name.clone())
    }

    fn create_role(
        &mut self,
        name: &RoleName,
        options: &RoleOptions,
        of: &[RoleName],
        (members, admins): (&[RoleName], &[RoleName]),
    ) -> Result<Vec<RoleChange>> {
        self.check_creates(options)?;
        let mut role = RoleDesc::new(NEW, &self.new_role_name(name)?, Attributes::PLAIN);
        self.apply_options(&mut role, options)?;
        let mut edited = Edited::default();
        edited.of(&role);
        self.first_memberships(&role, of, (members, admins), &mut edited)?;
        let password = self.password(&role.name, options)?.flatten();
        let create = RoleChange::Create { role: Box::new(edited.take(NEW)), password };
        Ok(std::iter::once(create).chain(edited.changes()).collect())
    }

    fn apply_options(&self, role: &mut RoleDesc, o: &RoleOptions) -> Result<()> {
        let a = &mut role.attributes;
        for (attribute, option) in [
            (&mut a.superuser, o.superuser),
            (&mut a.inherit, o.inherit),
            (&mut a.create_role, o.create_role),
            (&mut a.create_db, o.create_db),
            (&mut a.login, o.login),
            (&mut a.replication, o.replication),
            (&mut a.bypass_rls, o.bypass_rls),
        ] {
            *attribute = option.unwrap_or(*attribute);
        }
        if let Some(limit) = o.connection_limit {
            if limit < -1 {
                let message = format!("invalid connection limit: {limit}");
                return Err(SqlError::invalid_parameter(message));
            }
            role.connection_limit = limit;
        }
        if let Some(text) = &o.valid_until {
            let (from, to) = (DataType::Text, DataType::TimestampTz);
            let value = cast(self.ctx.eval, Datum::from(text.as_str()), &from, &to, CastContext::Explicit)?;
            role.valid_until = match value {
                Datum::TimestampTz(at) => Some(at),
                _ => None,
            };
        }
        Ok(())
    }

    fn alter_role(&mut self, name: &RoleName, o: &RoleOptions) -> Result<Vec<RoleChange>> {
        let role = self.role(name)?;
        refuse_predefined(&role)?;
        self.check_alters(&role, o)?;
        let mut next = RoleDesc::clone(&role);
        self.apply_options(&mut next, o)?;
        // Since PostgreSQL 16 the attribute is only the default of later memberships.
        if self.rights_version().is_18() && next.attributes.inherit != role.attributes.inherit {
            next.memberships.iter_mut().for_each(|m| m.inherits = Some(m.is_inherited_by(role.attributes)));
        }
        if role.id == RoleId::ROOT && next.attributes != role.attributes {
            let message = "role \"root\" is required by the database system";
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        Ok(vec![RoleChange::Replace { role: Box::new(next), password: self.password(&role.name, o)? }])
    }

    /// The password that the options set. A dump gives a role's attributes and its MD5 hash in one statement. The role
    /// then gets the attributes and no password.
    fn password(&mut self, role: &str, options: &RoleOptions) -> Result<Option<Option<Password>>> {
        let text = options.password.iter().flatten().next().map(|password| password.0.as_str());
        if text == Some("") {
            self.effects.notices.push("empty string is not a valid password, clearing password".to_owned());
        }
        if self.postgres_version().is_18()
            && text.is_some_and(|text| text.starts_with("SCRAM-SHA-256$") && text.len() > 512)
        {
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "encrypted password is too long")
                .with_detail("Encrypted passwords must be no longer than 512 bytes."));
        }
        if !options.password.iter().flatten().any(Password::is_md5) {
            return Ok(options.password.clone());
        }
        if *options == (RoleOptions { password: options.password.clone(), ..RoleOptions::default() }) {
            return Err(SqlError::unsupported(format!("the MD5 password of role \"{role}\""))
                .with_hint("Give the password itself, or its SCRAM verifier."));
        }
        self.effects.notices.push(format!(
            "role \"{role}\" has no password, because MD5 is not supported; set one with ALTER ROLE ... PASSWORD"
        ));
        Ok(Some(None))
    }

    fn rename_role(&mut self, name: &RoleName, to: &RoleName) -> Result<Vec<RoleChange>> {
        let role = self.role(name)?;
        for (own, what) in [(**self.ctx.session_user, "session"), (self.ctx.user, "current")] {
            if role.name == own {
                let message = format!("{what} user cannot be renamed");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        }
        refuse_predefined(&role)?;
        self.check_changes(
            &role,
            "permission denied to rename role",
            "must be superuser to rename superusers",
        )?;
        if role.id == RoleId::ROOT {
            let message = "role \"root\" is required by the database system";
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        let name = self.new_role_name(to)?;
        Ok(vec![RoleChange::Rename { role: Box::new(RoleDesc::clone(&role)), name }])
    }

    fn set_for_role(
        &mut self,
        name: &RoleName,
        database: Option<&str>,
        (setting, value): (Option<&str>, Option<&str>),
    ) -> Result<Vec<RoleChange>> {
        let role = self.role(name)?;
        let database = match database {
            None => None,
            Some(name) => {
                let name = self.ctx.snapshot.whole_database_name(name);
                let undefined = || {
                    let message = format!("database \"{name}\" does not exist");
                    SqlError::new(SqlState::INVALID_CATALOG_NAME, message)
                };
                Some(self.ctx.snapshot.database(name).ok_or_else(undefined)?.id)
            }
        };
        refuse_predefined(&role)?;
        if role.id != self.resolver.authority().role {
            self.check_changes(&role, "permission denied", "must be superuser to alter superusers")?;
        }
        let mut next = RoleDesc::clone(&role);
        let setting = setting.map(super::hint::stored_setting);
        let is_set = |s: &RoleSetting| s.database == database && setting.is_none_or(|name| s.name == name);
        next.settings.retain(|s| !is_set(s));
        if let (Some(name), Some(value)) = (setting, value) {
            next.settings.push(RoleSetting { database, name: name.to_owned(), value: value.to_owned() });
        }
        if next == *role {
            return Ok(Vec::new());
        }
        Ok(vec![RoleChange::Replace { role: Box::new(next), password: None }])
    }

    fn drop_roles(&mut self, names: &[RoleName], if_exists: bool) -> Result<Vec<RoleChange>> {
        let who = self.resolver.authority();
        if !who.is_superuser() && !who.attributes.create_role {
            return Err(denied("permission denied to drop role"));
        }
        let mut gone: Vec<Arc<RoleDesc>> = Vec::new();
        for name in names {
            let RoleName::Named(word, _) = name else {
                let message = "cannot use special role specifier in DROP ROLE";
                return Err(SqlError::invalid_parameter(message));
            };
            let roles = self.ctx.snapshot.roles();
            let Some(role) = roles.named(roles.whole_name(word)).cloned() else {
                if !if_exists {
                    return Err(undefined(word));
                }
                self.effects.notices.push(format!("role \"{word}\" does not exist, skipping"));
                continue;
            };
            for (own, what) in [(self.ctx.user, "current"), (**self.ctx.session_user, "session")] {
                if role.name == own {
                    let message = format!("{what} user cannot be dropped");
                    return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
                }
            }
            if role.id == RoleId::ROOT || role.name.starts_with("pg_") {
                let message =
                    format!("cannot drop role {} because it is required by the database system", role.name);
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
            self.check_changes(
                &role,
                "permission denied to drop role",
                "must be superuser to drop superusers",
            )?;
            if gone.contains(&role) {
                // Since PostgreSQL 16 a role may be named twice.
                if if_exists || self.postgres_version().is_18() {
                    continue;
                }
                return Err(undefined(word));
            }
            gone.push(role);
        }
        for role in &gone {
            let mut uses = self.uses_of_role(role);
            uses.extend(self.granted_memberships(role, &gone));
            if !uses.is_empty() {
                let message =
                    format!("role \"{}\" cannot be dropped because some objects depend on it", role.name);
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_detail(uses.join("\n")));
            }
        }
        let is_gone = |id: RoleId| gone.iter().any(|role| role.id == id);
        let mut edited = Edited::default();
        for member in self.ctx.snapshot.roles().iter().filter(|role| !is_gone(role.id)) {
            if member.memberships.iter().any(|m| is_gone(m.of) || is_gone(m.by)) {
                let member = edited.of(member);
                member.memberships.retain(|m| !is_gone(m.of));
                // As in PostgreSQL 15, a membership outlives the role that has given it.
                member.memberships.iter_mut().filter(|m| is_gone(m.by)).for_each(|m| m.by = RoleId::ROOT);
                let mut seen = std::collections::BTreeSet::new();
                member.memberships.retain(|m| seen.insert((m.of, m.by)));
            }
        }
        let dropped = gone.iter().map(|role| RoleChange::Drop { name: role.name.clone() });
        Ok(edited.changes().chain(dropped).collect())
    }

    /// What a role owns and where it is mentioned, as messages tell it.
    fn uses_of_role(&self, role: &RoleDesc) -> Vec<String> {
        let snapshot = self.ctx.snapshot;
        let here = snapshot.database(self.ctx.database).map(|d| d.id);
        let mut uses = Vec::new();
        let mut elsewhere = 0;
        let mut note = |owner: &str, notes: &Notes, is_here: bool, text: String| {
            let (owns, is_granted) = (owner == role.name, notes.mention(role.id));
            if (owns || is_granted) && !is_here {
                elsewhere += 1;
            } else if owns {
                uses.push(format!("owner of {text}"));
            } else if is_granted {
                uses.push(format!("privileges for {text}"));
            }
        };
        for d in snapshot.databases() {
            note(&d.owner, &d.notes, true, format!("database {}", d.name));
        }
        let in_schema = |id| snapshot.schema_by_id(id).map(|s| s.database) == here;
        for s in snapshot.schemas() {
            note(&s.owner, &s.notes, Some(s.database) == here, format!("schema {}", s.name));
        }
        let is_named = |owner: &str, notes: &Notes| owner == role.name || notes.mention(role.id);
        for t in snapshot.tables().filter(|t| is_named(&t.owner, &t.notes)) {
            let text = self.describe((t.id.into(), Part::Whole));
            note(&t.owner, &t.notes, in_schema(t.schema), text);
        }
        for o in snapshot.objects().filter(|o| is_named(&o.head().owner, &o.head().notes)) {
            let head = o.head();
            let text = self.describe((head.id, Part::Whole));
            note(&head.owner, &head.notes, in_schema(head.schema), text);
        }
        if elsewhere > 0 {
            uses.push(format!("{elsewhere} objects in other databases"));
        }
        uses
    }
}

/// The roles that there are from the start have no rows, and stay as they are.
pub(super) fn refuse_predefined(role: &RoleDesc) -> Result<()> {
    if !role.name.starts_with("pg_") {
        return Ok(());
    }
    let message = format!("role name \"{}\" is reserved", role.name);
    Err(SqlError::new(SqlState::RESERVED_NAME, message)
        .with_detail("Role names starting with \"pg_\" are reserved."))
}
