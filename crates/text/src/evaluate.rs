//! Whether a document satisfies a query.
//!
//! Outside of phrases a word is there or not. Within one its places matter, and a negation means all places but some. An operand
//! without positions makes a phrase uncertain.

use crate::document::{Document, Entry};
use crate::query::{Item, Query, Word};

/// An answer that may be unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ternary {
    No,
    Yes,
    /// The positions that would tell are missing.
    Maybe,
}

/// What was found of a word.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// Whether it is there.
    pub is_there: Ternary,
    /// Its places, ascending. They are read within phrases only, where `Yes` means that there are some.
    pub places: Vec<u16>,
}

/// Where an operand of a phrase matches.
#[derive(Debug)]
struct Matches {
    is_there: Ternary,
    /// The places where matches end, or, if it is negated, where none end.
    places: Vec<usize>,
    is_negated: bool,
    /// The distance between the first and the last word of a match.
    width: usize,
}

/// Where a word, a phrase or one of several alternatives occurs.
#[derive(Debug)]
pub(crate) struct Occurrences {
    /// The places where they end, ascending.
    pub(crate) ends: Vec<usize>,
    /// The greatest distance between the first and the last word of one.
    pub(crate) width: usize,
}

impl Occurrences {
    fn or(&self, other: &Occurrences) -> Occurrences {
        meridian_budget::reserve(
            size_of::<Self>() + size_of::<usize>() * (self.ends.len() + other.ends.len()),
        );
        let mut ends = [self.ends.as_slice(), other.ends.as_slice()].concat();
        ends.sort_unstable();
        ends.dedup();
        Occurrences { ends, width: self.width.max(other.width) }
    }
}

/// The value of an operand.
enum Value {
    /// Outside of phrases.
    Plain(Ternary),
    /// Within one.
    Placed(Matches),
}

fn not(value: Ternary) -> Ternary {
    match value {
        Ternary::No => Ternary::Yes,
        Ternary::Yes => Ternary::No,
        Ternary::Maybe => Ternary::Maybe,
    }
}

fn and(left: Ternary, right: Ternary) -> Ternary {
    match (left, right) {
        (Ternary::No, _) | (_, Ternary::No) => Ternary::No,
        (Ternary::Yes, Ternary::Yes) => Ternary::Yes,
        _ => Ternary::Maybe,
    }
}

/// Which of two lists of places are wanted.
#[derive(Clone, Copy)]
struct Wanted {
    left_only: bool,
    both: bool,
    right_only: bool,
}

fn merged(left: &Matches, right: &Matches, shifts: (usize, usize), wanted: Wanted) -> Vec<usize> {
    meridian_budget::tick(64);
    let mut out = Vec::new();
    let mut left = left.places.iter().map(|p| p + shifts.0).peekable();
    let mut right = right.places.iter().map(|p| p + shifts.1).peekable();
    loop {
        let (place, is_wanted) = match (left.peek().copied(), right.peek().copied()) {
            (None, None) => return out,
            (Some(l), r) if r.is_none_or(|r| l < r) => {
                left.next();
                (l, wanted.left_only)
            }
            (Some(l), Some(r)) if l == r => {
                left.next();
                right.next();
                (r, wanted.both)
            }
            (_, r) => {
                right.next();
                (r.unwrap_or(0), wanted.right_only)
            }
        };
        if is_wanted && place > 0 {
            out.push(place);
        }
    }
}

impl Matches {
    fn none() -> Matches {
        Matches { is_there: Ternary::No, places: Vec::new(), is_negated: false, width: 0 }
    }

    fn unknown() -> Matches {
        Matches { is_there: Ternary::Maybe, ..Matches::none() }
    }

    fn at(places: Vec<usize>, is_negated: bool, width: usize) -> Matches {
        let is_there = if is_negated || !places.is_empty() { Ternary::Yes } else { Ternary::No };
        Matches { is_there, places, is_negated, width }
    }

    fn negated(self) -> Matches {
        match self.is_there {
            Ternary::Maybe => self,
            Ternary::No => Matches::at(Vec::new(), true, self.width),
            Ternary::Yes => Matches::at(self.places, !self.is_negated, self.width),
        }
    }

    /// Both operands: at a distance, or, without one, ending at the same place.
    fn and(left: Matches, right: Matches, distance: Option<usize>) -> Matches {
        match and(left.is_there, right.is_there) {
            Ternary::No => return Matches::none(),
            Ternary::Maybe => return Matches::unknown(),
            Ternary::Yes => {}
        }
        let widest = left.width.max(right.width);
        let (shifts, width) = match distance {
            Some(distance) => ((distance + right.width, 0), distance + left.width + right.width),
            None => ((widest - left.width, widest - right.width), widest),
        };
        let wanted = match (left.is_negated, right.is_negated) {
            // Neither: all but where one of them is.
            (true, true) => Wanted { left_only: true, both: true, right_only: true },
            (true, false) => Wanted { left_only: false, both: false, right_only: true },
            (false, true) => Wanted { left_only: true, both: false, right_only: false },
            (false, false) => Wanted { left_only: false, both: true, right_only: false },
        };
        let places = merged(&left, &right, shifts, wanted);
        Matches::at(places, left.is_negated && right.is_negated, width)
    }

    fn or(mut left: Matches, mut right: Matches) -> Matches {
        match (left.is_there, right.is_there) {
            (Ternary::No, Ternary::No) => return Matches::none(),
            (Ternary::Maybe, _) | (_, Ternary::Maybe) => return Matches::unknown(),
            _ => {}
        }
        for side in [&mut left, &mut right] {
            if side.is_there == Ternary::No {
                side.width = 0;
            }
        }
        let widest = left.width.max(right.width);
        let shifts = (widest - left.width, widest - right.width);
        // With a negated operand the result is negated too: it lists where nothing matches.
        let wanted = match (left.is_negated, right.is_negated) {
            (true, true) => Wanted { left_only: false, both: true, right_only: false },
            (true, false) => Wanted { left_only: true, both: false, right_only: false },
            (false, true) => Wanted { left_only: false, both: false, right_only: true },
            (false, false) => Wanted { left_only: true, both: true, right_only: true },
        };
        let places = merged(&left, &right, shifts, wanted);
        Matches::at(places, left.is_negated || right.is_negated, widest)
    }

    fn of_word(Found { is_there, places }: Found) -> Matches {
        Matches {
            is_there,
            places: places.into_iter().map(usize::from).collect(),
            is_negated: false,
            width: 0,
        }
    }

    /// The value of a phrase, or of an operator with two operands within one.
    fn joined(operator: &Item, left: Matches, right: Matches) -> Matches {
        match operator {
            Item::Or => Matches::or(left, right),
            Item::Phrase(distance) => Matches::and(left, right, Some(usize::from(*distance))),
            _ => Matches::and(left, right, None),
        }
    }

    /// What a part of the text needs to have this word or phrase. `None` if the text lacks it.
    fn required(self) -> Option<Vec<Occurrences>> {
        let Matches { is_there, places: ends, is_negated, width } = self;
        (is_there == Ternary::Yes)
            .then(|| if is_negated { Vec::new() } else { vec![Occurrences { ends, width }] })
    }
}

impl Query {
    /// Lists of occurrences, such that a part of the text which satisfies the query has one of each list. Negations
    /// add none. The result is empty if the whole text does not satisfy the query.
    pub(crate) fn occurrences(&self, look: impl Fn(usize) -> Found) -> Vec<Occurrences> {
        const OPERAND: &str = "an operator has its operands";
        let within = self.within_phrases();
        let mut placed: Vec<Matches> = Vec::new();
        let mut plain: Vec<Option<Vec<Occurrences>>> = Vec::new();
        for (at, item) in self.items.iter().enumerate() {
            if within[at] || matches!(item, Item::Word(_) | Item::Phrase(_)) {
                let matches = match item {
                    Item::Word(_) => Matches::of_word(look(at)),
                    Item::Not => placed.pop().expect(OPERAND).negated(),
                    _ => {
                        let right = placed.pop().expect(OPERAND);
                        Matches::joined(item, placed.pop().expect(OPERAND), right)
                    }
                };
                if within[at] {
                    placed.push(matches);
                } else {
                    plain.push(matches.required());
                }
                continue;
            }
            let right = plain.pop().expect(OPERAND);
            if matches!(item, Item::Not) {
                plain.push(right.is_none().then(Vec::new));
                continue;
            }
            let value = match (item, plain.pop().expect(OPERAND), right) {
                // `(a & b) | c` requires `a | c` and `b | c`.
                (Item::Or, Some(left), Some(right)) if !left.is_empty() && !right.is_empty() => {
                    Some(left.iter().flat_map(|l| right.iter().map(move |r| l.or(r))).collect())
                }
                (_, Some(mut left), Some(right)) => {
                    left.extend(right);
                    Some(left)
                }
                (Item::Or, left, right) => left.or(right),
                _ => None,
            };
            plain.push(value);
        }
        plain.pop().flatten().unwrap_or_default()
    }

    /// Which parts are operands of a phrase, directly or not.
    fn within_phrases(&self) -> Vec<bool> {
        meridian_budget::tick(16 * self.items.len());
        let mut within = vec![false; self.items.len()];
        if !self.items.iter().any(|item| matches!(item, Item::Phrase(_))) {
            return within;
        }
        let sizes = self.sizes();
        for at in (0..self.items.len()).rev() {
            if matches!(self.items[at], Item::Phrase(_)) && !within[at] {
                within[at + 1 - sizes[at]..at].fill(true);
            }
        }
        within
    }

    /// The query's value where `look` finds words. It is given the word's place among the parts, and whether its places matter.
    ///
    /// A phrase without positions has not matched, unless `keeps_doubt`.
    pub fn evaluate(&self, keeps_doubt: bool, mut look: impl FnMut(usize, &Word, bool) -> Found) -> Ternary {
        let within = self.within_phrases();
        let mut values: Vec<Value> = Vec::new();
        for (at, item) in self.items.iter().enumerate() {
            let value = match item {
                Item::Word(word) => {
                    let found = look(at, word, within[at]);
                    if within[at] {
                        Value::Placed(Matches::of_word(found))
                    } else {
                        Value::Plain(found.is_there)
                    }
                }
                Item::Not => match values.pop().expect("an operator has its operands") {
                    Value::Plain(value) => Value::Plain(not(value)),
                    Value::Placed(matches) => Value::Placed(matches.negated()),
                },
                _ => {
                    let right = values.pop().expect("an operator has its operands");
                    let left = values.pop().expect("an operator has its operands");
                    match (left, right) {
                        (Value::Plain(left), Value::Plain(right)) => Value::Plain(match item {
                            Item::Or => not(and(not(left), not(right))),
                            _ => and(left, right),
                        }),
                        (Value::Placed(left), Value::Placed(right)) => {
                            let matches = Matches::joined(item, left, right);
                            match matches.is_there {
                                _ if within[at] => Value::Placed(matches),
                                Ternary::Maybe if !keeps_doubt => Value::Plain(Ternary::No),
                                is_there => Value::Plain(is_there),
                            }
                        }
                        _ => unreachable!("both operands are within the same phrase"),
                    }
                }
            };
            values.push(value);
        }
        match values.pop() {
            Some(Value::Plain(value)) => value,
            Some(Value::Placed(_)) => unreachable!("a whole query is within no phrase"),
            None => Ternary::No,
        }
    }

    /// Whether a document satisfies the query. None satisfies an empty one.
    pub fn matches(&self, document: &Document<'_>) -> bool {
        self.evaluate(false, |_, word, wants_places| document.look(word, wants_places)) != Ternary::No
    }
}

impl Document<'_> {
    /// The lexemes that a word of a query means.
    pub(crate) fn meant_by(&self, word: &Word) -> &[Entry<'_>] {
        meridian_budget::tick(256);
        if word.is_prefix {
            return self.with_prefix(&word.text);
        }
        self.find(&word.text).map_or(&[], |at| std::slice::from_ref(&self.entries[at]))
    }

    fn look(&self, word: &Word, wants_places: bool) -> Found {
        meridian_budget::tick(64);
        let has_weight = |entry: &Entry<'_>| {
            word.weights == 0
                || entry.positions.is_empty()
                || entry.positions.iter().any(|p| p.weight.bit() & word.weights != 0)
        };
        let meant = self.meant_by(word);
        if !wants_places {
            let is_there = if meant.iter().any(has_weight) { Ternary::Yes } else { Ternary::No };
            return Found { is_there, places: Vec::new() };
        }
        if meant.iter().any(|entry| entry.positions.is_empty()) {
            return Found { is_there: Ternary::Maybe, places: Vec::new() };
        }
        let counts = |weight: u8| word.weights == 0 || weight & word.weights != 0;
        let positions = meant.iter().flat_map(|entry| entry.positions.iter());
        let mut places: Vec<u16> = positions.filter(|p| counts(p.weight.bit())).map(|p| p.place).collect();
        places.sort_unstable();
        places.dedup();
        Found { is_there: if places.is_empty() { Ternary::No } else { Ternary::Yes }, places }
    }
}
