//! Labels let a replica leave out the changes that a reader does not want (docs/decisions/0198).
//!
//! A labelled value begins with `7a`, a length, and four bytes for each label. Protobuf reads that as field 15, so a
//! decoder that knows no labels skips them.

const MARK: u8 = 0x7a;

/// A set of numbers whose meaning the store does not know. The empty set meets every other.
///
/// Invariant: they ascend.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Labels(Vec<u32>);

impl Labels {
    /// The most that a value holds, because their length has seven bits. A value with more is stored without any.
    const STORED_MAX: usize = 31;

    /// Adds one, unless the set has it.
    pub fn insert(&mut self, label: u32) {
        if let Err(at) = self.0.binary_search(&label) {
            self.0.insert(at, label);
        }
    }

    /// In ascending order.
    pub fn into_vec(self) -> Vec<u32> {
        self.0
    }

    /// The first bytes of a value with these labels.
    pub fn prefix(&self) -> Vec<u8> {
        if !(1..=Self::STORED_MAX).contains(&self.0.len()) {
            return Vec::new();
        }
        let labels = self.0.iter().flat_map(|label| label.to_be_bytes());
        [MARK, 4 * self.0.len() as u8].into_iter().chain(labels).collect()
    }

    /// `true` if a reader with these labels wants a value. Every reader wants a deletion.
    pub fn want(&self, value: Option<&[u8]>) -> bool {
        let Some([MARK, length, rest @ ..]) = value.filter(|_| !self.0.is_empty()) else { return true };
        let Some(stored) = rest.get(..usize::from(*length)) else { return true };
        let mut labels = stored.chunks_exact(4).filter_map(|bytes| bytes.try_into().ok());
        labels.any(|bytes| self.0.binary_search(&u32::from_be_bytes(bytes)).is_ok())
    }
}

impl FromIterator<u32> for Labels {
    fn from_iter<I: IntoIterator<Item = u32>>(labels: I) -> Self {
        let mut all = Labels::default();
        labels.into_iter().for_each(|label| all.insert(label));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_left_out_only_if_both_sides_have_labels_and_share_none() {
        let value =
            |labels: std::ops::Range<u32>| [Labels::from_iter(labels).prefix(), vec![0x0a, 0]].concat();
        assert_eq!(value(1..3), b"\x7a\x08\0\0\0\x01\0\0\0\x02\x0a\0");
        let reader = Labels::from_iter([40, 2]);
        let wanted = [1..3, 3..34, 3..35, 0..0].map(|labels| reader.want(Some(&value(labels))));
        assert_eq!(wanted, [true, false, true, true]);
        assert!(Labels::default().want(Some(&value(3..5))) && reader.want(None));
    }
}
