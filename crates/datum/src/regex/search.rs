//! Runs an automaton over a text, and divides what it matched among groups.

use super::Spans;
use super::ast::{Assertion, Prefer};
use super::class::Name;
use super::tree::{Kind, Node, Part, Program, State, Step};
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// How many states a call may visit: some seconds' worth. Back references can need any time.
const MAX_VISITS: u64 = 400_000_000;

/// The states that a run is in, each once, in the order in which they were reached.
#[derive(Default)]
struct Threads {
    states: Vec<State>,
    /// Where each began.
    begun: Vec<usize>,
    /// The run's generation in which a state was reached last.
    reached: Vec<u32>,
    generation: u32,
}

impl Threads {
    fn clear(&mut self, states: usize) {
        self.reached.resize(states, 0);
        self.states.clear();
        self.begun.clear();
        self.generation = self.generation.checked_add(1).unwrap_or_else(|| {
            self.reached.fill(0);
            1
        });
    }

    /// Whether it is new.
    fn reach(&mut self, state: State) -> bool {
        std::mem::replace(&mut self.reached[state as usize], self.generation) != self.generation
    }
}

/// Two sets of threads that take turns.
#[derive(Default)]
struct Run {
    now: Threads,
    next: Threads,
    stack: Vec<State>,
}

/// Where the matches that a run looks for begin.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Begin {
    There,
    Everywhere,
    /// Everywhere, until it is sure which match begins first.
    First,
}

/// A search in one text.
pub(super) struct Search<'a> {
    program: &'a Program,
    text: &'a str,
    groups: Spans,
    visits: u64,
    /// Runs that are not in use: look-around needs one within another.
    idle: Vec<Run>,
    /// For each look-around what is known of it at every place: yes, no, or not yet asked.
    looked: Vec<Vec<Option<bool>>>,
}

fn too_long() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "regular expression takes too many steps")
        .with_hint("Patterns with back references or look-around may need very long on long texts.")
}

impl<'a> Search<'a> {
    pub(super) fn new(program: &'a Program, text: &'a str) -> Self {
        let looked = vec![Vec::new(); program.looks.len()];
        Search { program, text, groups: Vec::new(), visits: 0, idle: Vec::new(), looked }
    }

    fn char_at(&self, at: usize) -> Option<char> {
        match self.text.as_bytes().get(at) {
            Some(b) if b.is_ascii() => Some(char::from(*b)),
            _ => self.text[at..].chars().next(),
        }
    }

    fn char_before(&self, at: usize) -> Option<char> {
        self.text[..at].chars().next_back()
    }

    fn holds(&self, assertion: Assertion, at: usize) -> bool {
        let word = |c: Option<char>| c.is_some_and(|c| self.program.alphabet.has(Name::Word, c));
        let (before, after) = (|| word(self.char_before(at)), || word(self.char_at(at)));
        match assertion {
            Assertion::TextStart => at == 0,
            Assertion::TextEnd => at == self.text.len(),
            Assertion::LineStart => at == 0 || self.text.as_bytes()[at - 1] == b'\n',
            Assertion::LineEnd => self.text.as_bytes().get(at).is_none_or(|b| *b == b'\n'),
            Assertion::WordStart => !before() && after(),
            Assertion::WordEnd => before() && !after(),
            Assertion::WordBoundary => before() != after(),
            Assertion::NoWordBoundary => before() == after(),
        }
    }

    /// Whether a look-around holds at a place.
    fn looks(&mut self, number: u32, at: usize) -> Result<bool> {
        let index = number as usize;
        let program = self.program;
        let look = &program.looks[index];
        if self.looked[index].is_empty() {
            meridian_budget::reserve(self.text.len());
            self.looked[index] = vec![None; self.text.len() + 1];
            if !look.ahead {
                // One run from everywhere finds all places that a match ends at.
                let mut behind = vec![Some(false); self.text.len() + 1];
                self.run(look.part, 0, self.text.len(), Begin::Everywhere, &mut |_, end| {
                    behind[end] = Some(true);
                    false
                })?;
                self.looked[index] = behind;
            }
        }
        let found = match self.looked[index][at] {
            Some(known) => known,
            None => {
                let mut found = false;
                self.run(look.part, at, self.text.len(), Begin::There, &mut |_, _| {
                    found = true;
                    true
                })?;
                self.looked[index][at] = Some(found);
                found
            }
        };
        Ok(found != look.negated)
    }

    /// Follows a state to all that read a character. True if that reaches the part's end.
    fn enter(
        &mut self,
        threads: &mut Threads,
        stack: &mut Vec<State>,
        (state, begun): (State, usize),
        last: State,
        at: usize,
    ) -> Result<bool> {
        let program = self.program;
        let mut ends = false;
        stack.push(state);
        while let Some(state) = stack.pop() {
            if !threads.reach(state) {
                continue;
            }
            self.visits += 1;
            if self.visits.is_multiple_of(1024) {
                meridian_budget::tick(8 * 1024);
            }
            if state == last {
                ends = true;
                continue;
            }
            match &program.steps[state as usize] {
                Step::Read(..) => {
                    threads.states.push(state);
                    threads.begun.push(begun);
                }
                Step::Jump(next) => stack.push(*next),
                Step::Fork(a, b) => stack.extend([*b, *a]),
                Step::Check(assertion, next) => {
                    if self.holds(*assertion, at) {
                        stack.push(*next);
                    }
                }
                Step::Look(number, next) => {
                    if self.looks(*number, at)? {
                        stack.push(*next);
                    }
                }
            }
        }
        Ok(ends)
    }

    /// Runs a part from a place and tells of each match where it begins and ends, until it is told to stop. Of several
    /// that end at one place the earliest beginning is told.
    fn run(
        &mut self,
        part: Part,
        from: usize,
        to: usize,
        begin: Begin,
        found: &mut dyn FnMut(usize, usize) -> bool,
    ) -> Result<()> {
        let program = self.program;
        let states = program.steps.len();
        let Run { mut now, mut next, mut stack } = self.idle.pop().unwrap_or_default();
        now.clear(states);
        let mut at = from;
        // Matches that begin here or later are no longer wanted.
        let mut limit = usize::MAX;
        let mut stopped = false;
        if self.enter(&mut now, &mut stack, (part.first, from), part.last, at)? {
            limit = if begin == Begin::First { from } else { limit };
            stopped = found(from, at);
        }
        while !stopped && at < to {
            let begins = begin != Begin::There && limit == usize::MAX;
            if !begins && now.begun.first().is_none_or(|begun| *begun >= limit) {
                break;
            }
            let Some(c) = self.char_at(at) else { break };
            at += c.len_utf8();
            next.clear(states);
            for (state, begun) in now.states.iter().zip(&now.begun) {
                let Step::Read(class, follower) = &program.steps[*state as usize] else {
                    panic!("threads wait for characters alone")
                };
                if *begun < limit
                    && program.classes[*class as usize].contains(c)
                    && self.enter(&mut next, &mut stack, (*follower, *begun), part.last, at)?
                {
                    limit = if begin == Begin::First { *begun } else { limit };
                    stopped |= found(*begun, at);
                }
            }
            self.visits += now.states.len() as u64;
            if self.visits > MAX_VISITS {
                return Err(too_long());
            }
            if begins
                && limit == usize::MAX
                && self.enter(&mut next, &mut stack, (part.first, at), part.last, at)?
            {
                limit = if begin == Begin::First { at } else { limit };
                stopped |= found(at, at);
            }
            std::mem::swap(&mut now, &mut next);
        }
        self.idle.push(Run { now, next, stack });
        Ok(())
    }

    /// Where matches of a part that begin at a place can end, in the order of preference.
    fn ends(&mut self, part: Part, prefers: Option<Prefer>, from: usize, to: usize) -> Result<Vec<usize>> {
        let mut ends = Vec::new();
        self.run(part, from, to, Begin::There, &mut |_, end| {
            ends.push(end);
            false
        })?;
        if prefers != Some(Prefer::Shortest) {
            ends.reverse();
        }
        Ok(ends)
    }

    fn covers(&mut self, part: Part, from: usize, to: usize) -> Result<bool> {
        let mut covers = false;
        self.run(part, from, to, Begin::There, &mut |_, end| {
            covers = end == to;
            covers
        })?;
        Ok(covers)
    }

    /// The first match that begins at a place or after it.
    pub(super) fn from(&mut self, from: usize) -> Result<Option<Spans>> {
        let part = self.program.root.part;
        let mut from = from;
        loop {
            let mut first = None;
            self.run(part, from, self.text.len(), Begin::First, &mut |begun, _| {
                first = Some(begun);
                begun == from
            })?;
            let Some(begin) = first else { return Ok(None) };
            if let Some(found) = self.at(begin)? {
                return Ok(Some(found));
            }
            // A back reference did not hold there.
            match self.char_at(begin) {
                Some(c) => from = begin + c.len_utf8(),
                None => return Ok(None),
            }
        }
    }

    /// The match that begins at a place.
    pub(super) fn at(&mut self, begin: usize) -> Result<Option<Spans>> {
        let program = self.program;
        let root = &program.root;
        let lazy = root.prefers == Some(Prefer::Shortest);
        let to = self.text.len();
        if root.refers {
            for end in self.ends(root.part, root.prefers, begin, to)? {
                self.groups = vec![None; self.program.groups + 1];
                if self.divide(root, begin, end)? {
                    return Ok(Some(self.whole(begin, end)));
                }
            }
            return Ok(None);
        }
        let mut end = None;
        self.run(root.part, begin, to, Begin::There, &mut |_, at| {
            end = Some(at);
            lazy
        })?;
        let Some(end) = end else { return Ok(None) };
        self.groups = vec![None; self.program.groups + 1];
        let divided = self.divide(root, begin, end)?;
        assert!(divided, "a match without back references can be divided");
        Ok(Some(self.whole(begin, end)))
    }

    fn whole(&mut self, begin: usize, end: usize) -> Spans {
        self.groups[0] = Some((begin, end));
        std::mem::take(&mut self.groups)
    }

    /// Divides a text that the node's part covers among its groups. False if a back reference is against it.
    fn divide(&mut self, node: &Node, from: usize, to: usize) -> Result<bool> {
        match &node.kind {
            Kind::Whole => Ok(true),
            Kind::Group(group, inner) => {
                let divided = self.divide(inner, from, to)?;
                if divided {
                    self.groups[*group] = Some((from, to));
                }
                Ok(divided)
            }
            Kind::BackReference { group, folds, min, max } => {
                Ok(self.repeats(self.groups[*group], *folds, (*min, *max), &self.text[from..to]))
            }
            Kind::Alternatives(nodes) => {
                for one in nodes {
                    if self.covers(one.part, from, to)? && self.divide(one, from, to)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Kind::Sequence(a, b) => {
                for middle in self.ends(a.part, a.prefers, from, to)? {
                    if !self.covers(b.part, middle, to)? {
                        continue;
                    }
                    let before = self.groups.clone();
                    if self.divide(a, from, middle)? && self.divide(b, middle, to)? {
                        return Ok(true);
                    }
                    self.groups = before;
                }
                Ok(false)
            }
            Kind::Repeat { inner, min, max, groups } => {
                self.divide_repeat(inner, (*min, *max), groups, from, to)
            }
        }
    }

    /// Whether a text is what a group matched, so many times.
    fn repeats(
        &self,
        span: Option<(usize, usize)>,
        folds: bool,
        (min, max): (u32, Option<u32>),
        text: &str,
    ) -> bool {
        let Some((begin, end)) = span else { return false };
        let one = &self.text[begin..end];
        if text.is_empty() {
            return min == 0 || one.is_empty();
        }
        if one.is_empty() {
            return false;
        }
        let has_cases = |c: char| self.program.alphabet.has_cases(c);
        let fold = |c: char| if folds && has_cases(c) { crate::characters::lower(c) } else { c };
        let mut expected = one.chars().cycle();
        let alike = text.chars().all(|c| expected.next().is_some_and(|e| fold(e) == fold(c)));
        let (len, each) = (text.chars().count(), one.chars().count());
        let times = (len / each) as u32;
        alike && len % each == 0 && times >= min && max.is_none_or(|m| times <= m)
    }

    /// Divides a text among repetitions. Only the last one's groups are remembered. An empty repetition counts only
    /// where the least number needs it.
    fn divide_repeat(
        &mut self,
        inner: &Node,
        (min, max): (u32, Option<u32>),
        groups: &[usize],
        from: usize,
        to: usize,
    ) -> Result<bool> {
        if from == to && min == 0 {
            // No repetition is enough, but one that matches the empty text is remembered.
            if inner.prefers != Some(Prefer::Shortest) && self.covers(inner.part, from, to)? {
                self.divide(inner, from, to)?;
            }
            return Ok(true);
        }
        let (min, max) = (min.max(1) as usize, max.map_or(usize::MAX, |m| m as usize));
        // Without bounds it does not matter how often it was repeated where a try failed.
        let mut failed = (min == 1 && max == usize::MAX && !inner.refers).then(|| vec![false; to - from + 1]);
        // Each repetition's place, with the ends that are still to be tried, the best one last.
        let mut tries: Vec<(usize, Vec<usize>)> = Vec::new();
        let mut at = from;
        loop {
            let count = tries.len() + 1;
            let left = self.text[at..to].chars().take(min).count();
            let mut ends = self.ends(inner.part, inner.prefers, at, to)?;
            let must_be_empty = count < min && min - count >= left;
            ends.retain(|end| {
                let allowed = if *end == to { count >= min } else { count < max };
                let was_tried = failed.as_ref().is_some_and(|f| *end != to && f[end - from]);
                allowed && !was_tried && (*end != at || must_be_empty || *end == to && count >= min)
            });
            ends.reverse();
            tries.push((at, ends));
            // Takes the best end that is left, of the last repetition that has one.
            loop {
                let Some((begin, ends)) = tries.last_mut() else { return Ok(false) };
                let begin = *begin;
                let Some(&end) = ends.last() else {
                    if let Some(failed) = &mut failed {
                        failed[begin - from] = true;
                    }
                    tries.pop();
                    if let Some((_, ends)) = tries.last_mut() {
                        ends.pop();
                    }
                    continue;
                };
                if end != to {
                    at = end;
                    break;
                }
                if self.divide_each(inner, groups, &tries)? {
                    return Ok(true);
                }
                tries.last_mut().expect("the last repetition was there").1.pop();
            }
        }
    }

    fn divide_each(&mut self, inner: &Node, groups: &[usize], tries: &[(usize, Vec<usize>)]) -> Result<bool> {
        let before = self.groups.clone();
        // Without back references the last repetition decides alone.
        let needed = if inner.refers { tries } else { &tries[tries.len() - 1..] };
        for (begin, ends) in needed {
            for group in groups {
                self.groups[*group] = None;
            }
            let end = *ends.last().expect("an end was chosen");
            if !self.divide(inner, *begin, end)? {
                self.groups = before;
                return Ok(false);
            }
        }
        Ok(true)
    }
}
