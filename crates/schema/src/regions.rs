//! Regions that databases and placements name: each must have nodes.

use std::collections::BTreeSet;

use meridian_catalog::{Placement, Regions};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;

use crate::DdlServices;

fn hint(known: &BTreeSet<&str>) -> String {
    let named = known.iter().filter(|region| !region.is_empty()).copied().collect::<Vec<_>>().join(", ");
    match named.as_str() {
        "" => "Start nodes with --region.".to_owned(),
        _ => format!("Nodes are in: {named}. A node says where it is with --region."),
    }
}

fn no_nodes(region: &str, known: &BTreeSet<&str>) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("region \"{region}\" has no nodes"))
        .with_hint(hint(known))
}

impl DdlServices {
    /// Refuses a placement that the nodes of the cluster can't give.
    pub(crate) async fn check_placement(&self, placement: &Placement) -> Result<()> {
        let nodes = self.cluster.nodes().await.map_err(sql_error)?;
        let known: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
        if let Some(region) =
            placement.named().find(|region| region.is_empty() || !known.contains(region.as_str()))
        {
            return Err(no_nodes(region, &known));
        }
        match placement.votes {
            Some((voters, _)) if usize::from(voters) > nodes.len() => {
                let message =
                    format!("{voters} voters need as many nodes, and the cluster has {}", nodes.len());
                Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Start more nodes first."))
            }
            _ => Ok(()),
        }
    }

    /// Refuses regions that no node is in. One that was there before may have lost its nodes since; it counts again where
    /// the database is to survive the loss of a region.
    pub(crate) async fn check_regions(
        &self,
        before: Option<&Regions>,
        after: Option<&Regions>,
    ) -> Result<()> {
        let Some(after) = after else { return Ok(()) };
        let nodes = self.cluster.nodes().await.map_err(sql_error)?;
        let known: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
        let was_there = |region: &String| before.is_some_and(|before| before.all.contains(region));
        let missing = after.all.iter().find(|region| !known.contains(region.as_str()) && !was_there(region));
        if let Some(region) = missing {
            return Err(no_nodes(region, &known));
        }
        let there = after.all.iter().filter(|region| known.contains(region.as_str())).count();
        let needed = after.survival.regions_min();
        if there < needed && before.is_none_or(|before| before.survival != after.survival) {
            let name = after.survival.name();
            let message = format!(
                "the failure of a {name} can't be survived: nodes are in {there} regions of {needed}"
            );
            return Err(
                SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint(&known))
            );
        }
        Ok(())
    }
}
