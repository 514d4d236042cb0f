//! Fills the materialized views that are filled on the source.
//!
//! No catalog tells that a view reads another through a function. So all are emptied first: a view that comes too early
//! then fails instead of reading stale rows, and is tried again.

use crate::error::Result;
use crate::findings::{Findings, Weight};
use crate::server::Server;
use crate::sql::{LABEL, user_relations};
use crate::tables::Name;

struct View {
    refresh: String,
    label: String,
    is_filled: bool,
}

/// The views, each after those that it is known to read.
async fn list(source: &mut Server) -> Result<Vec<View>> {
    let views = format!("{} AND o.relkind = 'm'", user_relations());
    // A view's depth is the length of the longest chain of views below it. The bound ends a circle of plain views.
    let sql = format!(
        "WITH RECURSIVE below (view, relation, depth) AS (
             SELECT o.oid, o.oid, 0 FROM {views}
             UNION SELECT view, d.refobjid, depth + 1
             FROM below JOIN pg_rewrite r ON r.ev_class = relation
             JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
             WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid <> relation AND depth < 100)
         SELECT n.nspname, o.relname, {LABEL}, o.relispopulated FROM {views}
         ORDER BY (SELECT max(depth) FROM below WHERE view = o.oid), o.oid"
    );
    let view = |[schema, name, label, is_filled]: [String; 4]| View {
        refresh: format!("REFRESH MATERIALIZED VIEW {}", Name::new(schema, name).sql()),
        label,
        is_filled: is_filled == "t",
    };
    Ok(source.rows::<4>(&sql).await?.into_iter().map(view).collect())
}

/// Refreshes views until no further one succeeds. Returns the others, each with its error.
async fn fill<'a>(session: &mut Server, mut views: Vec<&'a View>) -> Result<Vec<(&'a View, String)>> {
    loop {
        let mut failed = Vec::new();
        for view in &views {
            match session.refusal(&view.refresh).await? {
                Some(why) => failed.push((*view, why)),
                None => println!("materialized view {} is refreshed", view.label),
            }
        }
        if failed.len() == views.len() {
            return Ok(failed);
        }
        views = failed.into_iter().map(|(view, _)| view).collect();
    }
}

/// A view that the target lacks is passed over. The comparison of the schemas names it.
async fn empty(session: &mut Server, views: &[&View]) -> Result<()> {
    for view in views {
        session.refusal(&format!("{} WITH NO DATA", view.refresh)).await?;
    }
    Ok(())
}

pub(crate) async fn refresh(source: &mut Server, target: &Server, findings: &mut Findings) -> Result<()> {
    let views = list(source).await?;
    if views.is_empty() {
        return Ok(());
    }
    // The views' queries need the database's own formats, time zone and path, and their owners' policies.
    let mut session = target.open_as_client().await?;
    session
        .run(
            "SET statement_timeout = 0; SET transaction_timeout = 0; SET default_transaction_read_only = off",
        )
        .await?;
    let (filled, unfilled): (Vec<&View>, Vec<&View>) = views.iter().partition(|view| view.is_filled);
    empty(&mut session, &Vec::from_iter(&views)).await?;
    let mut failed = fill(&mut session, filled).await?;
    if !failed.is_empty() && !unfilled.is_empty() {
        // A view may have been filled from one that was emptied since.
        let again = unfilled.iter().copied().chain(failed.into_iter().map(|(view, _)| view)).collect();
        failed = fill(&mut session, again).await?;
        empty(&mut session, &unfilled).await?;
    }
    for (view, why) in failed.iter().filter(|(view, _)| view.is_filled) {
        let subject = format!("the rows of materialized view {}", view.label);
        findings.add(Weight::Omission, &subject, format!("{subject}: {why}"));
    }
    Ok(())
}
