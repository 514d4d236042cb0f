//! The variants of a process, and the tunables that they reach.

use std::str::FromStr;

/// A circumstance inside a node. The runner of the SQL files adds those that a client can bring about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// Batches, pages, buffers, steps of jobs and retentions are tiny.
    Small,
    /// A shortcut that waits for a size, a cost or a repetition is taken at once.
    Eager,
    /// No shortcut is taken.
    Plain,
    /// Transactions lose conflicts that no rival caused, and run again.
    Again,
    /// Values are checked against their types, and plans are validated.
    Checked,
}

/// A list such as `small,checked,seed=7,except=BATCH_ROWS`.
///
/// One tiny threshold can hide the code behind another. So a seed picks half of the tunables and shortcuts, and the rest
/// stay as in a release. `only` and `except` take a part of a name, and may be repeated; they narrow a failure down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    variants: Vec<Variant>,
    seed: Option<u64>,
    only: Vec<String>,
    except: Vec<String>,
}

impl Choice {
    pub(crate) fn has(&self, variant: Variant) -> bool {
        self.variants.contains(&variant)
    }

    /// `true` if `variant` changes the tunable or shortcut of this name.
    pub(crate) fn varies(&self, variant: Variant, name: &str) -> bool {
        let is_among = |parts: &[String]| parts.iter().any(|part| name.contains(part.as_str()));
        self.has(variant)
            && (self.only.is_empty() || is_among(&self.only))
            && !is_among(&self.except)
            && self.seed.is_none_or(|seed| toss(seed, name))
    }
}

/// A coin that depends on no other name, so that a recorded seed keeps its meaning when tunables come and go.
fn toss(seed: u64, name: &str) -> bool {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |hash: u64, byte: u8| (hash.rotate_left(29) ^ u64::from(byte)).wrapping_mul(GOLDEN_RATIO);
    name.bytes().chain(seed.to_le_bytes()).fold(seed, mix) >> 63 == 1
}

impl FromStr for Choice {
    type Err = String;

    fn from_str(list: &str) -> Result<Self, String> {
        let mut choice = Choice::default();
        for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            match (item, item.split_once('=')) {
                ("small", _) => choice.variants.push(Variant::Small),
                ("eager", _) => choice.variants.push(Variant::Eager),
                ("plain", _) => choice.variants.push(Variant::Plain),
                ("again", _) => choice.variants.push(Variant::Again),
                ("checked", _) => choice.variants.push(Variant::Checked),
                (_, Some(("seed", seed))) => {
                    choice.seed = Some(seed.parse().map_err(|_| format!("the seed {seed} is no number"))?);
                }
                (_, Some(("only", part))) => choice.only.push(part.to_owned()),
                (_, Some(("except", part))) => choice.except.push(part.to_owned()),
                _ => {
                    let known = "small, eager, plain, again, checked, seed=N, only=NAME or except=NAME";
                    return Err(format!("{item} is none of {known}"));
                }
            }
        }
        Ok(choice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn varied(list: &str) -> Vec<usize> {
        let choice: Choice = list.parse().expect("a valid list");
        (0..1_000).filter(|i| choice.varies(Variant::Small, &format!("a.rs:LIMIT_{i}"))).collect()
    }

    #[test]
    fn each_seed_picks_its_own_half() {
        let (one, two) = (varied("small,seed=1"), varied("small,seed=2"));
        let shared = one.iter().filter(|i| two.contains(i)).count();
        assert!((400..600).contains(&one.len()) && (400..600).contains(&two.len()));
        assert!((150..350).contains(&shared), "{shared}");
    }

    #[test]
    fn names_narrow_a_variant_down() {
        assert_eq!(varied("small").len(), 1_000);
        assert_eq!(varied("eager").len(), 0);
        assert_eq!(varied("small, only=_123, only=_456, only=_789, except=45"), [123, 789]);
    }

    #[test]
    fn a_misspelt_list_is_refused() {
        for list in ["smal", "small,seed=x", "small=1"] {
            assert!(list.parse::<Choice>().is_err(), "{list}");
        }
    }
}
