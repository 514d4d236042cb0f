//! Lawrence Philips's Metaphone: the consonant sounds of an English word. `X` is "sh", and `0` is "th".

use super::Place;

const VOWEL: &str = "A|E|I|O|U";
const SOFT: &str = "E|I|Y";

pub(super) fn code(word: &str, length: usize) -> String {
    let word = word.trim_start_matches(|c: char| !c.is_ascii_alphabetic()).to_ascii_uppercase();
    let mut p = Place { word: word.as_bytes(), at: 0 };
    let mut out = String::new();
    while p.at < word.len() {
        let (sound, letters) = match p.letter(0) {
            _ if p.at > 0 => sound(p, &word),
            _ if p.has(0, "AE|GN|KN|PN|WH|WR") => (&word[1..2], 2),
            _ if p.has(0, VOWEL) => (&word[..1], 1),
            b'W' if p.has(1, VOWEL) => ("W", 2),
            b'X' => ("S", 1),
            _ => sound(p, &word),
        };
        out.push_str(sound);
        p.at += letters;
    }
    out.truncate(length);
    out
}

/// The sound at a place, and how many letters spell it.
fn sound<'w>(p: Place<'_>, word: &'w str) -> (&'w str, usize) {
    const SILENT: (&str, usize) = ("", 1);
    match p.letter(0) {
        b'C' if p.has(1, "IA") => ("X", 2),
        b'C' if p.has(1, SOFT) => (if p.has(-1, "S") { "" } else { "S" }, 1),
        b'C' if p.has(1, "H") => (if p.has(2, "R") || p.has(-1, "S") { "K" } else { "X" }, 2),
        b'C' => ("K", 1),
        letter if letter == p.letter(-1) => SILENT,
        _ if p.has(-1, "MB|CK|CH|GH|PH|SH|TH") || p.has(0, "GNED") => SILENT,
        b'D' if p.has(1, "G") && p.has(2, SOFT) => ("J", 2),
        b'D' => ("T", 1),
        b'G' if p.has(1, "H") && (p.has(-3, "B|D|H") || p.has(-4, "H")) => SILENT,
        b'G' if p.has(1, "H") => ("F", 2),
        b'G' if p.has(1, "N") && !p.letter(2).is_ascii_alphabetic() => SILENT,
        b'G' if p.has(1, SOFT) => ("J", 1),
        b'G' | b'Q' => ("K", 1),
        b'H' | b'W' | b'Y' if !p.has(1, VOWEL) => SILENT,
        b'P' if p.has(1, "H") => ("F", 1),
        b'S' | b'T' if p.has(1, "IO|IA") => ("X", 1),
        b'S' if p.has(1, "H") => ("X", 2),
        b'S' if p.has(1, "CHW") => ("X", 3),
        b'T' if p.has(1, "H") => ("0", 2),
        b'V' => ("F", 1),
        b'X' => ("KS", 1),
        b'Z' => ("S", 1),
        b'A'..=b'Z' if !p.has(0, VOWEL) => (&word[p.at..=p.at], 1),
        _ => SILENT,
    }
}
