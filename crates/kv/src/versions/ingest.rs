//! Writes the versions of another site to the shards that hold their keys here.

use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use meridian_keys::{Scope, scope_of};
use meridian_kv_api::KvError;
use meridian_shard::Rewrite;
use meridian_types::{KeyVersion, Span, Timestamp};

use crate::call::{Failure, Tries};
use crate::gateway::Core;
use crate::limits::LOAD_FILES_FROM;
use crate::router::Shard;

/// The least span with the keys of some ordered versions.
fn span_of(versions: &[KeyVersion]) -> Span {
    Span::new(versions[0].key.clone(), Some(versions[versions.len() - 1].key.next()))
}

/// The number of leading versions that make one log entry.
fn entry_len(versions: &[KeyVersion]) -> usize {
    let mut bytes = 0;
    let is_last = |version: &KeyVersion| {
        bytes += version.bytes();
        LOAD_FILES_FROM.is_reached_by(bytes)
    };
    versions.iter().position(is_last).map_or(versions.len(), |last| last + 1)
}

impl Core {
    pub(super) async fn ingest(
        &self,
        mut versions: Vec<KeyVersion>,
        lease_end: Timestamp,
    ) -> Result<Timestamp, KvError> {
        if let Some(foreign) = versions.iter().find(|version| scope_of(version.key.as_bytes()) == Scope::Site)
        {
            return Err(KvError::Internal {
                detail: format!("the other site has sent the site key {:?}", foreign.key),
            });
        }
        // A sorted file needs the order of the data engine, without repetitions.
        versions.sort_by(|a, b| a.key.cmp(&b.key).then(b.at.cmp(&a.at)));
        versions.dedup_by(|a, b| a.at == b.at && a.key == b.key);
        let (versions, mut tries, mut closed) = (Arc::new(versions), Tries::new(), Timestamp::ZERO);
        let mut left: Vec<Range<usize>> = std::iter::once(0..versions.len()).collect();
        loop {
            let (mut parts, mut sent) = (Vec::new(), Vec::new());
            for mut range in std::mem::take(&mut left) {
                while !range.is_empty() {
                    let route = self.route(&versions[range.start].key, &mut tries).await?;
                    let count =
                        versions[range.clone()].partition_point(|v| route.span.contains(v.key.as_bytes()));
                    assert!(count > 0, "a shard was found for a key that it does not have");
                    let part = range.start..range.start + count;
                    range.start = part.end;
                    sent.push(self.ingest_at(route.shard, &versions, part.clone(), lease_end));
                    parts.push(part);
                }
            }
            for (answer, part) in join_all(sent).await.into_iter().zip(parts) {
                match answer {
                    Ok(told) => closed = closed.max(told),
                    Err(Failure::Moved) => left.push(part),
                    Err(failure) => return Err(failure.into()),
                }
            }
            if left.is_empty() {
                return Ok(closed);
            }
            tries.pause(self, "the shards of an ingest keep moving").await?;
        }
    }

    /// Sends one shard's part: as sorted files if it exceeds a log entry, as far as the node can make them.
    async fn ingest_at(
        &self,
        shard: Arc<Shard>,
        versions: &Arc<Vec<KeyVersion>>,
        mut part: Range<usize>,
        lease_end: Timestamp,
    ) -> Result<Timestamp, Failure> {
        let is_large = entry_len(&versions[part.clone()]) < part.len();
        let mut files = if is_large { self.client.version_files(versions, part.clone()) } else { None };
        let (mut closed, lease) = (Timestamp::ZERO, move || lease_end);
        while !part.is_empty() {
            let file = match &mut files {
                Some(files) => files.recv().await,
                None => None,
            };
            let unsent = &versions[part.clone()];
            let piece = &unsent[..file.as_ref().map_or_else(|| entry_len(unsent), |file| file.pairs.len())];
            let how = match file {
                Some(file) => {
                    let newest = piece.iter().map(|version| version.at).max().unwrap_or_default();
                    Rewrite::IngestFile { newest, file: file.bytes }
                }
                None => Rewrite::Ingest(piece.to_vec()),
            };
            closed = closed.max(self.rewrite(&shard, &span_of(piece), &how, &lease).await?.closed);
            part.start += piece.len();
        }
        Ok(closed)
    }
}
