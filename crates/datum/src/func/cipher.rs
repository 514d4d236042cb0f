//! Functions of `pgcrypto` that keep secrets: hashes of passwords and ciphers.

use aes::cipher::{Array, BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use base64::Engine;
use base64::alphabet::BCRYPT;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use blowfish::Blowfish;

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::{bytes, int, text};
use crate::func::digest::md5;
use crate::func::registry::Ty::{Bytea, Int4, Text};
use crate::func::registry::{FunctionDef, ScalarFn, Ty, def};
use crate::state::SqlState;

const EXTENSION: &str = "pgcrypto";

/// The digits of salts and hashes.
const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

const BCRYPT_TEXT: GeneralPurpose = GeneralPurpose::new(
    &BCRYPT,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(base64::engine::DecodePaddingMode::RequireNone),
);

/// The hash of Provos and Mazieres: 2^cost key schedules, then a fixed text is encrypted 64 times. Libraries offer it as one call,
/// which could not be cancelled.
fn bcrypt_hash(cost: u32, salt: &[u8], password: &[u8]) -> Vec<u8> {
    let mut cipher = Blowfish::bc_init_state();
    cipher.salted_expand_key(salt, password);
    for key in [password, salt].iter().cycle().take(2 << cost) {
        meridian_budget::tick(32 << 10);
        cipher.bc_expand_key(key);
    }
    let encrypted = |block: &[u8; 8]| {
        let plain = u64::from_be_bytes(*block);
        (0..64).fold([(plain >> 32) as u32, plain as u32], |halves, _| cipher.bc_encrypt(halves))
    };
    b"OrpheanBeholderScryDoubt".as_chunks().0.iter().flat_map(encrypted).flat_map(u32::to_be_bytes).collect()
}

/// `$2a$06$` and 22 digits of salt.
fn bcrypt(password: &str, salt: &str) -> Option<String> {
    let (kind, rest) = salt.split_at_checked(4)?;
    let (cost, rest) = rest.split_at_checked(2)?;
    let digits = rest.strip_prefix('$')?.get(..22)?;
    let cost: u32 = cost.parse().ok().filter(|cost| (4..=31).contains(cost))?;
    let bytes: [u8; 16] = BCRYPT_TEXT.decode(digits).ok()?.try_into().ok()?;
    // The password's zero byte is a part of it.
    let mut password = password.as_bytes().to_vec();
    password.push(0);
    password.truncate(72);
    let hash = bcrypt_hash(cost, &bytes, &password);
    Some(format!("{kind}{cost:02}${}{}", BCRYPT_TEXT.encode(bytes), BCRYPT_TEXT.encode(&hash[..23])))
}

/// Digits of a number, the lowest first.
fn digits(mut value: u32, count: usize, out: &mut String) {
    for _ in 0..count {
        out.push(char::from(DIGITS[(value & 63) as usize]));
        value >>= 6;
    }
}

/// FreeBSD's hash of a password: `$1$`, up to 8 digits of salt.
fn md5_crypt(password: &str, salt: &str) -> Option<String> {
    let salt = salt.strip_prefix("$1$")?.split('$').next()?;
    let salt = salt.get(..8).unwrap_or(salt).as_bytes();
    let password = password.as_bytes();
    let inner = md5(&[password, salt, password].concat());
    let mut message = [password, &b"$1$"[..], salt].concat();
    message.extend(inner.iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        message.push(if length & 1 == 1 { 0 } else { password[0] });
        length >>= 1;
    }
    let mut hash = md5(&message);
    for round in 0..1000 {
        let (first, last) = if round & 1 == 1 { (password, &hash[..]) } else { (&hash[..], password) };
        let mut message = first.to_vec();
        if round % 3 != 0 {
            message.extend(salt);
        }
        if round % 7 != 0 {
            message.extend(password);
        }
        message.extend(last);
        hash = md5(&message);
    }
    let mut out = format!("$1${}$", std::str::from_utf8(salt).ok()?);
    for [a, b, c] in [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]] {
        let word = u32::from(hash[a]) << 16 | u32::from(hash[b]) << 8 | u32::from(hash[c]);
        digits(word, 4, &mut out);
    }
    digits(u32::from(hash[11]), 2, &mut out);
    Some(out)
}

fn crypt(password: &str, salt: &str) -> Result<String> {
    let hash = match salt.get(..3) {
        Some("$2a" | "$2y") => bcrypt(password, salt),
        // It repeats a mistake in how older versions read letters that are not ASCII.
        Some("$2x") => return Err(SqlError::unsupported("crypt() with a salt for $2x$").with_hint(HINT)),
        Some("$5$" | "$6$") => {
            return Err(SqlError::unsupported("crypt() with a salt for SHA-2").with_hint(HINT));
        }
        Some("$1$") => md5_crypt(password, salt),
        _ if salt.len() >= 2 => {
            return Err(SqlError::unsupported("crypt() with a salt for DES").with_hint(HINT));
        }
        _ => None,
    };
    hash.ok_or_else(|| SqlError::invalid_parameter("invalid salt"))
}

const HINT: &str = "Make salts with gen_salt('bf').";

fn salt(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let rounds = a.get(1).map_or(0, int);
    let wrong = || Err(SqlError::invalid_parameter("gen_salt: Incorrect number of rounds"));
    let mut out = String::new();
    match text(&a[0]).to_ascii_lowercase().as_str() {
        "bf" => {
            let cost = if rounds == 0 { 6 } else { rounds };
            if !(4..=31).contains(&cost) {
                return wrong();
            }
            out = format!("$2a${cost:02}${}", BCRYPT_TEXT.encode(ctx.secret()));
        }
        "md5" => {
            if !matches!(rounds, 0 | 1000) {
                return wrong();
            }
            out.push_str("$1$");
            let random = ctx.secret();
            for word in random[..6].chunks_exact(3) {
                digits(u32::from_be_bytes([0, word[0], word[1], word[2]]), 4, &mut out);
            }
        }
        name @ ("des" | "xdes" | "sha256crypt" | "sha512crypt") => {
            return Err(SqlError::unsupported(format_args!("gen_salt('{name}')")).with_hint(HINT));
        }
        _ => return Err(SqlError::invalid_parameter("gen_salt: Unknown salt algorithm")),
    }
    Ok(Datum::from(out))
}

pub(super) const BLOCK: usize = 16;

/// AES with a key of any length: zeros fill it up, and what is beyond the longest one does not count.
pub(super) enum Aes {
    Short(Aes128),
    Middle(Aes192),
    Long(Aes256),
}

impl Aes {
    pub(super) fn new(key: &[u8]) -> Aes {
        let mut padded = [0; 32];
        let key = &key[..key.len().min(padded.len())];
        padded[..key.len()].copy_from_slice(key);
        let valid = "the key has the cipher's size";
        match key.len() {
            0..=16 => Aes::Short(Aes128::new_from_slice(&padded[..16]).expect(valid)),
            17..=24 => Aes::Middle(Aes192::new_from_slice(&padded[..24]).expect(valid)),
            _ => Aes::Long(Aes256::new_from_slice(&padded).expect(valid)),
        }
    }

    pub(super) fn encrypt(&self, block: [u8; BLOCK]) -> [u8; BLOCK] {
        let mut block = Array::from(block);
        match self {
            Aes::Short(key) => key.encrypt_block(&mut block),
            Aes::Middle(key) => key.encrypt_block(&mut block),
            Aes::Long(key) => key.encrypt_block(&mut block),
        }
        block.into()
    }

    fn decrypt(&self, block: [u8; BLOCK]) -> [u8; BLOCK] {
        let mut block = Array::from(block);
        match self {
            Aes::Short(key) => key.decrypt_block(&mut block),
            Aes::Middle(key) => key.decrypt_block(&mut block),
            Aes::Long(key) => key.decrypt_block(&mut block),
        }
        block.into()
    }
}

/// `aes-cbc/pad:pkcs`
struct Mode {
    is_chained: bool,
    is_padded: bool,
}

impl Mode {
    fn read(name: &str) -> Result<Mode> {
        let unknown =
            || SqlError::invalid_parameter(format!("Cannot use \"{name}\": No such cipher algorithm"));
        let lower = name.to_ascii_lowercase();
        let (cipher, padding) = lower.split_once('/').unwrap_or((lower.as_str(), "pad:pkcs"));
        let is_padded = match padding {
            "pad:pkcs" => true,
            "pad:none" => false,
            _ => return Err(unknown()),
        };
        let is_chained = match cipher {
            "aes" | "aes-cbc" | "rijndael" | "rijndael-cbc" => true,
            "aes-ecb" | "rijndael-ecb" => false,
            "bf" | "bf-cbc" | "bf-ecb" | "blowfish" | "3des" | "3des-cbc" | "3des-ecb" | "des"
            | "des-cbc" | "des-ecb" | "cast5" | "aes-cfb" => {
                return Err(SqlError::unsupported(format_args!("the cipher {cipher}")));
            }
            _ => return Err(unknown()),
        };
        Ok(Mode { is_chained, is_padded })
    }
}

fn xor(a: [u8; BLOCK], b: [u8; BLOCK]) -> [u8; BLOCK] {
    std::array::from_fn(|i| a[i] ^ b[i])
}

fn vector(a: Option<&Datum>) -> [u8; BLOCK] {
    let given = a.map_or(&[][..], bytes);
    std::array::from_fn(|i| given.get(i).copied().unwrap_or(0))
}

pub(super) fn failed(message: &'static str) -> SqlError {
    SqlError::new(SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message)
}

fn encrypted(data: &[u8], key: &[u8], start: [u8; BLOCK], mode: &Mode) -> Result<Datum> {
    let aes = Aes::new(key);
    let mut data = data.to_vec();
    if mode.is_padded {
        let missing = BLOCK - data.len() % BLOCK;
        data.resize(data.len() + missing, missing as u8);
    } else if !data.len().is_multiple_of(BLOCK) {
        return Err(failed("encrypt error: Encryption failed"));
    }
    let mut before = start;
    let mut out = Vec::with_capacity(data.len());
    for chunk in data.chunks_exact(BLOCK) {
        let block: [u8; BLOCK] = chunk.try_into().expect("a whole block");
        before = aes.encrypt(if mode.is_chained { xor(block, before) } else { block });
        out.extend(before);
    }
    Ok(Datum::bytea(out))
}

fn decrypted(data: &[u8], key: &[u8], start: [u8; BLOCK], mode: &Mode) -> Result<Datum> {
    const FAILED: &str = "decrypt error: Decryption failed";
    let aes = Aes::new(key);
    if !data.len().is_multiple_of(BLOCK) {
        return Err(failed(FAILED));
    }
    let mut before = start;
    let mut out = Vec::with_capacity(data.len());
    for chunk in data.chunks_exact(BLOCK) {
        let block: [u8; BLOCK] = chunk.try_into().expect("a whole block");
        let plain = aes.decrypt(block);
        out.extend(if mode.is_chained { xor(plain, before) } else { plain });
        before = block;
    }
    if mode.is_padded {
        let missing = usize::from(*out.last().ok_or_else(|| failed(FAILED))?);
        let is_padding = (1..=BLOCK).contains(&missing) && out.ends_with(&vec![missing as u8; missing]);
        if !is_padding {
            return Err(failed(FAILED));
        }
        out.truncate(out.len() - missing);
    }
    Ok(Datum::bytea(out))
}

pub(super) const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of(EXTENSION)
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("crypt", &[Text, Text], Text, |_, a| crypt(text(&a[0]), text(&a[1])).map(Datum::from)),
    own("gen_salt", &[Text], Text, salt).volatile(),
    own("gen_salt", &[Text, Int4], Text, salt).volatile(),
    own("encrypt", &[Bytea, Bytea, Text], Bytea, |_, a| {
        encrypted(bytes(&a[0]), bytes(&a[1]), vector(None), &Mode::read(text(&a[2]))?)
    }),
    own("decrypt", &[Bytea, Bytea, Text], Bytea, |_, a| {
        decrypted(bytes(&a[0]), bytes(&a[1]), vector(None), &Mode::read(text(&a[2]))?)
    }),
    own("encrypt_iv", &[Bytea, Bytea, Bytea, Text], Bytea, |_, a| {
        encrypted(bytes(&a[0]), bytes(&a[1]), vector(Some(&a[2])), &Mode::read(text(&a[3]))?)
    }),
    own("decrypt_iv", &[Bytea, Bytea, Bytea, Text], Bytea, |_, a| {
        decrypted(bytes(&a[0]), bytes(&a[1]), vector(Some(&a[2])), &Mode::read(text(&a[3]))?)
    }),
];
