//! The sessions on both ends of an import.

use meridian_publisher::Target;

use crate::conninfo::{DEFAULT_DATABASE, with_settings};
use crate::error::Result;
use crate::renames::Renames;
use crate::server::{Server, Side};

/// The key of an advisory lock: the bytes of `import`.
const LOCK: i64 = 0x696d_706f_7274;

const NO_SUCH_DATABASE: &str = "3D000";

pub(crate) struct Sides {
    pub(crate) source: Server,
    /// A session in `database`, or in another one as long as that does not exist.
    pub(crate) target: Server,
    /// The name of the target's database.
    pub(crate) database: String,
    pub(crate) renames: Renames,
}

impl Sides {
    pub(crate) async fn open_target(source: &Server, target: &Target) -> Result<Server> {
        // The rows and objects that triggers have made on the source arrive by themselves.
        let mut address = with_settings(
            target.clone(),
            &["session_replication_role=replica", "event_triggers=off", "role=none"],
        );
        if has_rules_of_18(source) {
            address = with_settings(address, &["postgres_version=18"]);
        }
        let mut others = [DEFAULT_DATABASE, "postgres"].into_iter();
        loop {
            match (Server::open(Side::Target, address.clone()).await, others.next()) {
                (Err(error), Some(other)) if error.state() == Some(NO_SUCH_DATABASE) => {
                    other.clone_into(&mut address.database);
                }
                (opened, _) => return opened,
            }
        }
    }

    pub(crate) fn has_database(&self) -> bool {
        self.target.address.database == self.database
    }

    /// `true` for the cluster's `root`, and for the importer there.
    pub(crate) fn is_administrator(&self, role: &str) -> bool {
        role == "root" || role == self.target.address.user
    }

    /// Moves the target's session into the import's database.
    pub(crate) async fn enter_database(&mut self) -> Result<()> {
        let address = Target { database: self.database.clone(), ..self.target.address.clone() };
        self.target = Server::open(Side::Target, address).await?;
        Ok(())
    }

    /// Waits until no other process changes this import. The lock ends with the target's session.
    pub(crate) async fn lock(&mut self) -> Result<()> {
        if self.has_database() && !self.target.is_true(&format!("pg_try_advisory_lock({LOCK})")).await? {
            println!("waiting for another `meridian import` of this database");
            self.target.run(&format!("SELECT pg_advisory_lock({LOCK})")).await?;
        }
        Ok(())
    }

    pub(crate) async fn unlock(&mut self) -> Result<()> {
        self.target.run(&format!("SELECT pg_advisory_unlock({LOCK})")).await
    }
}

/// Since PostgreSQL 16, memberships and `GRANT ALL` mean what they mean under `postgres_version = 18`.
pub(crate) fn has_rules_of_18(source: &Server) -> bool {
    source.major() >= 16
}
