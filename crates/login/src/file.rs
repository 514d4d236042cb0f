//! The syntax that `pg_hba.conf` and `pg_ident.conf` share: lines, fields, lists, quotes and included files.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};

/// Files may include each other this deep.
const DEPTH_MAX: usize = 10;

/// Files that one file may include, directly or not. Folders that include themselves would reach any number.
const FILES_MAX: usize = 1_000;

/// Why a file of rules or of maps is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{}: {detail}", .file.display())]
pub struct RuleError {
    /// The file with the mistake, which may be an included one.
    pub file: PathBuf,
    /// The line, and the mistake.
    pub detail: String,
}

/// The line at which an entry begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Place {
    /// The file.
    pub file: PathBuf,
    /// Counted from 1.
    pub line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: line {}", self.file.display(), self.line)
    }
}

/// An entry of a file, or the mistake in it.
#[derive(Clone, Debug)]
pub struct Listed<T> {
    /// Where it stands.
    pub place: Place,
    /// Neither case holds a password.
    pub entry: Result<T, String>,
}

impl<T> Listed<T> {
    pub(crate) fn into_entry(self) -> Result<T, RuleError> {
        let Place { file, line } = self.place;
        self.entry.map_err(|detail| RuleError { file, detail: format!("line {line}: {detail}") })
    }
}

/// An item of a list. Quotes take away the special meaning of a keyword.
#[derive(Clone, Hash)]
pub(crate) struct Word {
    pub(crate) text: String,
    pub(crate) is_quoted: bool,
}

impl Word {
    pub(crate) fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text == keyword
    }

    /// The word for a message. A misplaced option may hold a password, so its value is left out.
    pub(crate) fn shown(&self) -> String {
        match self.text.split_once('=') {
            Some((name, _)) => format!("\"{name}=...\""),
            None => format!("\"{}\"", self.text),
        }
    }
}

/// Words that commas separate.
pub(crate) type Field = Vec<Word>;

/// The word of a field that must not be a list.
pub(crate) fn single<'a>(field: Option<&'a Field>, what: &str) -> Result<&'a Word, String> {
    match field.map(Vec::as_slice) {
        Some([word]) => Ok(word),
        Some(_) => Err(format!("the {what} must be a single value")),
        None => Err(format!("the line ends before the {what}")),
    }
}

/// A path that `file` names.
pub(crate) fn beside(file: &Path, named: &str) -> PathBuf {
    file.parent().unwrap_or(Path::new("")).join(named)
}

/// Feeds `state` with all that a reading of `file` depends on, through included files and those that options name.
pub(crate) fn hash_contents(file: &Path, state: &mut impl Hasher) {
    let entries = Lines::read(file).ok().map(|lines| lines.entries);
    entries.is_some().hash(state);
    for Listed { place, entry } in entries.into_iter().flatten() {
        (place.line, &entry).hash(state);
        for word in entry.iter().flatten().flatten() {
            if let Some(("cafile" | "jwks_file", named)) = word.text.split_once('=') {
                read_text(&beside(&place.file, named)).ok().hash(state);
            }
        }
    }
}

/// The text of a file that an option names. A pipe or a device could block, or never end.
pub(crate) fn read_text(file: &Path) -> io::Result<String> {
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(decode(&std::fs::read(file)?))
}

/// The entries of a file and of those that it includes.
#[derive(Default)]
pub(crate) struct Lines {
    pub(crate) entries: Vec<Listed<Vec<Field>>>,
    pub(crate) warnings: Vec<(Place, String)>,
    files: usize,
}

impl Lines {
    /// # Errors
    /// The file itself can't be read. Other mistakes are entries.
    pub(crate) fn read(file: &Path) -> Result<Lines, RuleError> {
        let mut lines = Lines::default();
        let read = lines.include(file, 0);
        read.map_err(|error| RuleError { file: file.to_owned(), detail: error.to_string() })?;
        Ok(lines)
    }

    fn include(&mut self, file: &Path, depth: usize) -> io::Result<()> {
        for (place, text) in self.joined(file, depth)? {
            let entry = fields(&text).and_then(|fields| self.resolve(fields, file, depth));
            if let Some(entry) = entry.transpose() {
                self.entries.push(Listed { place, entry });
            }
        }
        Ok(())
    }

    /// Follows a directive, or replaces each `@file` of an entry by its words. `None` for a line that is no entry.
    fn resolve(
        &mut self,
        mut all: Vec<Field>,
        file: &Path,
        depth: usize,
    ) -> Result<Option<Vec<Field>>, String> {
        if let [first, second] = all.as_slice()
            && let ([directive], [named]) = (first.as_slice(), second.as_slice())
            && ["include", "include_if_exists", "include_dir"].iter().any(|name| directive.is(name))
        {
            let path = beside(file, &named.text);
            let paths = if directive.is("include_dir") {
                files_in(&path).map_err(|error| unreadable(&path, &error))?
            } else {
                vec![path]
            };
            for path in paths {
                match self.include(&path, depth + 1) {
                    Err(e) if e.kind() == io::ErrorKind::NotFound && directive.is("include_if_exists") => {}
                    included => included.map_err(|error| unreadable(&path, &error))?,
                }
            }
            return Ok(None);
        }
        // Options come later, and a password among them may begin with `@`.
        for field in all.iter_mut().take(4).skip(1) {
            *field = self.expand(std::mem::take(field), file, depth)?;
        }
        Ok((!all.is_empty()).then_some(all))
    }

    fn expand(&mut self, field: Field, file: &Path, depth: usize) -> Result<Field, String> {
        let mut words = Vec::new();
        for word in field {
            if word.is_quoted || !word.text.starts_with('@') || word.text.len() == 1 {
                words.push(word);
                continue;
            }
            let path = beside(file, &word.text[1..]);
            for (place, text) in self.joined(&path, depth + 1).map_err(|error| unreadable(&path, &error))? {
                let listed = fields(&text).map_err(|detail| format!("{place}: {detail}"))?;
                words.extend(self.expand(listed.concat(), &path, depth + 1)?);
            }
        }
        Ok(words)
    }

    /// The lines of a file. A line that ends with a backslash is joined with the next.
    fn joined(&mut self, file: &Path, depth: usize) -> io::Result<Vec<(Place, String)>> {
        self.files += 1;
        if depth > DEPTH_MAX || self.files > FILES_MAX {
            let limits = format!("files include each other more than {DEPTH_MAX} deep, or {FILES_MAX} times");
            return Err(io::Error::other(limits));
        }
        let text = decode(&std::fs::read(file)?);
        let mut lines: Vec<(Place, String)> = Vec::new();
        let mut is_open = false;
        for (at, line) in text.lines().enumerate() {
            let (place, line) = (Place { file: file.to_owned(), line: at + 1 }, line.trim_end_matches('\r'));
            let head = line.strip_suffix('\\');
            let part = head.unwrap_or(line);
            match lines.last_mut().filter(|_| is_open) {
                // Releases without continued lines obeyed such a rule, which may be one that rejects.
                Some((_, before)) if has_comment(before) && begins_rule(line) => {
                    let warning =
                        "this rule is in force, although the comment above it ends with a backslash";
                    self.warnings.push((place.clone(), warning.to_owned()));
                    lines.push((place, part.to_owned()));
                }
                Some((_, before)) => before.push_str(part),
                None => lines.push((place, part.to_owned())),
            }
            is_open = head.is_some();
        }
        Ok(lines)
    }
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("could not read \"{}\": {error}", path.display())
}

/// The files that `include_dir` reads, in the order of their names' bytes.
fn files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".conf") && !name.starts_with('.') && !entry.path().is_dir() {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// The text of a file as editors save it. Bytes that are not UTF-8 become U+FFFD, which only comments may hold.
fn decode(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = rest.chunks(2).map(|pair| <[u8; 2]>::try_from(pair).map_or(0xFFFD, unit));
        String::from_utf16_lossy(&units.collect::<Vec<u16>>())
    };
    let text = match bytes {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    };
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

fn has_comment(line: &str) -> bool {
    line.split('"').step_by(2).any(|unquoted| unquoted.contains('#'))
}

fn begins_rule(line: &str) -> bool {
    word(line.trim_start()).is_ok_and(|(first, _)| matches!(&*first.text, "host" | "hostssl" | "hostnossl"))
}

/// The fields of a line. A list goes on behind a comma, and `#` begins a comment.
fn fields(line: &str) -> Result<Vec<Field>, String> {
    let mut fields: Vec<Field> = Vec::new();
    let mut goes_on = false;
    let mut rest = line.trim_start();
    while !rest.is_empty() && !rest.starts_with('#') {
        let (word, behind) = word(rest)?;
        if word.text.contains(['\u{FFFD}', '\0']) {
            return Err("the line is not valid UTF-8".to_owned());
        }
        match fields.last_mut().filter(|_| goes_on) {
            Some(list) => list.push(word),
            None => fields.push(vec![word]),
        }
        let behind = behind.trim_start();
        goes_on = behind.starts_with(',');
        rest = behind.strip_prefix(',').unwrap_or(behind).trim_start();
    }
    Ok(fields)
}

/// The word at the beginning of a text, and the rest. Two quotes within quotes are one.
fn word(text: &str) -> Result<(Word, &str), String> {
    let is_quoted = text.starts_with('"');
    let (mut word, mut within) = (String::new(), false);
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' if within && chars.next_if(|(_, next)| *next == '"').is_some() => word.push('"'),
            '"' => within = !within,
            c if !within && (c.is_whitespace() || c == ',' || c == '#') => {
                return Ok((Word { text: word, is_quoted }, &text[at..]));
            }
            c => word.push(c),
        }
    }
    if within { Err("a quote has no end".to_owned()) } else { Ok((Word { text: word, is_quoted }, "")) }
}
