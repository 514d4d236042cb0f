//! An index is built across borders that are its keys without their last byte, as a split in a database with regions makes
//! them. It must keep all entries, and strong reads must find them in shards that nobody writes.

use std::collections::BTreeMap;

use meridian_keys::{IndexId, IndexKey, index_span, user_span};
use meridian_kv::Urgency;
use meridian_kv_api::{Kv, KvError, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_member::Member;
use meridian_types::{Key, NodeId};

use super::Globe;
use crate::host::Face;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::world::{World, stream};

/// The keys of all but the first end in a zero byte.
const VALUES: [u32; 4] = [1, 256, 512, 1_024];

/// Splits the span of the newest table's third index, whose entries will be those of its second.
async fn split_next_index(member: &Member) -> Result<usize, KvError> {
    let (last, next) = (IndexId::new(2), IndexId::new(3));
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
    let (snapshot, mut rest) = (member.gateway.begin_read_only(options), Some(user_span()));
    let mut by_table = BTreeMap::<_, Vec<Key>>::new();
    while let Some(span) = rest {
        let page =
            snapshot.scan(ScanRequest { span, reverse: false, limit: 100, locking: Locking::PLAIN }).await?;
        for (key, _) in page.rows.iter() {
            let Some(entry) = IndexKey::parse(key).ok().filter(|entry| entry.index == last) else { continue };
            let [from, to] = [last, next].map(|index| index_span(entry.table, index).start);
            if let [columns @ .., 0] = &key[from.as_bytes().len()..] {
                by_table
                    .entry(entry.table)
                    .or_default()
                    .push(Key::copy_from(&[to.as_bytes(), columns].concat()));
            }
        }
        rest = page.resume;
    }
    let borders = by_table.into_values().next_back().unwrap_or_default();
    let count = borders.len();
    member.cluster.split_all(borders, Urgency::Optional).await.map(|()| count)
}

/// Builds a plain and a unique index, on three nodes of one region.
///
/// # Errors
/// An index lacks an entry, or a query does not see one.
pub fn short_borders(seed: u64) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let globe = &mut Globe { world: World::in_zones(3, &mut stream(seed, 201), Planted::default()) };
        globe.await_nodes()?;
        let node = NodeId::new(1);
        let session = globe.connect_to(node, "defaultdb")?;
        globe.run(&session, "SET enable_seqscan = off")?;
        for (table, kind) in [("plain", "INDEX"), ("single", "UNIQUE INDEX")] {
            globe.run(&session, &format!("CREATE TABLE {table} (id int PRIMARY KEY, v int)"))?;
            globe
                .run(&session, &format!("INSERT INTO {table} SELECT n, n FROM unnest(ARRAY{VALUES:?}) n"))?;
            globe.run(&session, &format!("CREATE {kind} pattern ON {table} (v)"))?;
            let Face { handle, member, .. } = globe.world.faces.lock()[&node].clone();
            let split = handle.spawn(async move { split_next_index(&member).await });
            let borders = globe.world.until("the splits", split)?.map_err(|error| error.to_string())?;
            assert!(borders >= VALUES.len() - 1, "only {borders} entries of {table} end in a zero byte");
            globe.run(&session, "DROP INDEX pattern")?;
            globe.run(&session, &format!("CREATE {kind} ON {table} (v)"))?;
            for v in VALUES {
                if globe.run(&session, &format!("SELECT id FROM {table} WHERE v = {v}"))?.text()
                    != v.to_string()
                {
                    return Err(format!("the index of {table} does not find {v}\n{}", globe.describe()));
                }
            }
            globe.run(&session, &format!("SELECT meridian.check_table('{table}')"))?;
        }
        Ok(())
    })
}
