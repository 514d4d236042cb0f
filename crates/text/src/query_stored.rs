//! How queries are stored: so that their bytes have PostgreSQL's order, except that left operands are compared first.
//!
//! The number of parts, their size, then the parts with each operator before its operands. Greater codes come first, and words are
//! ordered by a checksum before their bytes. Weights and prefixes take no part in comparisons, and are kept apart.

use crate::query::{Item, Query, Word};

const OPERATORS: [Item; 4] = [Item::Phrase(0), Item::Or, Item::And, Item::Not];
const WORD: u8 = 4;

/// PostgreSQL's older CRC-32, which reads the table of the usual one from the wrong end.
pub fn checksum(bytes: &[u8]) -> u32 {
    let entry =
        |index: u32| (0..8).fold(index, |c, _| if c & 1 == 1 { 0xedb8_8320 ^ (c >> 1) } else { c >> 1 });
    !bytes.iter().fold(u32::MAX, |crc, byte| entry((crc >> 24) ^ u32::from(*byte)) ^ (crc << 8))
}

impl Query {
    /// The query's bytes: those that are compared, and the others.
    pub fn encode(&self) -> (Vec<u8>, Vec<u8>) {
        self.bytes(false)
    }

    /// Bytes in exactly PostgreSQL's order, which compares right operands first.
    pub fn sort_key(&self) -> Vec<u8> {
        self.bytes(true).0
    }

    fn bytes(&self, is_right_first: bool) -> (Vec<u8>, Vec<u8>) {
        let mut out = Vec::with_capacity(self.data_bytes());
        let mut hidden = Vec::new();
        out.extend((self.items.len() as u32).to_be_bytes());
        out.extend((self.data_bytes() as u32).to_be_bytes());
        let sizes = self.sizes();
        /// What is still to be written.
        enum Next {
            Part(usize),
            Distance(u16),
        }
        let mut next: Vec<Next> = self.items.len().checked_sub(1).map(Next::Part).into_iter().collect();
        while let Some(part) = next.pop() {
            let at = match part {
                Next::Distance(distance) => {
                    out.extend((!distance).to_be_bytes());
                    continue;
                }
                Next::Part(at) => at,
            };
            let operator = match &self.items[at] {
                Item::Word(word) => {
                    out.push(WORD);
                    out.extend((!(checksum(word.text.as_bytes()) ^ (1 << 31))).to_be_bytes());
                    out.extend(word.text.as_bytes());
                    out.push(0);
                    hidden.push(word.weights | u8::from(word.is_prefix) << 4);
                    continue;
                }
                Item::Phrase(distance) => {
                    next.push(Next::Distance(*distance));
                    0
                }
                Item::Or => 1,
                Item::And => 2,
                Item::Not => 3,
            };
            out.push(operator);
            next.push(Next::Part(at - 1));
            if operator != 3 {
                let place = next.len() - usize::from(is_right_first);
                next.insert(place, Next::Part(at - 1 - sizes[at - 1]));
            }
        }
        (out, hidden)
    }

    /// The query of these bytes. Without the hidden ones it is an equal query. `None` where the bytes are none.
    pub fn decode(bytes: &[u8], hidden: &[u8]) -> Option<Query> {
        let count = u32::from_be_bytes(bytes.get(..4)?.try_into().ok()?) as usize;
        let mut rest = bytes.get(8..)?;
        let mut hidden = hidden.iter();
        let mut items = Vec::with_capacity(count.min(rest.len()));
        // Operators whose operands are being read, with the number of those that are missing.
        let mut open: Vec<(Item, u8)> = Vec::new();
        for _ in 0..count {
            let (code, tail) = rest.split_first()?;
            rest = tail;
            if *code != WORD {
                let operator = OPERATORS.get(usize::from(*code))?.clone();
                let operands = if operator == Item::Not { 1 } else { 2 };
                open.push((operator, operands));
                continue;
            }
            let tail = rest.get(4..)?;
            let end = tail.iter().position(|b| *b == 0)?;
            let text = std::str::from_utf8(&tail[..end]).ok()?.to_owned();
            rest = &tail[end + 1..];
            let flags = hidden.next().copied().unwrap_or(0);
            items.push(Item::Word(Word { text, weights: flags & 15, is_prefix: flags & 16 != 0 }));
            while let Some((operator, missing)) = open.last_mut() {
                *missing -= 1;
                if *missing > 0 {
                    break;
                }
                if let Item::Phrase(distance) = operator {
                    let (bytes, tail) = rest.split_first_chunk::<2>()?;
                    *distance = !u16::from_be_bytes(*bytes);
                    rest = tail;
                }
                items.extend(open.pop().map(|(operator, _)| operator));
            }
        }
        (rest.is_empty() && open.is_empty() && items.len() == count).then_some(Query { items })
    }
}
