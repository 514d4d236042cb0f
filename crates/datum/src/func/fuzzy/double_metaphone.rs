//! Lawrence Philips's Double Metaphone: two codes for a name, because its spelling may come from several languages.

use super::Place;

const VOWEL: &str = "A|E|I|O|U|Y";
const GERMANIC: &str = "VAN |VON |SCH";
const CODE_LENGTH: usize = 4;

/// A sound, or two as `primary/alternate`, and how many letters spell it.
type Sound = (&'static str, usize);

pub(super) fn code(word: &str, is_alternate: bool) -> String {
    let word = word.to_ascii_uppercase();
    let is_slavic = word.contains(['W', 'K']) || word.contains("CZ");
    let mut p = Place { word: word.as_bytes(), at: 0 };
    p.at = usize::from(p.has(0, "GN|KN|PN|WR|PS"));
    let mut out = String::new();
    while p.at < word.len() && out.len() < CODE_LENGTH {
        meridian_budget::tick(8);
        let (sound, letters) = p.sound(is_slavic);
        let (primary, alternate) = sound.split_once('/').unwrap_or((sound, sound));
        out.push_str(if is_alternate { alternate } else { primary });
        p.at += letters;
    }
    out.truncate(CODE_LENGTH);
    out
}

impl Place<'_> {
    fn begins(self, texts: &str) -> bool {
        Place { at: 0, ..self }.has(0, texts)
    }

    /// A sound that also takes the next letter, if that is one of these.
    fn joining(self, sound: &'static str, next: &str) -> Sound {
        (sound, 1 + usize::from(self.has(1, next)))
    }

    fn sound(self, is_slavic: bool) -> Sound {
        let (p, is_first, is_last) = (self, self.at == 0, self.left() == 0);
        match p.letter(0) {
            _ if is_first && p.has(0, VOWEL) => ("A", 1),
            b'B' => p.joining("P", "B"),
            b'C' => p.of_c(),
            b'D' if p.has(1, "GI|GE|GY") => ("J", 3),
            b'D' if p.has(1, "G") => ("TK", 2),
            b'D' => p.joining("T", "T|D"),
            b'F' => p.joining("F", "F"),
            b'G' => p.of_g(is_slavic),
            b'H' if (is_first || p.has(-1, VOWEL)) && p.has(1, VOWEL) => ("H", 2),
            b'J' if p.begins("SAN ") || is_first && p.has(0, "JOSE ") => ("H", 1),
            b'J' if p.has(0, "JOSE") => ("J/H", 1),
            b'J' if is_first => p.joining("J/A", "J"),
            b'J' if p.has(-1, VOWEL) && !is_slavic && p.has(1, "A|O") => ("J/H", 1),
            b'J' if is_last => ("J/", 1),
            b'J' if p.has(1, "L|T|K|S|N|M|B|Z") || p.has(-1, "S|K|L") => p.joining("", "J"),
            b'J' => p.joining("J", "J"),
            b'K' => p.joining("K", "K"),
            b'L' if p.left() == 2 && p.has(-1, "ILLO|ILLA|ALLE") => ("L/", 2),
            b'L' if p.has(-1, "ALLE") && matches!(p.word, [.., b'A' | b'O'] | [.., b'A' | b'O', b'S']) => {
                ("L/", 2)
            }
            b'L' => p.joining("L", "L"),
            b'M' if p.has(-1, "UMB") && (p.left() == 1 || p.has(2, "ER")) => ("M", 2),
            b'M' => p.joining("M", "M"),
            b'N' => p.joining("N", "N"),
            b'P' if p.has(1, "H") => ("F", 2),
            b'P' => p.joining("P", "P|B"),
            b'Q' => p.joining("K", "Q"),
            b'R' if is_last && !is_slavic && p.has(-2, "IE") && !p.has(-4, "ME|MA") => ("/R", 1),
            b'R' => p.joining("R", "R"),
            b'S' => p.of_s(is_slavic),
            b'T' if p.has(1, "ION|IA|CH") => ("X", 3),
            b'T' if p.has(1, "H|TH") => {
                (if p.has(2, "OM|AM") || p.begins(GERMANIC) { "T" } else { "0/T" }, 2)
            }
            b'T' => p.joining("T", "T|D"),
            b'V' => p.joining("F", "V"),
            b'W' if p.has(1, "R") => ("R", 2),
            b'W' if is_first && p.has(1, "ICZ|ITZ") => ("ATS/FFX", 4),
            b'W' if is_first && p.has(1, VOWEL) => ("A/F", 1),
            b'W' if is_first && p.has(1, "H") => ("A", 1),
            b'W' if is_last && p.has(-1, VOWEL)
                || p.has(-1, "EWSKI|EWSKY|OWSKI|OWSKY")
                || p.begins("SCH") =>
            {
                ("/F", 1)
            }
            b'W' if p.has(1, "ICZ|ITZ") => ("TS/FX", 4),
            b'X' if is_first => ("S", 1),
            b'X' if !(is_last && p.has(-2, "AU|OU")) => p.joining("KS", "C|X"),
            b'Z' if p.has(1, "H") => ("J", 2),
            b'Z' if p.has(1, "ZO|ZI|ZA") || is_slavic && !is_first && !p.has(-1, "T") => {
                p.joining("S/TS", "Z")
            }
            b'Z' => p.joining("S", "Z"),
            _ => ("", 1),
        }
    }

    fn of_c(self) -> Sound {
        let (p, is_first) = (self, self.at == 0);
        let is_ach = p.at > 1 && !p.has(-2, VOWEL) && p.has(-1, "ACH");
        let is_greek = is_first && p.has(2, "ARAC|ARIS|OR|YM|IA|EM") && !p.has(2, "ORE");
        match p.letter(1) {
            b'A' if is_first && p.has(0, "CAESAR") => ("S", 2),
            b'H' if is_ach && (!p.has(2, "I|E") || p.has(-2, "BACHER|MACHER")) || p.has(2, "IA") => ("K", 2),
            b'H' if !is_first && p.has(2, "AE") => ("K/X", 2),
            b'H' if is_greek || p.begins(GERMANIC) || p.begins("MC") => ("K", 2),
            b'H' if p.has(-2, "ORCHES|ARCHIT|ORCHID") || p.has(2, "T|S") => ("K", 2),
            b'H' if (is_first || p.has(-1, "A|O|U|E")) && p.has(2, "L|R|N|M|B|H|F|V|W| ") => ("K", 2),
            b'H' => (if is_first { "X" } else { "X/K" }, 2),
            b'Z' if !p.has(-2, "WI") => ("S/X", 2),
            b'C' if p.has(2, "IA") => ("X", 3),
            b'C' if p.at == 1 && p.begins("M") => ("K", if p.has(2, "E|I") { 1 } else { 2 }),
            b'C' if p.has(2, "I|E|H") && !p.has(2, "HU") => {
                (if p.at == 1 && p.begins("A") || p.has(-1, "UCCEE|UCCES") { "KS" } else { "X" }, 3)
            }
            b'C' | b'K' | b'G' | b'Q' => ("K", 2),
            b'I' if p.has(2, "O|E|A") => ("S/X", 2),
            b'I' | b'E' | b'Y' => ("S", 2),
            b' ' if p.has(2, "C|Q|G") => ("K", 3),
            _ => ("K", 1),
        }
    }

    fn of_g(self, is_slavic: bool) -> Sound {
        let (p, is_first) = (self, self.at == 0);
        let sound = match p.letter(1) {
            b'H' if is_first && p.has(2, "I") => "J",
            b'H' if !p.has(-1, VOWEL) => "K",
            b'H' if p.has(-2, "B|H|D") || p.has(-3, "B|H|D") || p.has(-4, "B|H") || p.has(-1, "I") => "",
            b'H' if p.has(-1, "U") && p.has(-3, "C|G|L|R|T") => "F",
            b'H' => "K",
            b'N' if p.at == 1 && p.begins(VOWEL) && !is_slavic => "KN/N",
            b'N' if !p.has(2, "EY") && !is_slavic => "N/KN",
            b'N' => "KN",
            b'L' if p.has(2, "I") && !is_slavic => "KL/L",
            _ if is_first && p.has(1, "Y|ES|EP|EB|EL|EY|IB|IL|IN|IE|EI|ER") => "K/J",
            _ if p.has(1, "ER|Y") && !p.begins("DANGER|RANGER|MANGER") && !p.has(-1, "E|I|RGY|OGY") => "K/J",
            _ if !p.has(1, "E|I|Y") && !p.has(-1, "AGGI|OGGI") => return p.joining("K", "G"),
            _ if p.begins(GERMANIC) || p.has(1, "ET") => "K",
            _ if p.has(1, "IER ") => "J",
            _ => "J/K",
        };
        (sound, 2)
    }

    fn of_s(self, is_slavic: bool) -> Sound {
        let (p, is_first) = (self, self.at == 0);
        match p.letter(1) {
            b'L' if p.has(-1, "I|Y") => ("", 1),
            b'U' if is_first && p.has(0, "SUGAR") => ("X/S", 1),
            b'H' => (if p.has(2, "EIM|OEK|OLM|OLZ") { "S" } else { "X" }, 2),
            b'I' if p.has(2, "O|A") => (if is_slavic { "S" } else { "S/X" }, 3),
            b'M' | b'N' | b'L' | b'W' if is_first => ("S/X", 1),
            b'Z' => ("S/X", 2),
            b'C' if p.has(2, "HER|HEN") => ("X/SK", 3),
            b'C' if p.has(2, "HOO|HUY|HED|HEM") => ("SK", 3),
            b'C' if p.has(2, "H") => {
                (if is_first && !p.has(3, VOWEL) && !p.has(3, "W") { "X/S" } else { "X" }, 3)
            }
            b'C' => (if p.has(2, "I|E|Y") { "S" } else { "SK" }, 3),
            _ if p.left() == 0 && p.has(-2, "AI|OI") => ("/S", 1),
            _ => p.joining("S", "S"),
        }
    }
}
