//! The automaton of an expression, and the tree by which a match is divided among its groups.
//!
//! A sequence is cut where a part must be known by itself: because it captures, because a back reference depends on it,
//! or because it prefers another length than what stands before it. What lies between two cuts is one node, which is
//! matched as a whole. The preferences of sequences, alternatives and repetitions are those of PostgreSQL's manual.

use super::ast::{Alternatives, Assertion, Atom, Piece, Prefer, visit};
use super::class::{Alphabet, Class};
use super::{invalid, too_complex};
use crate::error::Result;

/// The most states that an automaton may have.
const MAX_STATES: usize = 200_000;
/// How deep the tree may be: groups in a row count as nested.
const MAX_DEPTH: usize = 500;

pub(super) type State = u32;
/// What a last state leads to until its follower is known.
const OPEN: State = State::MAX;

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Reads a character of a class.
    Read(u32, State),
    /// Goes on at once, to one or to both.
    Jump(State),
    Fork(State, State),
    Check(Assertion, State),
    /// The look-around of this number.
    Look(u32, State),
}

/// A part of the automaton: a text matches it that leads from its first state to its last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) first: State,
    pub(super) last: State,
}

#[derive(Debug)]
pub(super) struct Look {
    pub(super) ahead: bool,
    pub(super) negated: bool,
    pub(super) part: Part,
}

/// What is known of a part of an expression before it is matched.
#[derive(Clone, Copy, Default, Debug)]
struct Traits {
    prefers: Option<Prefer>,
    /// Parts of it prefer different lengths.
    mixed: bool,
    captures: bool,
    refers: bool,
}

impl Traits {
    /// Of a sequence: the first preference is that of the whole.
    fn then(self, next: Traits) -> Traits {
        let differ = self.prefers.zip(next.prefers).is_some_and(|(a, b)| a != b);
        Traits {
            prefers: self.prefers.or(next.prefers),
            mixed: self.mixed || next.mixed || differ,
            captures: self.captures || next.captures,
            refers: self.refers || next.refers,
        }
    }

    /// Whether a match of it must be divided.
    fn is_divided(self) -> bool {
        self.mixed || self.captures || self.refers
    }

    fn of_prefer(prefers: Option<Prefer>) -> Traits {
        Traits { prefers, ..Traits::default() }
    }

    fn of_alternatives(all: &Alternatives) -> Traits {
        match all.as_slice() {
            [one] => Traits::of_sequence(one),
            many => many.iter().fold(Traits::of_prefer(Some(Prefer::Longest)), |sum, one| {
                sum.then(Traits::of_sequence(one))
            }),
        }
    }

    fn of_sequence(pieces: &[Piece]) -> Traits {
        pieces.iter().fold(Traits::default(), |sum, piece| sum.then(Traits::of_piece(piece)))
    }

    fn of_piece(piece: &Piece) -> Traits {
        meridian_budget::tick(16);
        if piece.max == Some(0) {
            return Traits::default();
        }
        Traits::of_prefer(piece.prefers).then(Traits::of_atom(&piece.atom))
    }

    fn of_atom(atom: &Atom) -> Traits {
        match atom {
            Atom::Class(_) | Atom::Assertion(_) | Atom::Look { .. } => Traits::default(),
            Atom::BackReference { .. } => Traits { refers: true, ..Traits::default() },
            Atom::Group(group, inner) => {
                let inner = Traits::of_alternatives(inner);
                Traits { captures: inner.captures || group.is_some(), ..inner }
            }
        }
    }
}

/// A node of the tree, with the part of the automaton that says what it can match.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) part: Part,
    pub(super) prefers: Option<Prefer>,
    /// The automaton takes a back reference for a repetition of what its group may match, so that a match of this node
    /// is sure only when it has been divided.
    pub(super) refers: bool,
}

#[derive(Debug)]
pub(super) enum Kind {
    /// Nothing in it has to be known.
    Whole,
    Group(usize, Box<Node>),
    BackReference {
        group: usize,
        folds: bool,
        min: u32,
        max: Option<u32>,
    },
    Sequence(Box<Node>, Box<Node>),
    Alternatives(Vec<Node>),
    Repeat {
        inner: Box<Node>,
        min: u32,
        max: Option<u32>,
        groups: Vec<usize>,
    },
}

/// A compiled expression.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) steps: Vec<Step>,
    pub(super) classes: Vec<Class>,
    pub(super) looks: Vec<Look>,
    pub(super) root: Node,
    /// How many groups capture.
    pub(super) groups: usize,
    pub(super) alphabet: Alphabet,
}

impl Program {
    pub(super) fn new(alternatives: &Alternatives, groups: usize) -> Result<Program> {
        let mut contents = vec![None; groups + 1];
        visit(alternatives, &mut |atom| {
            if let Atom::Group(Some(group), inner) = atom {
                contents[*group] = Some(inner);
            }
        });
        let mut builder = Builder {
            steps: Vec::new(),
            classes: Vec::new(),
            looks: Vec::new(),
            contents,
            depth: 0,
            is_in_reference: false,
        };
        let root = builder.alternatives(alternatives)?;
        let Builder { steps, classes, looks, .. } = builder;
        Ok(Program { steps, classes, looks, root, groups, alphabet: Alphabet::Libc })
    }

    /// Returns false if that changes a class within ASCII.
    pub(super) fn set_alphabet(&mut self, alphabet: Alphabet) -> bool {
        self.alphabet = alphabet;
        let mut is_alike = true;
        for class in &mut self.classes {
            is_alike &= class.set_alphabet(alphabet);
        }
        is_alike
    }
}

struct Builder<'a> {
    steps: Vec<Step>,
    classes: Vec<Class>,
    looks: Vec<Look>,
    /// What each group holds, for back references.
    contents: Vec<Option<&'a Alternatives>>,
    depth: usize,
    /// `true` while a group is built again for a back reference.
    is_in_reference: bool,
}

impl Builder<'_> {
    fn state(&mut self, step: Step) -> Result<State> {
        meridian_budget::tick(16);
        if self.steps.len() >= MAX_STATES {
            return Err(too_complex());
        }
        self.steps.push(step);
        Ok((self.steps.len() - 1) as State)
    }

    fn part(&mut self, step: impl FnOnce(State) -> Step) -> Result<Part> {
        let last = self.state(Step::Jump(OPEN))?;
        let first = self.state(step(last))?;
        Ok(Part { first, last })
    }

    fn empty(&mut self) -> Result<Part> {
        let only = self.state(Step::Jump(OPEN))?;
        Ok(Part { first: only, last: only })
    }

    fn join(&mut self, a: Part, b: Part) -> Part {
        self.steps[a.last as usize] = Step::Jump(b.first);
        Part { first: a.first, last: b.last }
    }

    /// One of several parts.
    fn choice(&mut self, parts: &[Part]) -> Result<Part> {
        let last = self.state(Step::Jump(OPEN))?;
        let mut first = None;
        for part in parts.iter().rev() {
            self.steps[part.last as usize] = Step::Jump(last);
            first = Some(match first {
                None => part.first,
                Some(others) => self.state(Step::Fork(part.first, others))?,
            });
        }
        Ok(Part { first: first.unwrap_or(last), last })
    }

    fn plain_alternatives(&mut self, all: &Alternatives) -> Result<Part> {
        let parts = all.iter().map(|one| self.plain_sequence(one)).collect::<Result<Vec<_>>>()?;
        if let [one] = parts.as_slice() { Ok(*one) } else { self.choice(&parts) }
    }

    fn plain_sequence(&mut self, pieces: &[Piece]) -> Result<Part> {
        let mut whole = self.empty()?;
        for piece in pieces {
            let part = self.repeated(&piece.atom, piece.min, piece.max)?;
            whole = self.join(whole, part);
        }
        Ok(whole)
    }

    fn repeated(&mut self, atom: &Atom, min: u32, max: Option<u32>) -> Result<Part> {
        let mut whole = self.empty()?;
        for _ in 0..min {
            let one = self.plain_atom(atom)?;
            whole = self.join(whole, one);
        }
        let Some(max) = max else {
            let one = self.plain_atom(atom)?;
            let last = self.state(Step::Jump(OPEN))?;
            let again = self.state(Step::Fork(one.first, last))?;
            self.steps[one.last as usize] = Step::Jump(again);
            return Ok(self.join(whole, Part { first: again, last }));
        };
        let last = self.state(Step::Jump(OPEN))?;
        for _ in min..max {
            let one = self.plain_atom(atom)?;
            let enter = self.state(Step::Fork(one.first, last))?;
            whole = self.join(whole, Part { first: enter, last: one.last });
        }
        Ok(self.join(whole, Part { first: last, last }))
    }

    fn plain_atom(&mut self, atom: &Atom) -> Result<Part> {
        match atom {
            Atom::Class(class) => {
                let known = self.classes.iter().rev().take(16).position(|c| c == class);
                let number = match known {
                    Some(back) => self.classes.len() - 1 - back,
                    None => {
                        self.classes.push(class.clone());
                        self.classes.len() - 1
                    }
                };
                self.part(|next| Step::Read(number as u32, next))
            }
            // A back reference repeats the group's text, at a place where the group's constraints need not hold.
            Atom::Assertion(_) | Atom::Look { .. } if self.is_in_reference => self.empty(),
            Atom::Assertion(assertion) => self.part(|next| Step::Check(*assertion, next)),
            Atom::Look { ahead, negated, inner } => {
                let part = self.nested(|b| b.plain_alternatives(inner))?;
                self.looks.push(Look { ahead: *ahead, negated: *negated, part });
                let number = self.looks.len() as u32 - 1;
                self.part(|next| Step::Look(number, next))
            }
            Atom::Group(_, inner) => self.nested(|b| b.plain_alternatives(inner)),
            Atom::BackReference { group, .. } => {
                let Some(inner) = self.contents[*group] else {
                    return Err(invalid("invalid backreference number"));
                };
                let outside = std::mem::replace(&mut self.is_in_reference, true);
                let part = self.nested(|b| b.plain_alternatives(inner));
                self.is_in_reference = outside;
                part
            }
        }
    }

    fn nested<T>(&mut self, build: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(too_complex());
        }
        let built = build(self);
        self.depth -= 1;
        built
    }

    fn whole(part: Part, traits: Traits) -> Node {
        Node { kind: Kind::Whole, part, prefers: traits.prefers, refers: false }
    }

    fn alternatives(&mut self, all: &Alternatives) -> Result<Node> {
        if let [one] = all.as_slice() {
            return self.nested(|b| b.sequence(one));
        }
        let traits = Traits::of_alternatives(all);
        if !traits.is_divided() {
            let part = self.plain_alternatives(all)?;
            return Ok(Self::whole(part, traits));
        }
        let nodes = all.iter().map(|one| self.nested(|b| b.sequence(one))).collect::<Result<Vec<_>>>()?;
        let parts: Vec<Part> = nodes.iter().map(|n| n.part).collect();
        let part = self.choice(&parts)?;
        Ok(Node { kind: Kind::Alternatives(nodes), part, prefers: traits.prefers, refers: traits.refers })
    }

    fn sequence(&mut self, pieces: &[Piece]) -> Result<Node> {
        let mut before = Traits::default();
        for (at, piece) in pieces.iter().enumerate() {
            let through = before.then(Traits::of_piece(piece));
            if !through.is_divided() {
                before = through;
                continue;
            }
            let divided = self.piece(piece)?;
            let rest = &pieces[at + 1..];
            let mut node = divided;
            if !rest.is_empty() {
                let rest = self.nested(|b| b.sequence(rest))?;
                node = self.pair(node, rest);
            }
            if at > 0 {
                let part = self.plain_sequence(&pieces[..at])?;
                node = self.pair(Self::whole(part, before), node);
            }
            return Ok(node);
        }
        let part = self.plain_sequence(pieces)?;
        Ok(Self::whole(part, before))
    }

    fn pair(&mut self, a: Node, b: Node) -> Node {
        let part = self.join(a.part, b.part);
        let (prefers, refers) = (a.prefers.or(b.prefers), a.refers || b.refers);
        Node { kind: Kind::Sequence(Box::new(a), Box::new(b)), part, prefers, refers }
    }

    /// An atom that has to be known, with its quantifier.
    fn piece(&mut self, piece: &Piece) -> Result<Node> {
        let Piece { atom, min, max, prefers } = piece;
        if let Atom::BackReference { group, folds } = atom {
            let part = self.repeated(atom, *min, *max)?;
            let kind = Kind::BackReference { group: *group, folds: *folds, min: *min, max: *max };
            return Ok(Node { kind, part, prefers: *prefers, refers: true });
        }
        let inner = Traits::of_atom(atom);
        let traits = Traits::of_prefer(*prefers).then(inner);
        if piece.is_once() && (prefers.is_none() || inner.prefers.is_none() || *prefers == inner.prefers) {
            return self.atom(atom);
        }
        if !inner.captures && !inner.refers {
            let part = self.repeated(atom, *min, *max)?;
            return Ok(Self::whole(part, traits));
        }
        if *min > 0 && !inner.refers {
            // Only the last repetition is remembered.
            let part = self.repeated(atom, min - 1, max.map(|m| m - 1))?;
            let last = self.atom(atom)?;
            let mut node = self.pair(Self::whole(part, traits), last);
            node.prefers = traits.prefers;
            return Ok(node);
        }
        let part = self.repeated(atom, *min, *max)?;
        let node = self.atom(atom)?;
        let mut groups = Vec::new();
        visit(&vec![vec![Piece::once(atom.clone())]], &mut |atom| {
            if let Atom::Group(Some(group), _) = atom {
                groups.push(*group);
            }
        });
        let kind = Kind::Repeat { inner: Box::new(node), min: *min, max: *max, groups };
        Ok(Node { kind, part, prefers: traits.prefers, refers: inner.refers })
    }

    fn atom(&mut self, atom: &Atom) -> Result<Node> {
        let Atom::Group(group, inner) = atom else {
            let part = self.plain_atom(atom)?;
            return Ok(Self::whole(part, Traits::default()));
        };
        let node = self.alternatives(inner)?;
        Ok(match group {
            None => node,
            Some(group) => Node {
                part: node.part,
                prefers: node.prefers,
                refers: node.refers,
                kind: Kind::Group(*group, Box::new(node)),
            },
        })
    }
}

/// The expression for the `regex` crate, and whether it is right for texts beyond ASCII. `None` where that crate has no
/// such thing.
pub(super) fn for_regex_crate(alternatives: &Alternatives) -> Option<(String, bool)> {
    let mut out = String::new();
    let exact = write_alternatives(alternatives, &mut out)?;
    Some((out, exact))
}

fn write_alternatives(all: &Alternatives, out: &mut String) -> Option<bool> {
    let mut exact = true;
    for (i, one) in all.iter().enumerate() {
        if i > 0 {
            out.push('|');
        }
        for piece in one {
            exact &= write_piece(piece, out)?;
        }
    }
    Some(exact)
}

fn write_piece(piece: &Piece, out: &mut String) -> Option<bool> {
    use std::fmt::Write;
    let exact = match &piece.atom {
        Atom::Class(class) => class.write(out),
        Atom::Group(_, inner) => {
            out.push_str("(?:");
            let exact = write_alternatives(inner, out)?;
            out.push(')');
            exact
        }
        Atom::Assertion(assertion) => {
            let (text, exact) = match assertion {
                Assertion::TextStart => ("\\A", true),
                Assertion::TextEnd => ("\\z", true),
                Assertion::LineStart => ("(?m:^)", true),
                Assertion::LineEnd => ("(?m:$)", true),
                Assertion::WordStart => ("\\b{start}", false),
                Assertion::WordEnd => ("\\b{end}", false),
                Assertion::WordBoundary => ("\\b", false),
                Assertion::NoWordBoundary => ("\\B", false),
            };
            out.push_str(text);
            return Some(exact);
        }
        Atom::Look { .. } | Atom::BackReference { .. } => return None,
    };
    if !piece.is_once() {
        let _ = match (piece.min, piece.max) {
            (0, None) => write!(out, "*"),
            (1, None) => write!(out, "+"),
            (min, None) => write!(out, "{{{min},}}"),
            (min, Some(max)) => write!(out, "{{{min},{max}}}"),
        };
    }
    Some(exact)
}
