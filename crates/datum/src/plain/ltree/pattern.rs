//! `lquery`: patterns over the labels of a path.

use std::fmt;

use super::{LEVELS_MAX, check_label, check_levels, is_label, syntax_error};
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// Gives the lower case of a label, for `@`.
pub(super) type Lower = fn(&str) -> String;

/// A label with its modifiers.
pub(super) struct Word<'t> {
    label: &'t str,
    /// `%`: each of its parts between underscores is looked for among those of the label.
    by_parts: bool,
    /// `@`
    ignores_case: bool,
    /// `*`
    is_prefix: bool,
}

impl<'t> Word<'t> {
    pub(super) fn read(text: &'t str) -> Option<Self> {
        let label = text.trim_end_matches(['%', '@', '*']);
        let [by_parts, ignores_case, is_prefix] = ['%', '@', '*'].map(|c| text.contains(c));
        is_label(label).then_some(Word { label, by_parts, ignores_case, is_prefix })
    }

    pub(super) fn matches(&self, label: &str, lower: Lower) -> bool {
        let fits =
            |own: &str, other: &str| if self.is_prefix { other.starts_with(own) } else { own == other };
        let is_like = |own: &str, other: &str| {
            meridian_budget::tick(1 + own.len());
            if self.ignores_case { fits(&lower(own), &lower(other)) } else { fits(own, other) }
        };
        if !self.by_parts {
            return is_like(self.label, label);
        }
        self.label.split('_').all(|own| own.is_empty() || label.split('_').any(|other| is_like(own, other)))
    }

    fn modifiers(&self) -> impl Iterator<Item = char> {
        [(self.by_parts, '%'), (self.ignores_case, '@'), (self.is_prefix, '*')]
            .into_iter()
            .filter_map(|(has, c)| has.then_some(c))
    }
}

impl fmt::Display for Word<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.label, self.modifiers().collect::<String>())
    }
}

/// The part of a pattern between two dots.
struct Item<'t> {
    is_negated: bool,
    /// Alternatives; none for `*`.
    words: Vec<Word<'t>>,
    /// How many labels it takes, at least and at most, if not exactly one.
    count: Option<(usize, usize)>,
}

impl<'t> Item<'t> {
    fn read(text: &'t str) -> Result<Self> {
        meridian_budget::tick(text.len());
        let (text, count) = match text.strip_suffix('}').and_then(|text| text.split_once('{')) {
            Some((text, count)) => (text, Some(read_count(count)?)),
            None => (text, None),
        };
        if text == "*" {
            return Ok(Item { is_negated: false, words: Vec::new(), count: count.or(Some((0, LEVELS_MAX))) });
        }
        let words = text.strip_prefix('!').unwrap_or(text).split('|').map(|word| {
            let word = Word::read(word).ok_or_else(|| syntax_error("lquery"))?;
            check_label(word.label).map(|()| word)
        });
        Ok(Item { is_negated: text.starts_with('!'), words: words.collect::<Result<_>>()?, count })
    }

    fn matches(&self, label: &str, lower: Lower) -> bool {
        self.words.is_empty() || self.words.iter().any(|word| word.matches(label, lower)) != self.is_negated
    }

    fn text(&self) -> String {
        let words: Vec<String> = self.words.iter().map(Word::to_string).collect();
        let count = match self.count {
            None => String::new(),
            Some((0, LEVELS_MAX)) if words.is_empty() => String::new(),
            Some((low, high)) if low == high => format!("{{{low}}}"),
            Some((low, high)) => {
                let unless = |n: usize, usual| if n == usual { String::new() } else { n.to_string() };
                format!("{{{},{}}}", unless(low, 0), unless(high, LEVELS_MAX))
            }
        };
        let mark = if words.is_empty() {
            "*"
        } else if self.is_negated {
            "!"
        } else {
            ""
        };
        format!("{mark}{}{count}", words.join("|"))
    }
}

fn read_count(text: &str) -> Result<(usize, usize)> {
    let limit = |digits: &str, usual: usize| {
        if text.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
            return Err(syntax_error("lquery"));
        }
        let n = if digits.is_empty() { Some(usual) } else { digits.parse().ok() };
        n.filter(|n| *n <= LEVELS_MAX).ok_or_else(|| {
            SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "lquery syntax error")
                .with_detail(format!("Limit ({digits}) exceeds the maximum allowed ({LEVELS_MAX})."))
        })
    };
    let (low, high) = text.split_once(',').unwrap_or((text, text));
    let (low, high) = (limit(low, 0)?, limit(high, LEVELS_MAX)?);
    if low > high {
        return Err(syntax_error("lquery")
            .with_detail(format!("Low limit ({low}) is greater than high limit ({high}).")));
    }
    Ok((low, high))
}

/// An `lquery`.
pub(crate) struct Pattern<'t>(Vec<Item<'t>>);

impl<'t> Pattern<'t> {
    pub(crate) fn read(text: &'t str) -> Result<Self> {
        check_levels(text)?;
        text.split('.').map(Item::read).collect::<Result<_>>().map(Pattern)
    }

    pub(super) fn text(&self) -> String {
        self.0.iter().map(Item::text).collect::<Vec<_>>().join(".")
    }

    /// The labels that every matching path begins with.
    pub(crate) fn start(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map_while(|item| match item.words.as_slice() {
            [word] if !item.is_negated && item.count.is_none() && word.modifiers().next().is_none() => {
                Some(word.label)
            }
            _ => None,
        })
    }

    /// Keeps all places that the items so far can reach, so that no pattern takes exponential time.
    pub(super) fn matches(&self, labels: &[&str], lower: Lower) -> bool {
        let mut reached = vec![0];
        for item in &self.0 {
            let (low, high) = item.count.unwrap_or((1, 1));
            let (mut next, mut end) = (Vec::<usize>::new(), 0);
            for from in reached {
                end = end.max(from);
                while end < labels.len().min(from + high) && item.matches(labels[end], lower) {
                    end += 1;
                }
                let first = (from + low).max(next.last().map_or(0, |last| last + 1));
                next.extend(first..=end);
            }
            meridian_budget::tick(next.len());
            reached = next;
        }
        reached.last() == Some(&labels.len())
    }
}
