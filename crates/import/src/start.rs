//! Copies roles, schema and rows, and leaves the target following the source.
//!
//! The source is changed last, when all else has worked. Each part adds only what is missing, so a repeated start goes on
//! after a kill, and brings the objects that the source has got since.

use crate::check::{Checked, check};
use crate::error::{ImportError, Result};
use crate::findings::{Findings, Ids, Weight};
use crate::finish::compare_surroundings;
use crate::link::Link;
use crate::record::Record;
use crate::schema::Schema;
use crate::sides::Sides;
use crate::{conninfo, database, progress, rehearsal, roles, settings, tables, views};

pub(crate) async fn start(sides: &mut Sides, leaves_behind: bool, nodes_use: Option<&str>) -> Result<()> {
    let for_nodes =
        conninfo::parse("--nodes-use", nodes_use.unwrap_or_default(), sides.source.address.parameters())?;
    let Checked { findings, tables, published, too_long } = check(sides).await?;
    let mut listed = findings.ids(Weight::Omission);
    findings.judge(leaves_behind)?;

    let mut findings = Findings::default();
    database::create(sides).await?;
    sides.lock().await?;
    let found = Link::find(sides).await?;
    let is_empty = found.is_none();
    let link = match found {
        Some(link) if link.is_ending => return Err(ImportError::NotRunning),
        Some(link) => link.redirect(sides, &for_nodes).await.map(|()| link)?,
        None => Link::create(sides, &for_nodes).await?,
    };
    let mut record = Record::read(sides).await?;
    let new_roles = roles::copy(sides, &mut record).await?;
    database::copy_properties(sides, record.listed.is_none()).await?;
    // A long value that has come since the last start stops the stream until its index is gone.
    for index in &too_long {
        sides.target.run(&format!("DROP INDEX IF EXISTS {}", index.sql())).await?;
    }
    copy_schema(sides, is_empty, &listed, &mut findings).await?;
    tables::require(&tables, &tables::list(&mut sides.target).await?, &mut findings);
    settings::copy(sides, &record, &new_roles).await?;
    compare_surroundings(sides, &record, &mut findings).await?;
    if let Some(earlier) = &record.listed {
        findings.limit_to(earlier, &[Weight::Kept]);
    }
    listed.extend([Weight::Omission, Weight::Kept].into_iter().flat_map(|weight| findings.ids(weight)));
    findings.judge(leaves_behind)?;
    Record::list(sides, &listed).await?;

    // The publication must be older than the slot, which reads it as of each change.
    link.publish(&mut sides.source, &published).await?;
    link.make_slot(sides).await?;
    link.follow(sides).await?;
    sides.unlock().await?;
    println!("the cluster copies the rows, also if this command is interrupted");
    progress::catch_up(sides, &link).await?;

    // A view that can't be computed is named while the application still runs. It may only lack what `finish` copies.
    let mut findings = Findings::default();
    views::refresh(&mut sides.source, &sides.target, &mut findings).await?;
    let unfilled = findings.ids(Weight::Omission);
    findings.judge(true)?;
    if !unfilled.is_empty() {
        Record::list(sides, &(&listed | &unfilled)).await?;
    }
    println!("the target follows the source. Stop the application, and run `meridian import finish`");
    println!("to give up, run `meridian import abandon`: a forgotten slot can fill the source's disk");
    Ok(())
}

async fn copy_schema(sides: &mut Sides, is_empty: bool, listed: &Ids, findings: &mut Findings) -> Result<()> {
    println!("copying the schema");
    let mut source = sides.source.open_snapshot().await?;
    let schema = Schema::of_source(&mut source, &sides.renames).await?;
    if is_empty {
        let mut target = sides.target.open_for_rows().await?;
        return rehearsal::fill((&schema, &mut source), &mut target, (&sides.renames, listed), findings)
            .await
            .map(drop);
    }
    // The target may refuse a statement only because of its older contents. That must not count as left behind.
    let refusals = schema.restore(&sides.source, &sides.target, listed).await?;
    rehearsal::compare(sides, (&schema, &mut source), listed, findings).await?;
    refusals.iter().for_each(|refusal| refusal.report(Weight::Note, findings));
    Ok(())
}
