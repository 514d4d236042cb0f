//! `meridian.scrubs`: when the replicas of each shard were last proved equal, and the last difference that was found.

use std::sync::Arc;

use meridian_datum::{ArrayValue, DataType, Datum, Result};
use meridian_kv_api::ScrubInfo;

use super::cluster::{int, timestamptz};
use crate::context::Statement;
use crate::disclosure::KeyViewer;

fn row(viewer: &KeyViewer<'_>, scrub: ScrubInfo) -> Vec<Datum> {
    let state = match (scrub.proved, scrub.found) {
        (None, None) => "not scrubbed",
        (proved, found) if proved > found => "equal",
        _ if scrub.odd.is_empty() => "differs",
        _ => "rebuilding",
    };
    let of_proof = |value: u64| scrub.proved.map_or(Datum::Null, |_| int(value));
    let odd = scrub.odd.iter().map(|node| int(node.get().into())).collect();
    vec![
        int(scrub.group),
        Datum::from(state),
        scrub.proved.map_or(Datum::Null, timestamptz),
        of_proof(scrub.rows),
        of_proof(scrub.bytes),
        scrub.found.map_or(Datum::Null, timestamptz),
        viewer.show(scrub.keys.as_ref().map(|keys| &keys.start)),
        viewer.show(scrub.keys.as_ref().and_then(|keys| keys.end.as_ref())),
        scrub.found.map_or(Datum::Null, |_| Datum::Array(Arc::new(ArrayValue::new(DataType::Int8, odd)))),
    ]
}

pub(super) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let viewer = KeyViewer::of(stmt);
    Ok(stmt.wait(stmt.cluster.scrubs()).await?.into_iter().map(|scrub| row(&viewer, scrub)).collect())
}
