//! pgcrypto's OpenPGP messages (RFC 4880) that a password protects, and their ASCII armor.
//!
//! ```text
//!   session key packet   the cipher, and how the password becomes a key
//!   protected packet     encrypted: random prefix, [compressed packet of the] literal packet, SHA-1 of all that
//! ```

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use miniz_oxide::deflate::{compress_to_vec, compress_to_vec_zlib};
use miniz_oxide::inflate::{TINFLStatus, decompress_to_vec_with_limit, decompress_to_vec_zlib_with_limit};

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::client_text;
use crate::func::access::{array, bytes, text};
use crate::func::cipher::{Aes, BLOCK, failed, own};
use crate::func::digest::{Algorithm, digest_with};
use crate::func::registry::Ty::{Bytea, Text, TextArray};
use crate::func::registry::{FunctionDef, ScalarFn};

/// The tags of packets.
const PUBLIC_KEY_SESSION: u8 = 1;
const SESSION_KEY: u8 = 3;
const COMPRESSED: u8 = 8;
const UNPROTECTED: u8 = 9;
const MARKER: u8 = 10;
const LITERAL: u8 = 11;
const PROTECTED: u8 = 18;

/// The header of the packet that detects modifications, which a SHA-1 follows.
const CHECK_HEADER: [u8; 2] = [0xd3, 20];

/// The numbers of AES with keys of 16, 24 and 32 bytes.
const CIPHERS: [(&str, u8); 4] = [("aes", 7), ("aes128", 7), ("aes192", 8), ("aes256", 9)];
const DIGESTS: [(&str, u8); 6] =
    [("md5", 1), ("sha1", 2), ("sha-1", 2), ("sha256", 8), ("sha384", 9), ("sha512", 10)];

fn corrupt() -> SqlError {
    failed("Wrong key or corrupt data")
}

fn illegal() -> SqlError {
    failed("Illegal argument to function")
}

fn key_bytes(cipher: u8) -> Result<usize> {
    match cipher {
        7..=9 => Ok(16 + usize::from(cipher - 7) * 8),
        2..=4 | 10 => Err(SqlError::unsupported("an OpenPGP message with another cipher than AES")),
        _ => Err(corrupt()),
    }
}

/// The third argument of the functions.
struct Options {
    cipher: u8,
    /// The cipher of the session key, if it is not that of the data.
    key_cipher: Option<u8>,
    has_session_key: bool,
    compression: u8,
    level: u8,
    converts_newlines: bool,
    is_unicode: bool,
    derivation: Derivation,
}

impl Options {
    fn read(written: Option<&Datum>) -> Result<Options> {
        let mut options = Options {
            cipher: 7,
            key_cipher: None,
            has_session_key: false,
            compression: 0,
            level: 6,
            converts_newlines: false,
            is_unicode: false,
            derivation: Derivation { mode: 3, digest: 2, salt: [0; 8], count: 96 },
        };
        let written = written.map_or("", text).to_ascii_lowercase();
        for option in written.split(',').filter(|option| !option.trim().is_empty()) {
            let (name, value) = option.split_once('=').ok_or_else(illegal)?;
            let value = value.trim();
            let number = |most: u32| value.parse::<u32>().ok().filter(|n| *n <= most).ok_or_else(illegal);
            let named = |known: &[(&str, u8)]| {
                let found = known.iter().find(|(name, _)| *name == value).map(|(_, number)| *number);
                found.ok_or_else(|| SqlError::unsupported(format!("the OpenPGP algorithm {value}")))
            };
            match name.trim() {
                "cipher-algo" => options.cipher = named(&CIPHERS)?,
                "s2k-cipher-algo" => options.key_cipher = Some(named(&CIPHERS)?),
                "s2k-digest-algo" => options.derivation.digest = named(&DIGESTS)?,
                "s2k-mode" => {
                    options.derivation.mode = number(3).ok().filter(|n| *n != 2).ok_or_else(illegal)? as u8
                }
                "s2k-count" => {
                    let least = number(65_011_712).ok().filter(|n| *n >= 1024).ok_or_else(illegal)? as usize;
                    options.derivation.count =
                        (0..=u8::MAX).find(|count| hashed_bytes(*count) >= least).unwrap_or(u8::MAX);
                }
                "sess-key" => options.has_session_key = number(1)? == 1,
                "compress-algo" => options.compression = number(2)? as u8,
                "compress-level" => options.level = number(9)? as u8,
                "convert-crlf" => options.converts_newlines = number(1)? == 1,
                "unicode-mode" => options.is_unicode = number(1)? == 1,
                "disable-mdc" if number(1)? == 0 => {}
                "disable-mdc" => return Err(unprotected()),
                _ => return Err(illegal()),
            }
        }
        Ok(options)
    }
}

fn unprotected() -> SqlError {
    SqlError::unsupported("an OpenPGP message without protection against modifications")
}

/// How a password becomes a key: 0 hashes it, 1 adds a salt, and 3 repeats both.
struct Derivation {
    mode: u8,
    digest: u8,
    salt: [u8; 8],
    count: u8,
}

fn hashed_bytes(count: u8) -> usize {
    (16 + usize::from(count & 15)) << ((count >> 4) + 6)
}

impl Derivation {
    /// Returns the bytes that follow it too.
    fn read(packet: &[u8]) -> Option<(Derivation, &[u8])> {
        let (&[mode, digest], rest) = packet.split_first_chunk::<2>()?;
        let (salt, rest) = if mode == 0 { (&[0; 8], rest) } else { rest.split_first_chunk::<8>()? };
        let (count, rest) = if mode == 3 { rest.split_first()? } else { (&0, rest) };
        matches!(mode, 0 | 1 | 3).then_some((Derivation { mode, digest, salt: *salt, count: *count }, rest))
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend([self.mode, self.digest]);
        out.extend(self.salt.iter().filter(|_| self.mode != 0));
        out.extend((self.mode == 3).then_some(self.count));
    }

    fn key(&self, ctx: &EvalContext, password: &[u8], length: usize) -> Result<Vec<u8>> {
        let name = DIGESTS.iter().find(|(_, number)| *number == self.digest);
        let algorithm = name.and_then(|(name, _)| Algorithm::named(name));
        let algorithm = algorithm.ok_or_else(|| failed("Unsupported digest algorithm"))?;
        let once = [if self.mode == 0 { &[][..] } else { &self.salt[..] }, password].concat();
        let total = if self.mode == 3 { hashed_bytes(self.count).max(once.len()) } else { once.len() };
        ctx.allow(total)?;
        let mut input = once.repeat(total.div_ceil(once.len().max(1)));
        input.truncate(total);
        let mut key = Vec::new();
        while key.len() < length {
            key.extend((algorithm.digest)(&input));
            // Each further part of the key has one more zero in front.
            input.insert(0, 0);
        }
        key.truncate(length);
        Ok(key)
    }
}

/// Cipher feedback with a vector of zeros, in place.
fn feedback(key: &[u8], data: &mut [u8], encrypts: bool) {
    let (aes, mut before) = (Aes::new(key), [0; BLOCK]);
    for block in data.chunks_mut(BLOCK) {
        meridian_budget::tick(BLOCK * 4);
        let stream = aes.encrypt(before);
        for (at, byte) in block.iter_mut().enumerate() {
            before[at] = if encrypts { *byte ^ stream[at] } else { *byte };
            *byte ^= stream[at];
        }
    }
}

fn packet(tag: u8, body: &[u8]) -> Vec<u8> {
    let mut out = vec![0xc0 | tag];
    match body.len() {
        length @ 0..192 => out.push(length as u8),
        length @ 192..8384 => out.extend(((length - 192) as u16 + 0xc000).to_be_bytes()),
        length => out.extend([0xff].into_iter().chain((length as u32).to_be_bytes())),
    }
    out.extend(body);
    out
}

/// Takes the next packet from `input`: its tag and its body, which may come in parts.
fn next_packet(input: &mut &[u8]) -> Option<(u8, Vec<u8>)> {
    fn number(input: &mut &[u8], bytes: usize) -> Option<usize> {
        Some(input.split_off(..bytes)?.iter().fold(0, |all, byte| all << 8 | usize::from(*byte)))
    }
    let header = number(input, 1).filter(|header| header & 0x80 != 0)? as u8;
    if header & 0x40 == 0 {
        let length = if header & 3 == 3 { input.len() } else { number(input, 1 << (header & 3))? };
        return Some((header >> 2 & 15, input.split_off(..length)?.to_vec()));
    }
    let mut body = Vec::new();
    loop {
        let (length, is_last) = match number(input, 1)? {
            first @ 0..192 => (first, true),
            first @ 192..224 => (((first - 192) << 8) + number(input, 1)? + 192, true),
            255 => (number(input, 4)?, true),
            first => (1 << (first & 31), false),
        };
        body.extend_from_slice(input.split_off(..length)?);
        if is_last {
            return Some((header & 63, body));
        }
    }
}

fn encrypt(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let mut options = Options::read(a.get(2))?;
    // Decryption takes an empty key, because releases up to 0.5 have encrypted with it.
    if text(&a[1]).is_empty() {
        return Err(failed("Illegal argument to function"));
    }
    let (kind, data) = match &a[0] {
        Datum::Bytea(data) => (b'b', data.to_vec()),
        data => {
            let data = if options.converts_newlines {
                text(data).replace('\n', "\r\n")
            } else {
                text(data).to_owned()
            };
            (if options.is_unicode { b'u' } else { b't' }, data.into_bytes())
        }
    };
    ctx.allow(data.len() * 4)?;
    // The literal packet names no file and no time.
    let mut inner = packet(LITERAL, &[&[kind, 0, 0, 0, 0, 0][..], &data].concat());
    if options.compression > 0 && options.level > 0 {
        let compress = if options.compression == 1 { compress_to_vec } else { compress_to_vec_zlib };
        inner = packet(COMPRESSED, &[vec![options.compression], compress(&inner, options.level)].concat());
    }
    options.derivation.salt.copy_from_slice(&ctx.secret()[..8]);
    let key_cipher = options.key_cipher.filter(|_| options.has_session_key).unwrap_or(options.cipher);
    let mut key = options.derivation.key(ctx, text(&a[1]).as_bytes(), key_bytes(key_cipher)?)?;
    let mut session = vec![4, key_cipher];
    options.derivation.write(&mut session);
    if options.has_session_key {
        let own = [ctx.secret(), ctx.secret()].concat()[..key_bytes(options.cipher)?].to_vec();
        let mut wrapped = [&[options.cipher][..], &own].concat();
        feedback(&key, &mut wrapped, true);
        session.extend(wrapped);
        key = own;
    }
    let prefix = ctx.secret();
    let mut plain = [&prefix[..], &prefix[BLOCK - 2..], &inner, &CHECK_HEADER].concat();
    let check = digest_with::<sha1::Sha1>(&plain);
    plain.extend(check);
    feedback(&key, &mut plain, true);
    plain.insert(0, 1);
    Ok(Datum::bytea([packet(SESSION_KEY, &session), packet(PROTECTED, &plain)].concat()))
}

/// The key of the data, from a session key packet.
fn session_key(ctx: &EvalContext, packet: &[u8], password: &[u8]) -> Result<Vec<u8>> {
    let [4, cipher, rest @ ..] = packet else { return Err(corrupt()) };
    let (derivation, wrapped) = Derivation::read(rest).ok_or_else(corrupt)?;
    let key = derivation.key(ctx, password, key_bytes(*cipher)?)?;
    let mut wrapped = wrapped.to_vec();
    feedback(&key, &mut wrapped, false);
    match wrapped.split_first() {
        None => Ok(key),
        Some((cipher, own)) if key_bytes(*cipher).ok() == Some(own.len()) => Ok(own.to_vec()),
        Some(_) => Err(corrupt()),
    }
}

fn inflate(ctx: &EvalContext, packet: &[u8]) -> Result<Vec<u8>> {
    let mut limit = (packet.len() * 8).max(64 << 10);
    loop {
        ctx.allow(limit)?;
        let inflated = match packet {
            [0, data @ ..] => return Ok(data.to_vec()),
            [1, data @ ..] => decompress_to_vec_with_limit(data, limit),
            [2, data @ ..] => decompress_to_vec_zlib_with_limit(data, limit),
            _ => return Err(failed("Unsupported compression algorithm")),
        };
        match inflated {
            Ok(data) => return Ok(data),
            Err(error) if error.status == TINFLStatus::HasMoreOutput => limit *= 4,
            Err(_) => return Err(corrupt()),
        }
    }
}

/// The literal data of a message, and `true` if it is text.
fn decrypt(ctx: &EvalContext, a: &[Datum]) -> Result<(Vec<u8>, bool)> {
    let (mut input, mut key) = (bytes(&a[0]), None);
    let mut protected = loop {
        match next_packet(&mut input).ok_or_else(corrupt)? {
            (SESSION_KEY, body) if key.is_none() => {
                key = Some(session_key(ctx, &body, text(&a[1]).as_bytes())?)
            }
            (PROTECTED, body) if body.first() == Some(&1) && input.is_empty() => break body,
            (UNPROTECTED, _) => return Err(unprotected()),
            (MARKER | PUBLIC_KEY_SESSION, _) => {}
            _ => return Err(corrupt()),
        }
    };
    let plain = &mut protected[1..];
    feedback(&key.ok_or_else(corrupt)?, plain, false);
    // Nothing is read before the check has passed, so that no error tells of the plain text.
    let (checked, check) = plain.split_last_chunk::<20>().ok_or_else(corrupt)?;
    let inner = checked.strip_suffix(&CHECK_HEADER).and_then(|all| all.get(BLOCK + 2..));
    let mut inner = inner.filter(|_| digest_with::<sha1::Sha1>(checked) == check).ok_or_else(corrupt)?;
    let mut literal = next_packet(&mut inner);
    if let Some((COMPRESSED, body)) = &literal {
        literal = next_packet(&mut inflate(ctx, body)?.as_slice());
    }
    match literal.as_ref().map(|(tag, body)| (*tag, body.as_slice())) {
        Some((LITERAL, [kind, name_length, rest @ ..])) => {
            Ok((rest.get(usize::from(*name_length) + 4..).ok_or_else(corrupt)?.to_vec(), *kind != b'b'))
        }
        _ => Err(corrupt()),
    }
}

fn decrypt_text(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let options = Options::read(a.get(2))?;
    let (data, true) = decrypt(ctx, a)? else { return Err(failed("Not text data")) };
    let data = client_text(&data)?;
    Ok(if options.converts_newlines { Datum::from(data.replace("\r\n", "\n")) } else { Datum::from(data) })
}

fn decrypt_bytes(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    Options::read(a.get(2))?;
    Ok(Datum::bytea(decrypt(ctx, a)?.0))
}

/// The line that ends armored data: its CRC-24.
fn checksum(data: &[u8]) -> String {
    meridian_budget::tick(data.len());
    let shifted = |crc: u32| if crc & 0x80_0000 == 0 { crc << 1 } else { (crc << 1) ^ 0x186_4cfb };
    let crc = data
        .iter()
        .fold(0xb7_04ce_u32, |crc, byte| (0..8).fold(crc ^ (u32::from(*byte) << 16), |crc, _| shifted(crc)));
    format!("={}", STANDARD.encode(&crc.to_be_bytes()[1..]))
}

fn armor(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let data = bytes(&a[0]);
    ctx.allow(data.len() * 2)?;
    let mut out = "-----BEGIN PGP MESSAGE-----\n".to_owned();
    if let [_, keys, values] = a {
        let (keys, values) = (array(keys).elements(), array(values).elements());
        if keys.len() != values.len() {
            return Err(SqlError::new(crate::SqlState::ARRAY_SUBSCRIPT_ERROR, "mismatched array dimensions"));
        }
        for (key, value) in keys.iter().zip(values) {
            let (Some(key), Some(value)) = (key.expect_str(), value.expect_str()) else {
                return Err(SqlError::new(
                    crate::SqlState::NULL_VALUE_NOT_ALLOWED,
                    "null value not allowed for a header",
                ));
            };
            let line = format!("{key}: {value}");
            if !line.is_ascii() || line.contains('\n') || key.contains(": ") {
                return Err(SqlError::invalid_parameter(
                    "a header must be one line of ASCII, without \": \" in its key",
                ));
            }
            out.extend([line.as_str(), "\n"]);
        }
    }
    out.push('\n');
    for line in data.chunks(57) {
        STANDARD.encode_string(line, &mut out);
        out.push('\n');
    }
    out.extend([checksum(data).as_str(), "\n-----END PGP MESSAGE-----\n"]);
    Ok(Datum::from(out))
}

fn dearmor(armored: &str) -> Option<Vec<u8>> {
    let lines = armored.lines().map(str::trim).skip_while(|line| !line.starts_with("-----BEGIN"));
    // An empty line ends the headers.
    let mut lines = lines.skip_while(|line| !line.is_empty());
    let mut digits = String::new();
    let written = loop {
        match lines.next()? {
            line if line.starts_with('=') && line.len() == 5 => break line,
            line => digits.push_str(line),
        }
    };
    lines.find(|line| line.starts_with("-----END"))?;
    STANDARD.decode(digits).ok().filter(|data| checksum(data) == written)
}

const NO_PUBLIC_KEYS: ScalarFn = |_, _| {
    Err(SqlError::unsupported("OpenPGP encryption with public keys").with_hint("Use pgp_sym_encrypt()."))
};

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("pgp_sym_encrypt", &[Text, Text], Bytea, encrypt).volatile(),
    own("pgp_sym_encrypt", &[Text, Text, Text], Bytea, encrypt).volatile(),
    own("pgp_sym_encrypt_bytea", &[Bytea, Text], Bytea, encrypt).volatile(),
    own("pgp_sym_encrypt_bytea", &[Bytea, Text, Text], Bytea, encrypt).volatile(),
    own("pgp_sym_decrypt", &[Bytea, Text], Text, decrypt_text),
    own("pgp_sym_decrypt", &[Bytea, Text, Text], Text, decrypt_text),
    own("pgp_sym_decrypt_bytea", &[Bytea, Text], Bytea, decrypt_bytes),
    own("pgp_sym_decrypt_bytea", &[Bytea, Text, Text], Bytea, decrypt_bytes),
    own("pgp_pub_encrypt", &[Text, Bytea], Bytea, NO_PUBLIC_KEYS).volatile(),
    own("pgp_pub_decrypt", &[Bytea, Bytea], Text, NO_PUBLIC_KEYS),
    own("armor", &[Bytea], Text, armor),
    own("armor", &[Bytea, TextArray, TextArray], Text, armor),
    own("dearmor", &[Text], Bytea, |_, a| {
        dearmor(text(&a[0])).map(Datum::bytea).ok_or_else(|| failed("Corrupt ascii-armor"))
    }),
];
