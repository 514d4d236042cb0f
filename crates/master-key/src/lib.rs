//! Master keys in a file or a key service, which wrap the keys of data.
