//! `SHOW [SUPER] REGIONS [FROM ...]` and `SHOW SURVIVAL GOAL FROM DATABASE`, as queries of the schema `meridian`.

use meridian_datum::Result;
use sqlparser::tokenizer::TokenWithSpan;

use crate::parse::cursor::Cursor;
use crate::parse::{RegionName, lexer};

/// Replaces such a statement by its query. Returns the database that the statement names, if any.
pub(super) fn expand(tokens: &mut Vec<TokenWithSpan>, source: &str) -> Result<Option<RegionName>> {
    let mut c = Cursor::new(tokens, source);
    if !c.word("SHOW") || crate::parse::commands::is_at_name(&c) {
        return Ok(None);
    }
    let is_goal = c.words(&["SURVIVAL", "GOAL", "FROM", "DATABASE"]);
    let is_super = c.words(&["SUPER", "REGIONS"]);
    if !is_goal && !is_super && !c.word("REGIONS") {
        return Ok(None);
    }
    let mut database = None;
    let query = if is_goal || c.words(&["FROM", "DATABASE"]) || is_super {
        let mut condition = "database = current_database()".to_owned();
        if !c.at_end() {
            let position = c.position();
            let name = c.ident()?;
            condition = format!("database = '{}'", name.replace('\'', "''"));
            database = Some(RegionName { name, position });
        }
        if is_super {
            format!(
                "SELECT database AS database_name, super_region AS super_region_name, \
                 array_agg(region ORDER BY region) AS regions FROM meridian.database_regions \
                 WHERE {condition} AND super_region IS NOT NULL GROUP BY 1, 2 ORDER BY 2"
            )
        } else if is_goal {
            format!(
                "SELECT DISTINCT database, survival_goal FROM meridian.database_regions WHERE {condition}"
            )
        } else {
            format!(
                "SELECT database, region, \"primary\", zones FROM meridian.database_regions \
                 WHERE {condition} ORDER BY \"primary\" DESC, region"
            )
        }
    } else if c.words(&["FROM", "ALL", "DATABASES"]) {
        "SELECT database AS database_name, array_agg(region ORDER BY region) AS regions, \
         max(region) FILTER (WHERE \"primary\") AS primary_region \
         FROM meridian.database_regions GROUP BY database ORDER BY database"
            .to_owned()
    } else if c.words(&["FROM", "CLUSTER"]) {
        "SELECT region, zones FROM meridian.regions ORDER BY region".to_owned()
    } else {
        "SELECT region, zones, database_names, primary_region_of FROM meridian.regions ORDER BY region"
            .to_owned()
    };
    c.expect_end()?;
    *tokens = lexer::tokens(&query)?;
    Ok(database)
}
