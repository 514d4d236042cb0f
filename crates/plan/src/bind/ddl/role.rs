//! Roles: who may change them, and what they become.

use std::sync::Arc;

use meridian_catalog::{
    Attributes, Authority, DATABASE_OWNER, Membership, Notes, Part, RoleDesc, RoleId, RoleSetting,
};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, cast};

use super::DdlBinder;
use crate::bind::At;
use crate::ddl::Ddl;
use crate::parse::{Members, RoleName, RoleSyntax};
use crate::role::{RoleChange, RoleOptions};
use crate::session::Password;

fn denied(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message.into())
}

fn undefined(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
}

/// The rest of a statement about one role: each role that it changes, once.
#[derive(Default)]
struct Edited(Vec<RoleDesc>);

impl Edited {
    fn of(&mut self, role: &RoleDesc) -> &mut RoleDesc {
        let at = self.0.iter().position(|known| known.id == role.id).unwrap_or_else(|| {
            self.0.push(role.clone());
            self.0.len() - 1
        });
        &mut self.0[at]
    }

    fn changes(self) -> impl Iterator<Item = RoleChange> {
        self.0.into_iter().map(|role| RoleChange::Replace { role: Box::new(role), password: None })
    }
}

impl DdlBinder<'_> {
    /// The name that a statement means.
    pub(super) fn role_word<'n>(&'n self, name: &'n RoleName) -> &'n str {
        match name {
            RoleName::Named(name, _) => name,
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
        if self.ctx.snapshot.roles().named(name).is_some() {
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
        let who = self.resolver.authority();
        if !who.is_superuser() {
            let refused = [
                (options.superuser == Some(true), "must be superuser to create superusers"),
                (options.replication == Some(true), "must be superuser to create replication users"),
                (options.bypass_rls == Some(true), "must be superuser to create bypassrls users"),
                (!who.attributes.create_role, "permission denied to create role"),
            ];
            if let Some((_, message)) = refused.into_iter().find(|(is_refused, _)| *is_refused) {
                return Err(denied(message));
            }
        }
        let mut role = RoleDesc::new(RoleId(0), &self.new_role_name(name)?, Attributes::PLAIN);
        self.apply_options(&mut role, options)?;
        for of in of {
            let of = self.role(of)?;
            self.check_admits(&who, &of)?;
            role.memberships.push(Membership { of: of.id, admin: false, by: who.role });
        }
        let mut edited = Edited::default();
        for (name, admin) in members.iter().map(|m| (m, false)).chain(admins.iter().map(|m| (m, true))) {
            let member = self.role(name)?;
            let member = edited.of(&member);
            member.memberships.retain(|m| m.of != RoleId(0));
            member.memberships.push(Membership { of: RoleId(0), admin, by: who.role });
        }
        let password = self.password(&role.name, options)?.flatten();
        let create = RoleChange::Create { role: Box::new(role), password };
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
        let who = self.resolver.authority();
        if !who.is_superuser() {
            let touches = |is_touched: bool, message| if is_touched { Err(denied(message)) } else { Ok(()) };
            touches(
                role.attributes.superuser || o.superuser.is_some(),
                "must be superuser to alter superuser roles or change superuser attribute",
            )?;
            touches(
                role.attributes.replication || o.replication.is_some(),
                "must be superuser to alter replication roles or change replication attribute",
            )?;
            touches(o.bypass_rls.is_some(), "must be superuser to change bypassrls attribute")?;
            // Everybody may change their own password.
            let only_password = RoleOptions { password: o.password.clone(), ..RoleOptions::default() } == *o;
            let is_own = role.id == who.role && only_password;
            touches(!who.attributes.create_role && !is_own, "permission denied")?;
        }
        let mut next = RoleDesc::clone(&role);
        self.apply_options(&mut next, o)?;
        if role.id == RoleId::ROOT && next.attributes != role.attributes {
            let message = "role \"root\" is required by the database system";
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        Ok(vec![RoleChange::Replace { role: Box::new(next), password: self.password(&role.name, o)? }])
    }

    /// The password that the options set. A dump gives a role's attributes and its MD5 hash in one statement. The role
    /// then gets the attributes and no password.
    fn password(&mut self, role: &str, options: &RoleOptions) -> Result<Option<Option<Password>>> {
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

    /// Refuses those who may not change a role at all.
    fn check_changes(&self, role: &RoleDesc, message: &str, of_superuser: &str) -> Result<()> {
        let who = self.resolver.authority();
        if role.attributes.superuser && !who.is_superuser() {
            return Err(denied(of_superuser));
        }
        if who.is_superuser() || who.attributes.create_role { Ok(()) } else { Err(denied(message)) }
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
            let Some(role) = self.ctx.snapshot.roles().named(word).cloned() else {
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
            if role.attributes.superuser && !who.is_superuser() {
                return Err(denied("must be superuser to drop superusers"));
            }
            gone.push(role);
        }
        for role in &gone {
            let uses = self.uses_of_role(role);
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
                // As in PostgreSQL, a membership outlives the role that has given it.
                member.memberships.iter_mut().filter(|m| is_gone(m.by)).for_each(|m| m.by = RoleId::ROOT);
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
        for t in snapshot.tables() {
            let text = self.describe((t.id.into(), Part::Whole));
            note(&t.owner, &t.notes, in_schema(t.schema), text);
        }
        for o in snapshot.objects() {
            let head = o.head();
            let text = self.describe((head.id, Part::Whole));
            note(&head.owner, &head.notes, in_schema(head.schema), text);
        }
        if elsewhere > 0 {
            uses.push(format!("{elsewhere} objects in other databases"));
        }
        uses
    }

    fn check_admits(&self, who: &Authority, role: &RoleDesc) -> Result<()> {
        if who.is_superuser() {
            return Ok(());
        }
        if role.attributes.superuser {
            return Err(denied("must be superuser to alter superusers"));
        }
        if !who.attributes.create_role && !who.may_admit(self.ctx.snapshot, role.id) {
            return Err(denied(format!("must have admin option on role \"{}\"", role.name)));
        }
        Ok(())
    }

    /// `GRANT role TO role`, `REVOKE role FROM role`.
    fn members(&mut self, m: &Members) -> Result<Vec<RoleChange>> {
        let who = self.resolver.authority();
        let by = match &m.by {
            None => who.role,
            Some(name) => {
                let by = self.role(name)?;
                if !who.is_member(by.id) {
                    let message = format!("must be a member of role \"{}\" to grant as it", by.name);
                    return Err(denied(message));
                }
                by.id
            }
        };
        let mut edited = Edited::default();
        for name in &m.roles {
            let role = self.role(name)?;
            self.check_admits(&who, &role)?;
            for member in &m.members {
                let member = self.role(member)?;
                if m.inherits.is_some_and(|inherits| inherits != member.attributes.inherit) {
                    return Err(SqlError::unsupported(
                        "a membership whose INHERIT differs from its member's",
                    ));
                }
                let is_member = member.memberships.iter().find(|known| known.of == role.id).copied();
                if m.revoke {
                    let Some(_) = is_member else {
                        let message =
                            format!("role \"{}\" is not a member of role \"{}\"", member.name, role.name);
                        self.effects.tell(SqlState::WARNING, message);
                        continue;
                    };
                    let member = edited.of(&member);
                    match m.admin {
                        true => member
                            .memberships
                            .iter_mut()
                            .filter(|known| known.of == role.id)
                            .for_each(|known| known.admin = false),
                        false => member.memberships.retain(|known| known.of != role.id),
                    }
                    continue;
                }
                self.check_member(&role, &member)?;
                if is_member.is_some_and(|known| known.admin || !m.admin) {
                    let message =
                        format!("role \"{}\" is already a member of role \"{}\"", member.name, role.name);
                    self.effects.notices.push(message);
                    continue;
                }
                let member = edited.of(&member);
                member.memberships.retain(|known| known.of != role.id);
                member.memberships.push(Membership { of: role.id, admin: m.admin, by });
            }
        }
        Ok(edited.changes().collect())
    }

    fn check_member(&self, role: &RoleDesc, member: &RoleDesc) -> Result<()> {
        let internal = |message: String| Err(SqlError::new(SqlState::INTERNAL_ERROR, message));
        if role.id == DATABASE_OWNER {
            return internal(format!("role \"{}\" cannot have explicit members", role.name));
        }
        if member.id == DATABASE_OWNER {
            return internal(format!("role \"{}\" cannot be a member of any role", member.name));
        }
        refuse_predefined(member)?;
        if self.ctx.snapshot.roles().closure(role.id, false).contains(&member.id) {
            let message = format!("role \"{}\" is a member of role \"{}\"", role.name, member.name);
            return Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, message));
        }
        Ok(())
    }
}

/// The roles that there are from the start have no rows, and stay as they are.
fn refuse_predefined(role: &RoleDesc) -> Result<()> {
    if !role.name.starts_with("pg_") {
        return Ok(());
    }
    let message = format!("role name \"{}\" is reserved", role.name);
    Err(SqlError::new(SqlState::RESERVED_NAME, message)
        .with_detail("Role names starting with \"pg_\" are reserved."))
}
