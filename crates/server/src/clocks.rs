//! What keeps a node's clock, and time masters as servers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use meridian_loops::listener::Listener;
use meridian_node::{
    CheckedMaster, ClockPolicy, KernelClock, NodeClock, Oscillator, SimulatedMaster, TimeMaster, machine_time,
};
use meridian_rpc::admin::{AdminError, UtcUse};
use meridian_rpc::{Security, TimeClient, TimeService, serve_time_master};
use meridian_truetime::{MasterFault, MasterModel};
use tokio_util::sync::CancellationToken;

use crate::identity::Folder;
use crate::{ClockSource, MasterOptions, MasterReference, ServerError};

/// The least error bound of a master that was not told another: that of a GPS receiver on the same site.
const DEFAULT_UNCERTAINTY: Duration = Duration::from_micros(100);

/// The time of day of this machine stands in for GPS: masters and nodes on one machine agree on it.
fn model(options: &MasterOptions) -> MasterModel {
    let mut model = MasterModel::gps(options.uncertainty.unwrap_or(DEFAULT_UNCERTAINTY).into());
    if options.drift_ppm != 0 {
        model.fault = MasterFault::Drift { since: machine_time(), drift_ppm: options.drift_ppm };
    } else if options.offset_ns != 0 {
        model.fault = MasterFault::Lie { offset_ns: options.offset_ns };
    }
    model
}

/// Serves a master until `shutdown`.
///
/// # Errors
/// The server broke.
pub(crate) async fn run_master(
    listener: Listener,
    options: &MasterOptions,
    security: &Security,
    shutdown: CancellationToken,
) -> Result<(), ServerError> {
    let master: Arc<dyn TimeService> = match options.reference {
        MasterReference::Unchecked => {
            Arc::new(SimulatedMaster::new(&options.listen.to_string(), model(options)))
        }
        MasterReference::Checked { chronyd } => {
            let clock = KernelClock::new(chronyd, options.uncertainty.map(Into::into));
            Arc::new(CheckedMaster::new(clock, options.uncertainty.unwrap_or(DEFAULT_UNCERTAINTY).into()))
        }
    };
    serve_time_master(listener, master, security, shutdown.cancelled_owned())
        .await
        .map_err(|error| ServerError::Bootstrap { detail: error.to_string() })
}

/// How often time masters are polled. Between polls epsilon grows by 200 us a second, and every commit waits out two of
/// them: polled each second, a commit of one client waited longer for the clock than for the disks. A poll costs each
/// side 0.1 ms of CPU.
const CLOCK_POLL: Duration = Duration::from_millis(200);

/// What the clock's patience is counted in: a few of these without an answer are normal on a busy machine, and a drift
/// shows only over a minute of them.
const CLOCK_PATIENCE: Duration = Duration::from_secs(1);

/// What the node tells its cluster of its flags. It fails if the folder is known to need a source that they lack.
pub(crate) fn utc_use(source: &ClockSource, folder: &Folder) -> Result<UtcUse, ServerError> {
    let failed = |error| ServerError::Storage { path: folder.path().to_path_buf(), error };
    match source {
        ClockSource::Masters(_) | ClockSource::System(_) => Ok(UtcUse::Always),
        ClockSource::Inherited(_) => Ok(UtcUse::Inherited),
        ClockSource::Cluster if meridian_node::needs_utc(&*folder.log).map_err(failed)? => {
            Err(ServerError::Usage { detail: AdminError::NeedsUtc.to_string() })
        }
        ClockSource::Cluster => Ok(UtcUse::Never),
    }
}

/// A clock that its sources discipline until the guard is dropped.
pub(crate) fn start(
    source: &ClockSource,
    follows_jumps: bool,
    security: &Security,
) -> (Arc<NodeClock>, tokio_util::sync::DropGuard) {
    let master = |address: &String| {
        let client = match address.strip_prefix("https://") {
            Some(address) => TimeClient::new(address, security.clone()),
            None => TimeClient::new(address, Security::none()),
        };
        Box::new(client) as Box<dyn TimeMaster>
    };
    let is_inherited = matches!(source, ClockSource::Inherited(_));
    let policy = ClockPolicy { follows_jumps, is_inherited, ..ClockPolicy::default() };
    match source {
        // Masters on this machine serve its time of day, which is slewed, and so must be what it is compared with.
        ClockSource::Masters(masters) if masters.iter().all(|address| is_this_machine(address)) => {
            let oscillator = Oscillator::beside_time_of_day(0, 0);
            discipline(masters.iter().map(master).collect(), oscillator, policy)
        }
        ClockSource::Masters(masters) => {
            discipline(masters.iter().map(master).collect(), Oscillator::os(), policy)
        }
        ClockSource::Cluster => discipline(Vec::new(), Oscillator::os(), policy),
        ClockSource::System(clock) | ClockSource::Inherited(clock) => {
            let kernel = KernelClock::new(clock.chronyd, clock.error.map(Into::into));
            discipline(vec![Box::new(kernel)], Oscillator::os(), policy)
        }
    }
}

/// A clock that these masters discipline until the guard is dropped.
pub(crate) fn discipline(
    masters: Vec<Box<dyn TimeMaster>>,
    oscillator: Oscillator,
    policy: ClockPolicy,
) -> (Arc<NodeClock>, tokio_util::sync::DropGuard) {
    let clock = NodeClock::with_policy(oscillator, &masters, CLOCK_PATIENCE.into(), policy);
    let guard = clock.discipline(masters, CLOCK_POLL);
    (clock, guard)
}

/// True for an address that only this machine reaches.
fn is_this_machine(address: &str) -> bool {
    let address = address.strip_prefix("https://").unwrap_or(address);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_addresses_are_this_machine() {
        for address in ["127.0.0.1:17100", "https://127.0.0.3:17100", "localhost:1", "[::1]:17100"] {
            assert!(is_this_machine(address), "{address}");
        }
        for address in ["10.0.0.1:17100", "https://time.example.com:17100", "0.0.0.0:1"] {
            assert!(!is_this_machine(address), "{address}");
        }
    }
}
