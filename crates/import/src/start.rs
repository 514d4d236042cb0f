//! Copies roles, schema and rows, and leaves the target following the source.
//!
//! The source is changed last, when all else has worked. Each part adds only what is missing, so a repeated start goes on
//! after a kill, and brings the objects that the source has got since.

use crate::check::{Checked, check};
use crate::error::{ImportError, Result};
use crate::findings::Findings;
use crate::link::Link;
use crate::sides::Sides;
use crate::{conninfo, database, programs, progress, roles, tables};

const SCHEMA: [&str; 3] = ["--schema-only", "--no-publications", "--no-subscriptions"];

pub(crate) async fn start(sides: &mut Sides, leaves_behind: bool, nodes_use: Option<&str>) -> Result<()> {
    let for_nodes =
        conninfo::parse("--nodes-use", nodes_use.unwrap_or_default(), sides.source.address.parameters())?;
    let Checked { findings, tables, published } = check(sides).await?;
    findings.judge(leaves_behind)?;

    let mut findings = Findings::default();
    database::create(sides).await?;
    sides.lock().await?;
    let link = match Link::find(sides).await? {
        Some(link) if link.is_ending => return Err(ImportError::NotRunning),
        Some(link) => link.redirect(sides, &for_nodes).await.map(|()| link)?,
        None => Link::create(sides, &for_nodes).await?,
    };
    roles::copy(sides, &mut findings).await?;
    database::copy_properties(sides).await?;
    roles::copy_settings(sides, &mut findings).await?;
    println!("copying the schema");
    for refusal in programs::transfer(&sides.source.address, &sides.target.address, &SCHEMA).await? {
        findings.omission(refusal);
    }
    let created = tables::list(&mut sides.target).await?;
    for (_, table) in tables.iter().filter(|(name, _)| !created.contains_key(*name)) {
        findings
            .obstacle(format!("table {} could not be created: create it in the target by hand", table.label));
    }
    findings.judge(leaves_behind)?;

    // The publication must be older than the slot, which reads it as of each change.
    link.publish(&mut sides.source, &published).await?;
    link.make_slot(sides).await?;
    link.follow(sides).await?;
    sides.unlock().await?;
    println!("the cluster copies the rows, also if this command is interrupted");
    progress::catch_up(sides, &link).await?;
    println!("the target follows the source. Stop the application, and run `meridian import finish`");
    println!("to give up, run `meridian import abandon`: a forgotten slot can fill the source's disk");
    Ok(())
}
