//! `ts_headline`: the part of a text that shows best why it was found, with the words of the query marked.

use crate::characters::is_space;
use crate::config::{Lexized, Lexizer};
use crate::document::{Position, WORD_BYTES_MAX, Weight};
use crate::edition::Edition;
use crate::error::{Error, ErrorKind, Result, parameter, syntax};
use crate::evaluate::{Found, Occurrences, Ternary};
use crate::parser::{Kind, tokens};
use crate::query::{Item, Query};

/// The version of PostgreSQL whose headlines are made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeadlineRules {
    /// Each word of the query may begin a cover. A cover has a greatest length.
    Of15,
    /// A cover is the shortest part around one occurrence of each required word or phrase, however long that is.
    Of18,
}

/// How a headline is made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeadlineOptions {
    max_words: usize,
    min_words: usize,
    /// Shorter words than this, and of the same length, do not end a headline.
    short_word: usize,
    /// Most parts. 0 for one part that is chosen in another way.
    max_fragments: usize,
    /// The headline is the whole text.
    takes_all: bool,
    start: String,
    stop: String,
    delimiter: String,
    rules: HeadlineRules,
}

impl HeadlineOptions {
    fn usual(rules: HeadlineRules) -> Self {
        HeadlineOptions {
            rules,
            max_words: 35,
            min_words: 15,
            short_word: 3,
            max_fragments: 0,
            takes_all: false,
            start: "<b>".to_owned(),
            stop: "</b>".to_owned(),
            delimiter: " ... ".to_owned(),
        }
    }
}

/// Reads `name = value, ...`. Values with spaces or commas stand in quotes.
/// Within `'...'` and `E'...'`, two backslashes are one.
fn pairs(text: &str, edition: Edition) -> Result<Vec<(String, String)>> {
    let malformed = || syntax(format!("invalid parameter list format: \"{text}\""));
    let mut chars = text.chars().peekable();
    let mut pairs = Vec::new();
    loop {
        while chars.next_if(|c| is_space(*c) || *c == ',').is_some() {}
        if chars.peek().is_none() {
            return Ok(pairs);
        }
        let mut name = String::new();
        if chars.next_if_eq(&'"').is_some() {
            loop {
                match chars.next().ok_or_else(malformed)? {
                    '"' if chars.next_if_eq(&'"').is_none() => break,
                    c => name.push(c),
                }
            }
        } else {
            while let Some(c) = chars.next_if(|c| !is_space(*c) && *c != '=') {
                name.push(c);
            }
        }
        while chars.next_if(|c| is_space(*c)).is_some() {}
        if chars.next() != Some('=') {
            return Err(malformed());
        }
        while chars.next_if(|c| is_space(*c)).is_some() {}
        let is_current = edition != Edition::Earlier;
        if is_current && chars.clone().take(2).eq(['E', '\'']) {
            chars.next();
        }
        let mut value = String::new();
        match chars.next().ok_or_else(malformed)? {
            quote @ ('\'' | '"') => loop {
                match chars.next().ok_or_else(malformed)? {
                    c if c == quote && chars.next_if_eq(&quote).is_none() => break,
                    '\\' if quote == '\'' || !is_current => {
                        chars.next_if_eq(&'\\');
                        value.push('\\');
                    }
                    c => value.push(c),
                }
            },
            first => {
                value.push(first);
                while let Some(c) = chars.next_if(|c| !is_space(*c) && *c != ',') {
                    value.push(c);
                }
            }
        }
        pairs.push((name, value));
    }
}

impl HeadlineOptions {
    /// Reads options: `MaxFragments=2, StartSel=*`. `integer` reads their numbers.
    ///
    /// # Errors
    /// The text may be malformed, a name unknown, and a number out of range.
    pub fn read(
        text: &str,
        edition: Edition,
        rules: HeadlineRules,
        integer: &dyn Fn(&str) -> Option<i32>,
    ) -> Result<HeadlineOptions> {
        let mut options = HeadlineOptions::usual(rules);
        let (mut max, mut min, mut short, mut fragments) = (35, 15, 3, 0);
        for (name, value) in pairs(text, edition)? {
            let number = || {
                integer(value.trim()).ok_or_else(|| Error {
                    kind: ErrorKind::Number,
                    message: format!("invalid input syntax for type integer: \"{value}\""),
                })
            };
            match name.to_ascii_lowercase().as_str() {
                "maxwords" => max = number()?,
                "minwords" => min = number()?,
                "shortword" => short = number()?,
                "maxfragments" => fragments = number()?,
                "startsel" => options.start = value,
                "stopsel" => options.stop = value,
                "fragmentdelimiter" => options.delimiter = value,
                "highlightall" => {
                    let value = value.to_ascii_lowercase();
                    options.takes_all = matches!(value.as_str(), "1" | "on" | "true" | "t" | "y" | "yes");
                }
                _ => return Err(parameter(format!("unrecognized headline parameter: \"{name}\""))),
            }
        }
        if !options.takes_all {
            let wrong = [
                (min >= max, "MinWords", "less than MaxWords"),
                (min <= 0, "MinWords", "positive"),
                (short < 0, "ShortWord", ">= 0"),
                (fragments < 0, "MaxFragments", ">= 0"),
            ];
            if let Some((_, name, limit)) = wrong.into_iter().find(|(is_wrong, ..)| *is_wrong) {
                let verb = if rules == HeadlineRules::Of18 { "must" } else { "should" };
                return Err(parameter(format!("{name} {verb} be {limit}")));
            }
        }
        let marks = [
            ("StartSel", &options.start),
            ("StopSel", &options.stop),
            ("FragmentDelimiter", &options.delimiter),
        ];
        if let Some((name, _)) = marks.into_iter().find(|(_, mark)| mark.len() > i16::MAX as usize) {
            return Err(parameter(format!("value for \"{name}\" is too long")));
        }
        let size = |number: i32| usize::try_from(number).unwrap_or(0);
        options.max_words = size(max);
        options.min_words = size(min);
        options.short_word = size(short);
        options.max_fragments = size(fragments);
        Ok(options)
    }
}

/// A token of the text. One that stands for several words of the query comes once for each.
#[derive(Clone)]
struct Entry<'t> {
    kind: Kind,
    text: &'t str,
    place: u16,
    /// The word of the query that it is, by its place among the parts.
    word: Option<usize>,
    is_repeated: bool,
    is_shown: bool,
}

impl Entry<'_> {
    fn is_word(&self) -> bool {
        meridian_budget::tick(4);
        !matches!(self.kind, Kind::Blank | Kind::Tag) && !self.kind.comes_in_parts()
    }

    fn is_wanted(&self) -> bool {
        meridian_budget::tick(4);
        self.word.is_some() && !self.is_repeated
    }
}

struct Text<'t, 'o> {
    entries: Vec<Entry<'t>>,
    options: &'o HeadlineOptions,
    /// Under [`HeadlineRules::Of15`], longer parts of the text are not looked at.
    cover_max: usize,
}

/// A part of the text that satisfies the query, or a piece of one.
struct Fragment {
    first: usize,
    last: usize,
    /// Words of the query in it.
    wanted: usize,
    /// All words.
    words: usize,
    is_over: bool,
}

fn entries<'t>(config: &dyn Lexizer, text: &'t str, query: &Query) -> Vec<Entry<'t>> {
    let mut entries: Vec<Entry<'t>> = Vec::new();
    let mut place = 0;
    let bytes_max = if config.edition() != Edition::Earlier { WORD_BYTES_MAX } else { usize::MAX };
    for token in tokens(text).by(config.edition()).filter(|token| token.text.len() <= bytes_max) {
        meridian_budget::tick(16 * query.items.len());
        let mut entry = Entry {
            kind: token.kind,
            text: token.text,
            place: 0,
            word: None,
            is_repeated: false,
            is_shown: false,
        };
        let Some(lexized) = config.lexeme(token.kind, token.text) else {
            entries.push(entry);
            continue;
        };
        place += 1;
        let Lexized::Lexeme(lexeme) = lexized else {
            entries.push(entry);
            continue;
        };
        entry.place = Position::new(place, Weight::D).place;
        let is_meant = |(at, item): (usize, &Item)| match item {
            Item::Word(w) if w.text == lexeme || (w.is_prefix && lexeme.starts_with(&w.text)) => Some(at),
            _ => None,
        };
        // PostgreSQL keeps operators before their operands, and the right operand first.
        let mut meant = query.items().iter().enumerate().rev().filter_map(is_meant);
        entry.word = meant.next();
        entries.push(entry.clone());
        entries.extend(meant.map(|at| Entry { word: Some(at), is_repeated: true, ..entry.clone() }));
    }
    entries
}

/// Where the entries have a word of the query, which is given by its place among the parts.
fn found(entries: &[Entry<'_>], word: usize) -> Found {
    meridian_budget::tick(entries.len());
    let mut places: Vec<u16> = entries.iter().filter(|e| e.word == Some(word)).map(|e| e.place).collect();
    places.dedup();
    Found { is_there: if places.is_empty() { Ternary::No } else { Ternary::Yes }, places }
}

/// The first and the last place of the stretch that ends soonest, begins latest, and has one of each list of
/// occurrences. It begins at `from` or later.
fn shortest_stretch(required: &[Occurrences], from: usize) -> Option<(usize, usize)> {
    meridian_budget::tick(16 * required.len());
    let mut end = from;
    for own in required {
        end = end.max(*own.ends.get(own.ends.partition_point(|place| *place < from))?);
    }
    let latest_start = |own: &Occurrences| {
        let begun = own.ends.partition_point(|place| *place <= end + own.width);
        own.ends[begun - 1].saturating_sub(own.width)
    };
    Some((required.iter().map(latest_start).min()?.max(from), end))
}

impl Text<'_, '_> {
    /// Whether a headline should not end here.
    fn is_bad_end(&self, at: usize) -> bool {
        let entry = &self.entries[at];
        let may_end = entry.is_word()
            && !matches!(
                entry.kind,
                Kind::Scientific
                    | Kind::Version
                    | Kind::Decimal
                    | Kind::Int
                    | Kind::UInt
                    | Kind::Protocol
                    | Kind::Entity
            );
        (!may_end || entry.text.len() <= self.options.short_word) && !entry.is_wanted()
    }

    fn next_word(&self, from: usize) -> Option<usize> {
        (from..self.entries.len()).find(|at| self.entries[*at].word.is_some())
    }

    /// The parts of the text that satisfy the query, each by its first and last entry.
    fn covers(&self, query: &Query) -> Vec<(usize, usize)> {
        match self.options.rules {
            HeadlineRules::Of15 => {
                std::iter::successors(self.cover(query, 0), |(first, _)| self.cover(query, first + 1))
                    .collect()
            }
            HeadlineRules::Of18 => self.shortest_covers(query),
        }
    }

    /// The covers under [`HeadlineRules::Of18`].
    fn shortest_covers(&self, query: &Query) -> Vec<(usize, usize)> {
        let required = query.occurrences(|word| found(&self.entries, word));
        let words: Vec<usize> =
            (0..self.entries.len()).filter(|at| self.entries[*at].word.is_some()).collect();
        let words_before =
            |place: usize| words.partition_point(|at| usize::from(self.entries[*at].place) < place);
        let (mut covers, mut from) = (Vec::new(), 0);
        while let Some((start, end)) = shortest_stretch(&required, from) {
            let within = &words[words_before(start)..words_before(end + 1)];
            // The stretch may have a word that the query forbids, or only a part of a phrase.
            if let (Some(&first), Some(&last)) = (within.first(), within.last())
                && self.satisfies(query, first, last)
            {
                covers.push((first, last));
            }
            from = start + 1;
        }
        covers
    }

    fn satisfies(&self, query: &Query, first: usize, last: usize) -> bool {
        query.evaluate(false, |word, _, _| found(&self.entries[first..=last], word)) != Ternary::No
    }

    /// The next cover under [`HeadlineRules::Of15`].
    fn cover(&self, query: &Query, from: usize) -> Option<(usize, usize)> {
        let mut first = self.next_word(from);
        while let Some(start) = first {
            let mut last = start;
            loop {
                if self.satisfies(query, start, last) {
                    return Some((start, last));
                }
                match self.next_word(last + 1) {
                    Some(next) if next - start < self.cover_max => last = next,
                    _ => break,
                }
            }
            first = self.next_word(start + 1);
        }
        None
    }

    fn show(&mut self, first: usize, last: usize) {
        for entry in self.entries.iter_mut().take(last + 1).skip(first) {
            entry.is_shown = !entry.is_repeated;
        }
    }

    /// The first words of the text, where nothing satisfies the query.
    fn show_beginning(&mut self) {
        let (mut words, mut last) = (0, 0);
        for (at, entry) in self.entries.iter().enumerate() {
            if words >= self.options.min_words {
                break;
            }
            words += usize::from(entry.is_word());
            last = at;
        }
        self.show(0, last);
    }

    /// Splits a cover into pieces that begin and end with words of the query.
    fn fragment(&self, mut first: usize, mut last: usize) -> Fragment {
        first = (first..=last).find(|at| self.entries[*at].is_wanted()).unwrap_or(last);
        let (mut words, mut wanted, mut at) = (0, 0, first);
        while at <= last && words < self.options.max_words {
            words += usize::from(self.entries[at].is_word());
            wanted += usize::from(self.entries[at].is_wanted());
            at += 1;
        }
        if last > at {
            last = at;
            for at in (first..=last).rev() {
                last = at;
                if self.entries[at].is_wanted() {
                    break;
                }
                words = words.saturating_sub(usize::from(self.entries[at].is_word()));
            }
        }
        Fragment { first, last, wanted, words, is_over: false }
    }

    /// Makes a piece longer on both sides, as long as there is room.
    fn stretched(&self, piece: &Fragment) -> (usize, usize) {
        let (mut first, mut last, mut words) = (piece.first, piece.last, piece.words);
        let max = self.options.max_words;
        if words >= max {
            return (first, last);
        }
        let room = (max - words) / 2;
        let (mut added, mut mark) = (0, first);
        for at in (0..first).rev() {
            if added >= room || self.entries[at].is_shown {
                break;
            }
            added += usize::from(self.entries[at].is_word());
            mark = at;
        }
        words += added;
        while mark < first && self.is_bad_end(mark) {
            words -= usize::from(self.entries[mark].is_word());
            mark += 1;
        }
        first = mark;
        mark = last;
        for at in last + 1..self.entries.len() {
            if words >= max || self.entries[at].is_shown {
                break;
            }
            words += usize::from(self.entries[at].is_word());
            mark = at;
        }
        while mark > last && self.is_bad_end(mark) {
            mark -= 1;
        }
        last = mark;
        (first, last)
    }

    /// Shows the pieces with most words of the query, shorter ones first.
    fn show_fragments(&mut self, query: &Query) {
        let mut pieces = Vec::new();
        for (start, end) in self.covers(query) {
            let mut first = start;
            while first <= end {
                let piece = self.fragment(first, end);
                first = piece.last + 1;
                pieces.push(piece);
            }
        }
        let mut is_any_shown = false;
        for _ in 0..self.options.max_fragments {
            let open = pieces.iter().enumerate().filter(|(_, p)| !p.is_over && p.wanted > 0);
            let best = open.min_by_key(|(at, p)| (std::cmp::Reverse(p.wanted), p.words, *at));
            let Some(best) = best.map(|(at, _)| at) else { break };
            let (first, last) = self.stretched(&pieces[best]);
            self.show(first, last);
            is_any_shown = true;
            for (at, piece) in pieces.iter_mut().enumerate() {
                piece.is_over |= at == best || (piece.first <= last && piece.last >= first);
            }
        }
        if !is_any_shown {
            self.show_beginning();
        }
    }

    /// The headline that a cover makes, with the number of words of the query in it.
    fn around(&self, first: usize, last: usize) -> (usize, usize, usize) {
        let HeadlineOptions { max_words, min_words, .. } = *self.options;
        let count = self.entries.len();
        let (mut words, mut wanted) = (0_usize, 0_usize);
        let (mut start, mut end, mut at) = (first, first, first);
        while at <= last && words < max_words {
            words += usize::from(self.entries[at].is_word());
            wanted += usize::from(self.entries[at].is_wanted());
            end = at;
            at += 1;
        }
        if words >= max_words {
            // It is full, and may only become shorter to end well.
            at = at.min(last);
            while words > min_words && self.is_bad_end(at) {
                words -= usize::from(self.entries[at].is_word());
                wanted -= usize::from(self.entries[at].is_wanted());
                at -= 1;
                end = at;
            }
            return (start, end, wanted);
        }
        at -= 1;
        while at < count && words < max_words {
            if at > last {
                words += usize::from(self.entries[at].is_word());
                wanted += usize::from(self.entries[at].is_wanted());
            }
            end = at;
            if !self.is_bad_end(at) && words >= min_words {
                break;
            }
            at += 1;
        }
        if words < min_words {
            // The text has ended, so more comes before.
            start = 0;
            for at in (0..first).rev() {
                words += usize::from(self.entries[at].is_word());
                wanted += usize::from(self.entries[at].is_wanted());
                if words >= max_words || (!self.is_bad_end(at) && words >= min_words) {
                    start = at;
                    break;
                }
            }
        }
        (start, end, wanted)
    }

    /// Shows the part with most words of the query.
    fn show_best(&mut self, query: &Query) {
        let mut best: Option<((bool, usize), usize, usize)> = None;
        for (first, last) in self.covers(query) {
            let (start, end, wanted) = self.around(first, last);
            let worth = (start <= first && end >= last, wanted);
            let is_better = best.is_none_or(|(known, _, known_end)| {
                worth > known || (worth == known && !self.is_bad_end(end) && self.is_bad_end(known_end))
            });
            if is_better {
                best = Some((worth, start, end));
            }
        }
        match best {
            Some((_, start, end)) => self.show(start, end),
            None => self.show_beginning(),
        }
    }
}

/// The headline of a text for a query.
pub fn headline(config: &dyn Lexizer, text: &str, query: &Query, options: &HeadlineOptions) -> String {
    let cover_max = (options.max_words * 10).max(100) * options.max_fragments.max(1);
    let mut text = Text { entries: entries(config, text, query), options, cover_max };
    if text.entries.is_empty() {
        return String::new();
    }
    match (options.max_fragments, options.takes_all) {
        (0, true) => text.show(0, text.entries.len() - 1),
        (0, false) => text.show_best(query),
        _ => text.show_fragments(query),
    }
    let mut out = String::new();
    let mut was_shown = false;
    for entry in text.entries.iter().filter(|e| !e.is_repeated) {
        meridian_budget::tick(16);
        if entry.is_shown && !was_shown && !out.is_empty() {
            out.push_str(&options.delimiter);
        }
        was_shown = entry.is_shown;
        if !entry.is_shown || entry.kind.comes_in_parts() {
            continue;
        }
        if entry.kind == Kind::Tag && !options.takes_all {
            out.push(' ');
        } else if entry.word.is_some() {
            out.extend([&options.start, entry.text, &options.stop]);
        } else {
            out.push_str(entry.text);
        }
    }
    out
}
