//! What `start` leaves for the later steps.
//!
//! It is stored as settings of `root` in the target's database. Only superusers can change those, no dump of the schema
//! has them, and they end with the database.

use crate::error::Result;
use crate::findings::{Ids, id_of};
use crate::sides::Sides;
use crate::sql::{THIS_DATABASE, ident};

/// The beginning of the settings' names.
pub(crate) const PREFIX: &str = "meridian_import.";

#[derive(Default)]
pub(crate) struct Record {
    /// The findings that `start` has listed and gone on with. `None` until one has come so far.
    pub(crate) listed: Option<Ids>,
    /// The roles that this import has made.
    made: Ids,
}

fn alter(sides: &Sides) -> String {
    format!("ALTER ROLE root IN DATABASE {}", ident(&sides.database))
}

impl Record {
    pub(crate) async fn read(sides: &mut Sides) -> Result<Record> {
        if !sides.has_database() {
            return Ok(Record::default());
        }
        let sql = format!(
            "SELECT unnest(setconfig) FROM pg_db_role_setting WHERE setdatabase = {THIS_DATABASE} AND setrole = 'root'::regrole"
        );
        let settings = sides.target.column(&sql).await?;
        let ids = |name: &str| {
            let list =
                settings.iter().find_map(|setting| setting.strip_prefix(&format!("{PREFIX}{name}=")))?;
            Some(list.split_whitespace().map(str::to_owned).collect::<Ids>())
        };
        Ok(Record { listed: ids("listed"), made: ids("made").unwrap_or_default() })
    }

    pub(crate) fn has_made(&self, role: &str) -> bool {
        self.made.contains(&id_of(role))
    }

    /// Notes roles before they are made, so that a kill can't leave one unclaimed.
    pub(crate) async fn claim(&mut self, sides: &mut Sides, roles: &[&String]) -> Result<()> {
        self.made.extend(roles.iter().map(|role| id_of(role)));
        store(sides, "made", &self.made).await
    }

    pub(crate) async fn list(sides: &mut Sides, ids: &Ids) -> Result<()> {
        store(sides, "listed", ids).await
    }

    pub(crate) async fn remove(sides: &mut Sides) -> Result<()> {
        let alter = alter(sides);
        sides.target.run(&format!("{alter} RESET {PREFIX}listed; {alter} RESET {PREFIX}made")).await
    }
}

async fn store(sides: &mut Sides, name: &str, ids: &Ids) -> Result<()> {
    let list = ids.iter().map(String::as_str).collect::<Vec<_>>().join(" ");
    let sql = format!("{} SET {PREFIX}{name} = '{list}'", alter(sides));
    sides.target.run(&sql).await
}
