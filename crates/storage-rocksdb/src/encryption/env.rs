//! The functions through which `build/encrypted_env.cc` reaches the keys and the cipher.
//!
//! C++ holds two kinds of pointer. `keys` is an `Arc<Keyring>`, which lives until the Env's file system calls
//! [`drop_keys`]. A cipher is a `Box<Counter>`, which lives until its file calls [`drop_cipher`]. Both types are
//! `Sync`, and are only shared. A panic in these functions ends the process.

use std::ffi::c_void;
use std::slice;
use std::sync::Arc;

use librocksdb_sys::rocksdb_env_t;
use meridian_encryption::Counter;
use rocksdb::Env;

use super::Keyring;
use super::header::{HEADER_BYTES, Header};

/// Must match `MeridianHooks`.
#[repr(C)]
struct Hooks {
    keys: *const c_void,
    header_bytes: usize,
    is_plain: unsafe extern "C" fn(*const u8, usize) -> bool,
    write_header: unsafe extern "C" fn(*const c_void, *mut u8) -> *mut c_void,
    read_header: unsafe extern "C" fn(*const c_void, *const u8, *mut bool) -> *mut c_void,
    apply: unsafe extern "C" fn(*const c_void, u64, *mut u8, usize),
    drop_cipher: unsafe extern "C" fn(*mut c_void),
    drop_keys: unsafe extern "C" fn(*const c_void),
}

unsafe extern "C" {
    fn meridian_encrypted_env(hooks: *const Hooks) -> *mut rocksdb_env_t;
}

/// An Env that encrypts its files with these keys.
pub(crate) fn encrypted_env(keys: &Arc<Keyring>) -> Env {
    let hooks = Hooks {
        keys: Arc::into_raw(keys.clone()).cast(),
        header_bytes: HEADER_BYTES,
        is_plain,
        write_header,
        read_header,
        apply,
        drop_cipher,
        drop_keys,
    };
    // SAFETY: C++ copies the hooks, and returns a new Env that has no other owner.
    unsafe { Env::from_raw(meridian_encrypted_env(&hooks)) }
}

unsafe extern "C" fn is_plain(path: *const u8, length: usize) -> bool {
    // SAFETY: these are the bytes of a `std::string`, whose pointer is never null.
    super::is_plain(unsafe { slice::from_raw_parts(path, length) })
}

/// Fills in the header of a new file, and returns its cipher.
unsafe extern "C" fn write_header(keys: *const c_void, header: *mut u8) -> *mut c_void {
    // SAFETY: the keys are alive, and the caller lends a buffer of at least `HEADER_BYTES`.
    let (keys, bytes) = unsafe { (&*keys.cast::<Keyring>(), &mut *header.cast::<[u8; HEADER_BYTES]>()) };
    let (header, cipher) = keys.new_file();
    *bytes = header.encode();
    Box::into_raw(Box::new(cipher)).cast()
}

/// Returns the cipher of a file, or null if its header is damaged or its key is unknown.
unsafe extern "C" fn read_header(
    keys: *const c_void,
    header: *const u8,
    is_damaged: *mut bool,
) -> *mut c_void {
    // SAFETY: the keys are alive, the header has at least `HEADER_BYTES`, and the flag is a variable of the caller.
    let (keys, bytes, is_damaged) =
        unsafe { (&*keys.cast::<Keyring>(), &*header.cast::<[u8; HEADER_BYTES]>(), &mut *is_damaged) };
    let header = Header::decode(bytes);
    *is_damaged = header.is_none();
    let cipher = header.and_then(|header| keys.cipher_of(&header));
    cipher.map_or(std::ptr::null_mut(), |cipher| Box::into_raw(Box::new(cipher)).cast())
}

/// Encrypts or decrypts in place. The offset counts from the start of the header.
unsafe extern "C" fn apply(cipher: *const c_void, offset: u64, bytes: *mut u8, length: usize) {
    // SAFETY: the cipher is alive, and the caller lends a buffer that is filled and not empty.
    let (cipher, bytes) = unsafe { (&*cipher.cast::<Counter>(), slice::from_raw_parts_mut(bytes, length)) };
    cipher.apply(offset, bytes);
}

unsafe extern "C" fn drop_cipher(cipher: *mut c_void) {
    // SAFETY: the pointer is from `Box::into_raw`, and its one owner gives it back.
    drop(unsafe { Box::from_raw(cipher.cast::<Counter>()) });
}

unsafe extern "C" fn drop_keys(keys: *const c_void) {
    // SAFETY: the pointer is from `Arc::into_raw`, and its one owner gives it back.
    drop(unsafe { Arc::from_raw(keys.cast::<Keyring>()) });
}
