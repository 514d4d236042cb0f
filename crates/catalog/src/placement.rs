//! Plain policies beneath regions and localities: how many replicas an object has, and where.

use std::fmt;

use prost::Message;

use crate::descriptor::TableDesc;
use crate::ids::TableId;
use crate::notes::{Part, PartRecord};
use crate::snapshot::CatalogSnapshot;
use crate::store::CodecError;

/// What `SET PLACEMENT` has said of a database, a table or an index. What it leaves out comes from the object above.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    /// How many replicas vote, and how many of these are witnesses: fewer than half.
    pub votes: Option<(u8, u8)>,
    /// The regions over which they are spread, one at least.
    pub regions: Option<Vec<String>>,
    /// Regions that have a replica for reads, one at least.
    pub readers: Option<Vec<String>>,
    /// The region that leads.
    pub leader: Option<String>,
}

impl Placement {
    /// All regions that it names.
    pub fn named(&self) -> impl Iterator<Item = &String> {
        self.regions.iter().chain(&self.readers).flatten().chain(&self.leader)
    }

    fn or(self, above: Option<&Placement>) -> Placement {
        let Some(above) = above.cloned() else { return self };
        // A leader from above would be in none of these regions, or in one that was not meant.
        let leader = above.leader.filter(|_| self.regions.is_none());
        Placement {
            votes: self.votes.or(above.votes),
            regions: self.regions.or(above.regions),
            readers: self.readers.or(above.readers),
            leader: self.leader.or(leader),
        }
    }
}

/// As in the parentheses of the statement.
impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |name: &str, value: &str| format!("{name} = '{}'", value.replace('\'', "''"));
        let options = [
            self.votes.map(|(voters, _)| format!("voters = {voters}")),
            self.votes
                .filter(|(_, witnesses)| *witnesses > 0)
                .map(|(_, witnesses)| format!("witnesses = {witnesses}")),
            self.regions.as_ref().map(|regions| text("regions", &regions.join(", "))),
            self.readers.as_ref().map(|regions| text("read_only", &regions.join(", "))),
            self.leader.as_ref().map(|region| text("leader", region)),
        ];
        f.write_str(&options.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

impl CatalogSnapshot {
    /// What holds for a table's rows ([`Part::Whole`]) or for one of its indexes: what is said of that, then of the table, of those
    /// that it is interleaved in or a partition of, and of the database.
    pub fn placement_of(&self, table: &TableDesc, part: Part) -> Placement {
        let above = |table: &&TableDesc| {
            let parent = table.interleave.as_ref().map(|interleave| interleave.parent);
            let parent = parent.or(table.partition.as_ref().map(|partition| partition.parent))?;
            self.table(TableId(parent.0)).map(|parent| -> &TableDesc { parent })
        };
        let database =
            self.schema_by_id(table.schema).and_then(|schema| self.database_by_id(schema.database));
        let notes = std::iter::successors(Some(table), above).map(|table| &table.notes);
        let own = Placement::default().or(table.notes.placements.get(&part));
        notes
            .chain(database.map(|d| &d.notes))
            .fold(own, |below, notes| below.or(notes.placements.get(&Part::Whole)))
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PlacementRecord {
    #[prost(message, optional, tag = "1")]
    part: Option<PartRecord>,
    /// 0 where nothing is said of them.
    #[prost(uint32, tag = "2")]
    voters: u32,
    #[prost(uint32, tag = "3")]
    witnesses: u32,
    #[prost(string, repeated, tag = "4")]
    regions: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    readers: Vec<String>,
    #[prost(string, optional, tag = "6")]
    leader: Option<String>,
}

impl PlacementRecord {
    pub(crate) fn of((part, placement): (&Part, &Placement)) -> Self {
        let Placement { votes, regions, readers, leader } = placement.clone();
        let (voters, witnesses) = votes.unwrap_or_default();
        PlacementRecord {
            part: Some(PartRecord::of(*part)),
            voters: voters.into(),
            witnesses: witnesses.into(),
            regions: regions.unwrap_or_default(),
            readers: readers.unwrap_or_default(),
            leader,
        }
    }

    pub(crate) fn placement(self) -> Result<(Part, Placement), CodecError> {
        let part = self.part.ok_or(CodecError::Missing("what a placement is about"))?.part()?;
        let votes = match (u8::try_from(self.voters), u8::try_from(self.witnesses)) {
            (Ok(0), Ok(0)) => None,
            (Ok(voters), Ok(witnesses)) if witnesses < voters.div_ceil(2) => Some((voters, witnesses)),
            _ => return Err(CodecError::Unknown { field: "number of voters", value: self.voters.into() }),
        };
        let said = |regions: Vec<String>| Some(regions).filter(|regions| !regions.is_empty());
        Ok((
            part,
            Placement {
                votes,
                regions: said(self.regions),
                readers: said(self.readers),
                leader: self.leader,
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_as_they_were_written() {
        let regions = Some(vec!["b".to_owned(), "a".to_owned()]);
        let whole = Placement { votes: Some((5, 2)), regions, readers: None, leader: Some("it's".into()) };
        assert_eq!(whole.to_string(), "voters = 5, witnesses = 2, regions = 'b, a', leader = 'it''s'");
        for placement in [whole, Placement::default()] {
            let record = PlacementRecord::of((&Part::Whole, &placement));
            assert_eq!(record.clone().placement(), Ok((Part::Whole, placement)));
            assert!(PlacementRecord { witnesses: 3, ..record }.placement().is_err());
        }
    }
}
