//! Moves a PostgreSQL database into a cluster, and compares the two.
//!
//! ```text
//!   check     tries the schema in a scratch database, and lists what would fail or stay behind
//!   start     database -> subscription -> roles -> schema -> publication -> slot -> rows
//!   finish    catch up -> copy the rest -> compare -> look for writers -> remove slot, publication, subscription
//! ```
//! **P-1. `finish` succeeds only if both sides have equal rows, definitions, roles and settings**, but for what its
//! user has accepted, and the source was not written meanwhile. Each step can be repeated after a kill, because all of
//! the import's state is in the target (see `link` and `record`).
//!
//! `damage` is another client of a cluster, which shares the connection strings: `meridian upgrade damage`.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod check;
mod compare;
mod conninfo;
mod damage;
mod database;
mod definitions;
mod error;
mod findings;
mod finish;
mod link;
mod long_keys;
mod objects;
mod parts;
mod programs;
mod progress;
mod record;
mod rehearsal;
mod remainder;
mod renames;
mod roles;
mod routes;
mod schema;
mod script;
mod server;
mod settings;
mod sides;
mod sql;
mod start;
mod tables;
mod undumped;
mod views;
mod witness;

pub use damage::{Damage, find_damage};
pub use error::ImportError;

use crate::error::Result;
use crate::link::Link;
use crate::progress::Progress;
use crate::server::{Server, Side};
use crate::sides::Sides;

/// The two ends of an import, as connection strings. They may hold passwords.
pub struct Ends {
    /// The PostgreSQL database.
    pub from: String,
    /// The cluster. Its database has the source's name, unless the string names another one than `defaultdb`.
    pub to: String,
    /// The values of `--role`, each `OLD=NEW`.
    pub roles: Vec<String>,
}

/// A step of an import. With `leaves_behind`, it goes on without the objects that the target can't have.
pub enum Step {
    /// Lists what would fail or stay behind.
    Check {
        /// `--leave-behind`
        leaves_behind: bool,
    },
    /// Copies roles, schema and rows, and lets the target follow the source.
    Start {
        /// `--leave-behind`
        leaves_behind: bool,
        /// The parameters in which the nodes' way to the source differs from this process's.
        nodes_use: Option<String>,
    },
    /// Prints the progress.
    Status,
    /// Copies the rest, compares, and ends the import.
    Finish {
        /// `--leave-behind`
        leaves_behind: bool,
        /// Tables to copy again, by the names that the messages have.
        copies: Vec<String>,
        /// The ids of differences that may remain.
        accepted: Vec<String>,
    },
    /// Ends the import without a comparison.
    Abandon,
}

/// Runs a step, and prints what it does.
///
/// # Errors
/// A server or a program has failed, or the step has found something that it has printed.
pub fn run(ends: Ends, step: Step) -> std::pin::Pin<Box<dyn Future<Output = Result<()>>>> {
    Box::pin(async move {
        let renames = renames::Renames::parse(&ends.roles)?;
        let mut source = Server::open(Side::Source, conninfo::of_source(&ends.from)?).await?;
        let target = conninfo::of_target(&ends.to, &source.address.database)?;
        let server = match Sides::open_target(&source, &target).await {
            Ok(server) => server,
            Err(error) => {
                // The slot of a lost cluster would fill the source's disk.
                if matches!(step, Step::Status | Step::Abandon) {
                    link::strays(&mut source, None).await?.iter().for_each(|stray| println!("{stray}"));
                }
                return Err(error);
            }
        };
        let mut sides = Sides { source, target: server, database: target.database, renames };
        match step {
            Step::Check { leaves_behind } => {
                sides.source.run("SET default_transaction_read_only = on").await?;
                let mut findings = check::check(&mut sides).await?.findings;
                if findings.ids(findings::Weight::Obstacle).is_empty() {
                    sides.lock().await?;
                    rehearsal::without_roles(&mut sides, &mut findings).await?;
                }
                findings.judge(leaves_behind)?;
                println!("the import can start");
                Ok(())
            }
            Step::Start { leaves_behind, nodes_use } => {
                start::start(&mut sides, leaves_behind, nodes_use.as_deref()).await
            }
            Step::Status => status(&mut sides).await,
            Step::Finish { leaves_behind, copies, accepted } => {
                finish::finish(&mut sides, leaves_behind, &copies, &accepted).await
            }
            Step::Abandon => abandon(&mut sides).await,
        }
    })
}

async fn status(sides: &mut Sides) -> Result<()> {
    let link = Link::find(sides).await?;
    link::strays(&mut sides.source, link.as_ref()).await?.iter().for_each(|stray| println!("{stray}"));
    let link = link.ok_or_else(|| ImportError::NoImport { database: sides.database.clone() })?;
    let progress = Progress::read(sides, &link).await?;
    println!("{progress}");
    match progress.error {
        Some(error) => Err(ImportError::Stalled { error }),
        None if !progress.is_running => Err(ImportError::NotRunning),
        None => Ok(()),
    }
}

async fn abandon(sides: &mut Sides) -> Result<()> {
    sides.lock().await?;
    rehearsal::drop_scratch(sides).await?;
    let link = Link::find(sides).await?;
    let strays = link::strays(&mut sides.source, link.as_ref()).await?;
    strays.iter().for_each(|stray| println!("{stray}"));
    match link {
        Some(link) => {
            link.remove(sides).await?;
            println!("database {} keeps an incomplete copy: drop it before another import", sides.database);
        }
        None if strays.is_empty() => println!("there is no import, and the source keeps nothing for one"),
        None => return Err(ImportError::NoImport { database: sides.database.clone() }),
    }
    Ok(())
}
