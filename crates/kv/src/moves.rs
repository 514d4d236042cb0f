//! The moves of replicas that the cluster begins by itself: a row that says which are under way, so that the next
//! placer finishes them, and which ended lately, so that operators see what went on.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, MoveInfo, ReadBound, ReadOnlyOptions};
use meridian_types::{NodeId, Timestamp};
use serde_json::{Value, json};

use crate::gateway::Gateway;

/// Moves that are remembered.
const KEPT: usize = 100;

/// The row stands among the settings' rows, of which builds pass over those that they do not know.
fn key() -> meridian_types::Key {
    SystemKey::Setting("placement.moves".to_owned()).encode()
}

fn encode(moves: &[MoveInfo]) -> Bytes {
    let row = |m: &MoveInfo| {
        json!({
            "shard": m.group, "from": m.from.map(NodeId::get), "to": m.to.get(), "why": m.why, "bytes": m.bytes,
            "begun": m.begun.as_nanos(), "ended": m.ended.map(Timestamp::as_nanos), "error": m.error,
        })
    };
    Bytes::from(Value::Array(moves.iter().map(row).collect()).to_string())
}

fn decode(stored: Option<&Bytes>) -> Vec<MoveInfo> {
    let rows: Vec<Value> = stored.and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default();
    let row = |row: &Value| {
        let node = |name: &str| Some(NodeId::new(u32::try_from(row[name].as_u64()?).ok()?));
        let time = |name: &str| row[name].as_u64().map(Timestamp::from_nanos);
        Some(MoveInfo {
            group: row["shard"].as_u64()?,
            from: node("from"),
            to: node("to")?,
            why: row["why"].as_str()?.to_owned(),
            bytes: row["bytes"].as_u64()?,
            begun: time("begun")?,
            ended: time("ended"),
            error: row["error"].as_str().map(str::to_owned),
        })
    };
    // One that a later build has written otherwise is left out.
    rows.iter().filter_map(row).collect()
}

/// The moves of late, the newest last.
///
/// # Errors
/// The system shard can't be read.
pub fn recorded(gateway: &Gateway) -> BoxFuture<'_, Result<Vec<MoveInfo>, KvError>> {
    Box::pin(async move {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        let stored = gateway.begin_read_only(options).get(key(), Locking::SHARED).await?;
        Ok(decode(stored.as_ref()))
    })
}

/// Records a move, in the place of what was recorded of it before.
///
/// # Errors
/// The system shard can't be written.
pub fn record<'a>(gateway: &'a Gateway, step: &'a MoveInfo) -> BoxFuture<'a, Result<(), KvError>> {
    Box::pin(async move {
        let change = |stored: Vec<Option<Bytes>>| {
            let mut moves = decode(stored.first().and_then(Option::as_ref));
            match moves.iter_mut().find(|m| (m.group, m.begun) == (step.group, step.begun)) {
                Some(known) => *known = step.clone(),
                None => moves.push(step.clone()),
            }
            let too_many = moves.len().saturating_sub(KEPT);
            let mut over = 0;
            moves.retain(|m| {
                let goes = m.ended.is_some() && over < too_many;
                over += usize::from(goes);
                !goes
            });
            Ok(vec![KvWrite { key: key(), value: Some(encode(&moves)) }])
        };
        gateway.update(vec![key()], change).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_read_as_it_was_written() {
        let step = MoveInfo {
            group: 7,
            from: Some(NodeId::new(1)),
            to: NodeId::new(4),
            why: "its node is lost".into(),
            bytes: 5,
            begun: Timestamp::from_nanos(1 << 60),
            ended: None,
            error: None,
        };
        let ended =
            MoveInfo { ended: Some(Timestamp::MAX), error: Some("no \"quorum\"".into()), ..step.clone() };
        let added = MoveInfo { from: None, ..step.clone() };
        let moves = vec![ended, step, added];
        assert_eq!(decode(Some(&encode(&moves))), moves);
        assert_eq!(decode(None), []);
        assert_eq!(
            decode(Some(&Bytes::from_static(b"[{\"shard\": 7}, 3]"))),
            [],
            "what is not understood is left out"
        );
    }
}
