//! What has changed between two moments, in the in-memory store.

use meridian_types::{Change, ChangePosition, ChangesPage, ChangesRequest, FirstChanges};

use crate::memory::State;
use crate::{KvError, ReadBound};

impl State {
    pub(super) fn changes(&mut self, request: ChangesRequest) -> Result<ChangesPage, KvError> {
        let ChangesRequest { span, after, until, max_bytes, labels } = request;
        let until = self.choose(ReadBound::At(until))?;
        let at = after.snapshot();
        if at < self.horizon {
            return Err(KvError::SnapshotTooOld { at, horizon: self.horizon });
        }
        let mut page = FirstChanges::new(after, ChangePosition::end_of(until), max_bytes);
        for (key, versions) in self.data.iter().filter(|(key, _)| span.contains(key.as_bytes())) {
            let mut before = None;
            for (at, value) in versions {
                let change = Change { at: *at, key: key.clone(), value: value.clone(), before };
                page.push(change);
                before = value.clone();
            }
        }
        let mut page = page.finish();
        page.changes.retain(|change| labels.want(change.value.as_deref()));
        Ok(page)
    }
}
