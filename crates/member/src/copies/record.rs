//! The stored forms: a database's list of copies, and a node's record of all lists and of its own bases.

use bytes::Bytes;
use meridian_kv_api::CopySet;
use meridian_types::{NodeId, Timestamp};
use serde_json::{Value, json};

/// The knowledge with which a node starts while it reaches no other.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Record {
    pub(super) sets: Vec<CopySet>,
    /// This time had passed when the record was written.
    pub(super) time: Timestamp,
}

fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.get()).collect()
}

fn nodes_in(value: &Value) -> Option<Vec<NodeId>> {
    value["nodes"].as_array()?.iter().map(|id| u32::try_from(id.as_u64()?).ok().map(NodeId::new)).collect()
}

/// The value of `SystemKey::Copies`.
pub(super) fn encode_list(nodes: &[NodeId]) -> Bytes {
    json!({ "nodes": numbers(nodes) }).to_string().into()
}

pub(super) fn decode_list(bytes: &[u8]) -> Option<Vec<NodeId>> {
    nodes_in(&serde_json::from_slice(bytes).ok()?)
}

impl Record {
    pub(super) fn encode(&self) -> Bytes {
        let set = |set: &CopySet| {
            let base = set.base.map(Timestamp::as_nanos);
            json!({ "base": base, "database": set.database, "nodes": numbers(&set.nodes) })
        };
        let sets: Vec<Value> = self.sets.iter().map(set).collect();
        json!({ "sets": sets, "time": self.time.as_nanos() }).to_string().into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Record> {
        let record: Value = serde_json::from_slice(bytes).ok()?;
        let set = |set: &Value| {
            let base = set["base"].as_u64().map(Timestamp::from_nanos);
            Some(CopySet { database: set["database"].as_u64()?, nodes: nodes_in(set)?, base })
        };
        let sets = record["sets"].as_array()?.iter().map(set).collect::<Option<_>>()?;
        Some(Record { sets, time: Timestamp::from_nanos(record["time"].as_u64()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let golden = r#"{"sets":[{"base":1700000000000000001,"database":7,"nodes":[1,4]}],"time":9}"#;
        let record = Record::decode(golden.as_bytes()).unwrap();
        assert_eq!(record.encode(), golden);
        assert_eq!(encode_list(&record.sets[0].nodes), r#"{"nodes":[1,4]}"#);
        assert_eq!(Record::decode(b"{}"), None);
    }
}
