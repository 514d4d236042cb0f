//! Keys and the ciphers that seal files with them.
