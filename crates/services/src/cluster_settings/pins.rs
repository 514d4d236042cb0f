//! The pins of backups, whose record lies among the settings. A standby reads none, since it continues no chain.

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv_api::Kv;
use meridian_schema::{PinLimits, Pins};
use meridian_types::Key;

use super::ClusterSettings;
use super::table::BACKUP_PIN_MAX;

impl ClusterSettings {
    /// The pins as they were last read, with their limits. Without a trusted time none expires.
    pub fn backup_pins(&self, kv: &dyn Kv) -> (Pins, PinLimits) {
        let now = kv.trusted_time().unwrap_or_default();
        let limits = PinLimits { now, ttl: self.gc_ttl(), age_max: self.duration(BACKUP_PIN_MAX) };
        (self.values.read().pins.clone(), limits)
    }

    pub(super) fn adopt_pins(&self, rows: &[(Key, Bytes)]) {
        let key = SystemKey::Setting(Pins::NAME.to_owned()).encode();
        let stored = rows.iter().find(|(found, _)| *found == key).map_or(&[][..], |(_, value)| value);
        match Pins::from_bytes(stored) {
            Ok(pins) => self.values.write().pins = pins,
            Err(error) => tracing::error!(%error, "the pins of backups can't be read"),
        }
    }
}
