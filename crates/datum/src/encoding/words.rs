//! The words within the binary forms of `tsvector` and `tsquery`, which end with a zero byte.

use crate::error::Result;

/// The bytes of the count that begins both forms.
const COUNT_BYTES: usize = 4;

/// A value with each word replaced. A malformed rest stays as it is, for the value's reader to refuse.
pub(super) fn recoded(
    bytes: &[u8],
    is_query: bool,
    recode: impl Fn(&[u8]) -> Result<Vec<u8>>,
) -> Result<Vec<u8>> {
    let (mut out, mut rest, mut gap) = (Vec::with_capacity(bytes.len()), bytes, COUNT_BYTES);
    loop {
        if is_query {
            gap = next_operand(rest, gap);
        }
        let Some((kept, from_word)) = rest.split_at_checked(gap) else { break };
        let Some(end) = from_word.iter().position(|byte| *byte == 0) else { break };
        out.extend_from_slice(kept);
        out.extend(recode(&from_word[..end])?);
        rest = &from_word[end..];
        // In a document, the zero is followed by the number of positions, and two bytes for each.
        gap = match rest {
            [_, high, low, ..] if !is_query => 3 + 2 * usize::from(u16::from_be_bytes([*high, *low])),
            _ => 1,
        };
    }
    out.extend_from_slice(rest);
    Ok(out)
}

/// Where a query's next word begins, given where an item begins. The length of the bytes if none follows.
fn next_operand(bytes: &[u8], mut at: usize) -> usize {
    const OPERAND: u8 = 1;
    const OPERATOR: u8 = 2;
    const PHRASE: u8 = 4;
    loop {
        match bytes.get(at..) {
            // Its weights and its mark of a prefix come first.
            Some([OPERAND, ..]) => return at + 3,
            Some([OPERATOR, PHRASE, ..]) => at += 4,
            Some([OPERATOR, ..]) => at += 2,
            _ => return bytes.len(),
        }
    }
}
