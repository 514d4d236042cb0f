//! `meridian.encryption`: the bytes of each node's files, by data key.

use meridian_datum::{Datum, Result};
use meridian_kv_api::DataKeyInfo;

use super::cluster::{int, timestamptz};
use crate::context::Statement;

/// A plain node and a silent one have one row each, whose missing columns are NULL.
pub(super) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let mut rows = Vec::new();
    for (node, keys) in stmt.wait(stmt.cluster.data_keys()).await? {
        let node = int(node.get().into());
        match keys {
            None => rows.push(vec![node]),
            Some(keys) if keys.is_empty() => rows.push(vec![node, false.into()]),
            Some(keys) => rows.extend(keys.iter().map(|key| row(node.clone(), key))),
        }
    }
    Ok(rows)
}

fn row(node: Datum, key: &DataKeyInfo) -> Vec<Datum> {
    let (number, created) = (int(key.number.into()), timestamptz(key.created));
    vec![node, true.into(), number, created, key.is_active.into(), int(key.files), int(key.bytes)]
}
