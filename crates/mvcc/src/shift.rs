//! A stored version after a time shift (docs/decisions/0124).

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::StorageError;
use meridian_types::Duration;

use crate::{corrupt, split_stored};

/// The key and the stored value of a version whose timestamp and mark lie `by` earlier.
pub fn shifted_version(key: &[u8], stored: &[u8], by: Duration) -> Result<(Bytes, Bytes), StorageError> {
    let (row, at) = version::split(key).map_err(|e| corrupt(key, &e.to_string()))?;
    let (mut shifted_key, mut shifted) = (row.to_vec(), stored.to_vec());
    version::push_timestamp(&mut shifted_key, at.shifted_back(by));
    if let (Some(mark), _) = split_stored(stored, key)? {
        shifted[1..9].copy_from_slice(&mark.shifted_back(by).as_nanos().to_be_bytes());
    }
    Ok((shifted_key.into(), shifted.into()))
}
