//! The session's side of the rules for clients: the rows of their views, and the roles by which the console matches them.

use meridian_datum::Datum;

use crate::node::Services;

/// The values of a row, by the names of their columns. The others are NULL.
pub type NamedRow = Vec<(&'static str, Datum)>;

/// The files of `--hba` and `--ident`, as rows.
pub trait RuleListing: Send + Sync {
    /// `pg_hba_file_rules`
    fn rules(&self) -> Vec<NamedRow>;

    /// `pg_ident_file_mappings`
    fn mappings(&self) -> Vec<NamedRow>;
}

impl Services {
    /// Gives the two views their rows. Without it they are empty.
    ///
    /// # Panics
    /// At a second call.
    pub fn list_rules_by(&self, listing: Box<dyn RuleListing>) {
        assert!(self.rule_listing.set(listing).is_ok(), "a node has one SQL port");
    }

    /// As [`Self::roles_of`], but empty for a role that may not log in. The last known catalog counts, so it needs no
    /// quorum.
    pub fn known_roles_of(&self, name: &str) -> Vec<String> {
        let catalog = self.known_catalog();
        let roles = catalog.roles();
        let role = roles.named(name).filter(|role| role.attributes.login);
        let closure = role.map(|role| roles.closure(role.id, false)).unwrap_or_default();
        closure.into_iter().filter_map(|id| roles.get(id)).map(|role| role.name.to_string()).collect()
    }
}
