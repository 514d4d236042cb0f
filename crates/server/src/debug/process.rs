//! The build, the machine and the flags of this process. Of a flag that names a file or a URL, only its presence is told.

use std::sync::OnceLock;

use serde_json::{Value, json};

use crate::{ClockSource, DemoOptions, KeyOptions, StartOptions};

static FLAGS: OnceLock<Value> = OnceLock::new();

fn key_service(keys: &KeyOptions) -> Option<&'static str> {
    let url = keys.key.as_deref()?;
    ["file", "vault", "aws-kms"].into_iter().find(|scheme| url.starts_with(*scheme))
}

pub(crate) fn note_start(options: &StartOptions) {
    let clock = match &options.clock {
        ClockSource::Masters(masters) => json!({ "time_masters": masters.len() }),
        ClockSource::System(clock) => {
            json!({ "system": true, "error_seconds": clock.error.map(|e| e.as_secs_f64()) })
        }
    };
    let flags = json!({
        "command": "start",
        "listen": options.listen.to_string(),
        "advertise": options.advertise,
        "pg": options.pg.to_string(),
        "http": options.http.to_string(),
        "join": options.join,
        "region": options.region,
        "zone": options.zone,
        "machine": options.machine,
        "clock": clock,
        "follow_clock_jumps": options.follows_clock_jumps,
        "certs": options.certs.is_some(),
        "key": key_service(&options.keys),
        "old_key": options.keys.old_key.is_some(),
        "hba": options.hba.is_some(),
        "ident": options.ident.is_some(),
        "http_login": options.http_login,
        "allow_unencrypted": options.allows_unencrypted,
        "shards_per_table": options.shards_per_table,
        "turns": options.turns,
        "drain_on_stop": options.drain_on_stop.map(|time| time.as_secs_f64()),
        "otlp": options.otlp.is_some(),
    });
    FLAGS.get_or_init(|| flags);
}

pub(crate) fn note_demo(options: &DemoOptions) {
    let flags = json!({
        "command": "demo",
        "nodes": options.nodes,
        "standby": options.standby,
        "regions": options.regions,
        "data": options.data.is_some(),
        "key": key_service(&options.keys),
        "shards_per_table": options.shards_per_table,
        "turns": options.turns,
        "otlp": options.otlp.is_some(),
    });
    FLAGS.get_or_init(|| flags);
}

pub(crate) fn describe_process() -> Value {
    let read = |path: &str| std::fs::read_to_string(path).ok().map(|text| text.trim().to_owned());
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "is_debug_build": cfg!(debug_assertions),
        "architecture": std::env::consts::ARCH,
        "kernel": read("/proc/sys/kernel/osrelease"),
        "clock_source": read("/sys/devices/system/clocksource/clocksource0/current_clocksource"),
        "load": read("/proc/loadavg"),
        "cores": meridian_types::cores(),
        "memory_limit_bytes": crate::memory::of_process(),
        "flags": FLAGS.get(),
    })
}
