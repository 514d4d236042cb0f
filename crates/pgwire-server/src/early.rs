//! Notices that have overtaken the answer that they belong to.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};

use bytes::BytesMut;

/// Counts the notices that the client already has, by a hash of their bytes.
///
/// Invariant: of equal notices, the client gets as many as the attempt that has raised the most of them.
#[derive(Default)]
pub(crate) struct EarlyNotices(HashMap<u64, usize>);

/// The messages of a buffer that ends with a whole one.
fn messages(mut buffer: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(*buffer.get(1..)?.first_chunk()?) as usize;
        let (message, rest) = buffer.split_at_checked(1 + length)?;
        buffer = rest;
        Some(message)
    })
}

/// The hash of a NoticeResponse; `None` for other messages.
fn key(message: &[u8]) -> Option<u64> {
    (message[0] == b'N').then(|| {
        let mut hash = DefaultHasher::new();
        hash.write(message);
        hash.finish()
    })
}

impl EarlyNotices {
    /// The notices among all unsent messages that the client lacks. From now on they count as sent.
    pub(crate) fn take_new(&mut self, unsent: [&[u8]; 2]) -> BytesMut {
        let (mut seen, mut new) = (HashMap::<u64, usize>::new(), BytesMut::new());
        for message in unsent.into_iter().flat_map(messages) {
            let Some(key) = key(message) else { continue };
            let (seen, sent) = (seen.entry(key).or_default(), self.0.entry(key).or_default());
            *seen += 1;
            if *seen > *sent {
                *sent = *seen;
                new.extend_from_slice(message);
            }
        }
        new
    }

    /// Removes the notices that the client has from a buffer that is about to be sent. Returns their size.
    pub(crate) fn remove_from(&mut self, buffer: &mut BytesMut) -> usize {
        if self.0.is_empty() {
            return 0;
        }
        let all = buffer.split();
        for message in messages(&all) {
            match key(message).and_then(|key| self.0.get_mut(&key)).filter(|sent| **sent > 0) {
                Some(sent) => *sent -= 1,
                None => buffer.extend_from_slice(message),
            }
        }
        self.0.retain(|_, sent| *sent > 0);
        all.len() - buffer.len()
    }

    /// The request has ended, so no retry can repeat the remaining ones.
    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }
}
