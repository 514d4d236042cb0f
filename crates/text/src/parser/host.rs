//! Hosts, addresses and URLs.

use super::{Kind, Mode, Read, Tokens, is_digit, is_letter};

/// What a URL may have behind its host (RFC 3986).
pub(super) fn is_url_char(c: Option<char>) -> bool {
    c.is_some_and(|c| {
        c.is_ascii_graphic() && !matches!(c, '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}')
    })
}

/// What was read last of a host.
#[derive(Clone, Copy)]
enum State {
    /// A letter or digit of any part but the last.
    Name,
    /// A hyphen or an underscore.
    Hyphen,
    Dot,
    /// One letter behind a dot, which is too little for a domain.
    Letter,
    /// Two letters or more behind a dot: the host may end here.
    Domain,
}

impl Tokens<'_> {
    /// A host, or the address or URL that it belongs to. `from` is the place behind the letters and digits that it begins with.
    pub(super) fn host(&mut self, from: usize) -> Read {
        if from < self.no_host {
            return None;
        }
        let mut state = State::Name;
        let mut at = from;
        // The last place where the host might have ended.
        let mut end = None;
        loop {
            let next = self.char_at(at);
            state = match (state, next) {
                (State::Name | State::Hyphen, c) if is_letter(c) || is_digit(c) => State::Name,
                (State::Dot | State::Letter | State::Domain, c) if is_digit(c) => State::Name,
                (State::Dot, c) if is_letter(c) => State::Letter,
                (State::Letter | State::Domain, c) if is_letter(c) => State::Domain,
                (State::Name | State::Letter | State::Domain, Some('@')) => {
                    if let Some(email) = self.email(at) {
                        return Some(email);
                    }
                    if matches!(state, State::Domain) {
                        end = Some(at);
                    }
                    break;
                }
                (State::Name | State::Letter | State::Domain, Some(c @ ('.' | '-' | '_'))) => {
                    if matches!(state, State::Domain) {
                        end = Some(at);
                    }
                    if c == '.' { State::Dot } else { State::Hyphen }
                }
                (State::Domain, Some(':')) if is_digit(self.char_at(at + 1)) => {
                    end = Some(self.end_of(at + 1, is_digit));
                    break;
                }
                (State::Domain, _) => {
                    end = Some(at);
                    break;
                }
                _ => break,
            };
            at += 1;
        }
        let Some(end) = end else {
            // Each host that begins further on would fail there as well.
            self.no_host = if self.wants_host { 0 } else { at };
            return None;
        };
        if std::mem::take(&mut self.wants_host) {
            self.mode = Mode::Path;
            return Some((Kind::Host, end));
        }
        if self.char_at(end) == Some('/') && is_url_char(self.char_at(end + 1)) {
            return Some((Kind::Url, self.end_of(end + 1, is_url_char)));
        }
        Some((Kind::Host, end))
    }

    /// An address, whose `@` is at this place.
    pub(super) fn email(&mut self, at: usize) -> Read {
        if std::mem::take(&mut self.wants_host) || self.is_in_address {
            return None;
        }
        let mut host = Tokens {
            at: at + 1,
            mode: Mode::Any,
            wants_host: true,
            is_in_address: true,
            skips: false,
            ..self.clone()
        };
        let token = host.next()?;
        (token.kind == Kind::Host).then_some((Kind::Email, host.at))
    }
}
