//! `ts_rank`: how often the words of a query stand in a document, and how near to each other.
//!
//! Sums are taken in the precision that PostgreSQL takes them in, so that ranks are equal to the last digit.

use crate::document::{Document, POSITION_MAX, Position, Weight};
use crate::error::{Result, parameter};
use crate::query::{Item, Query, Word};

/// What an occurrence of each weight counts, D first.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Weights(pub(crate) [f32; 4]);

impl Default for Weights {
    fn default() -> Self {
        Weights([0.1, 0.2, 0.4, 1.0])
    }
}

impl Weights {
    /// These weights; a negative one means the usual one.
    ///
    /// # Errors
    /// None may be greater than 1.
    pub fn new(given: [f32; 4]) -> Result<Weights> {
        let mut weights = Weights::default();
        for (weight, given) in weights.0.iter_mut().zip(given) {
            if given >= 0.0 {
                *weight = given;
            }
            if *weight > 1.0 {
                return Err(parameter("weight out of range"));
            }
        }
        Ok(weights)
    }

    fn of(&self, position: Position) -> f32 {
        meridian_budget::tick(16);
        self.0[position.weight as usize]
    }
}

/// How ranks are made less for long documents: bits of the last argument of `ts_rank`.
pub(crate) mod by {
    pub(crate) const LOG_LENGTH: i32 = 1;
    pub(crate) const LENGTH: i32 = 2;
    pub(crate) const DISTANCE: i32 = 4;
    pub(crate) const WORDS: i32 = 8;
    pub(crate) const LOG_WORDS: i32 = 16;
    pub(crate) const ITSELF: i32 = 32;
}

/// The number of positions, or of lexemes where those are unknown.
pub(crate) fn length(document: &Document<'_>) -> usize {
    document.entries().iter().map(|e| e.positions.len().max(1)).sum()
}

/// How much two words at a distance belong together.
fn nearness(distance: u16) -> f32 {
    meridian_budget::tick(16);
    if distance > 100 {
        return 1e-30;
    }
    (1.0 / (1.005 + 0.05 * (f64::from(f32::from(distance)) / 1.5 - 2.0).exp())) as f32
}

/// The words of a query, each text once.
fn words(query: &Query) -> Vec<&Word> {
    let mut words: Vec<&Word> = query
        .items()
        .iter()
        .rev()
        .filter_map(|item| match item {
            Item::Word(word) => Some(word),
            _ => None,
        })
        .collect();
    words.sort_by(|a, b| a.text.as_bytes().cmp(b.text.as_bytes()));
    words.dedup_by(|a, b| a.text == b.text);
    words
}

/// A word's occurrences, each by itself.
fn by_words(document: &Document<'_>, words: &[&Word], weights: &Weights) -> f32 {
    let mut rank: f32 = 0.0;
    for entry in words.iter().flat_map(|word| document.meant_by(word)) {
        let unknown = [Position { place: 0, weight: Weight::D }];
        let known: Vec<Position> = entry.positions.iter().collect();
        let positions = if known.is_empty() { &unknown[..] } else { &known };
        let (mut sum, mut best, mut at): (f32, f32, usize) = (0.0, -1.0, 0);
        for (i, position) in positions.iter().enumerate() {
            let weight = weights.of(*position);
            sum += weight / ((i + 1) * (i + 1)) as f32;
            if weight > best {
                (best, at) = (weight, i);
            }
        }
        // The best one counts in full. The sum of all 1/i² is the divisor.
        let own = best + sum - best / ((at + 1) * (at + 1)) as f32;
        rank = (f64::from(rank) + f64::from(own) / 1.644_934_066_85) as f32;
    }
    if words.is_empty() { rank } else { rank / words.len() as f32 }
}

/// Pairs of occurrences of different words, by their distance.
fn by_pairs(document: &Document<'_>, words: &[&Word], weights: &Weights) -> f32 {
    // Where positions are unknown, the word stands behind all others.
    const UNKNOWN: Position = Position { place: POSITION_MAX, weight: Weight::D };
    let mut before: Vec<(Vec<Position>, bool)> = Vec::new();
    let mut rank: f32 = -1.0;
    for word in words {
        let mut own = None;
        for entry in document.meant_by(word) {
            let is_known = !entry.positions.is_empty();
            let positions: Vec<Position> =
                if is_known { entry.positions.iter().collect() } else { vec![UNKNOWN] };
            for (others, others_known) in &before {
                for a in &positions {
                    for b in others {
                        let mut distance = a.place.abs_diff(b.place);
                        if distance == 0 {
                            if is_known && *others_known {
                                continue;
                            }
                            distance = POSITION_MAX;
                        }
                        let product = weights.of(*a) * weights.of(*b) * nearness(distance);
                        let pair = f64::from(product).sqrt() as f32;
                        rank = if rank < 0.0 {
                            pair
                        } else {
                            (1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(pair))) as f32
                        };
                    }
                }
            }
            own = Some((positions, is_known));
        }
        before.extend(own);
    }
    rank
}

/// `ts_rank`
pub fn rank(document: &Document<'_>, query: &Query, weights: &Weights, method: i32) -> f32 {
    let count = document.entries().len();
    if count == 0 || query.is_empty() {
        return 0.0;
    }
    let words = words(query);
    let is_joined = matches!(query.items().last(), Some(Item::And | Item::Phrase(_)));
    let mut rank = if is_joined && words.len() > 1 {
        by_pairs(document, &words, weights)
    } else {
        by_words(document, &words, weights)
    };
    if rank < 0.0 {
        rank = 1e-20;
    }
    let log2 = |n: usize| ((n + 1) as f64).ln() / 2.0_f64.ln();
    if method & by::LOG_LENGTH != 0 {
        rank = (f64::from(rank) / log2(length(document))) as f32;
    }
    if method & by::LENGTH != 0 {
        rank /= length(document) as f32;
    }
    if method & by::WORDS != 0 {
        rank /= count as f32;
    }
    if method & by::LOG_WORDS != 0 {
        rank = (f64::from(rank) / log2(count)) as f32;
    }
    if method & by::ITSELF != 0 {
        rank /= rank + 1.0;
    }
    rank
}
