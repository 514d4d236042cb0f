//! The reasons why addresses can't be used, for the log and for `/readyz`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A shorter fault, such as a peer's restart, is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// An address that has not failed for this long is not dialled any more.
const FORGET_AFTER: Duration = Duration::from_secs(30);

/// The most reasons that are logged for one fault.
const REASONS_MAX: usize = 8;

static FAULTS: Mutex<Faults> = Mutex::new(Faults(BTreeMap::new()));

struct Fault {
    since: Instant,
    last: Instant,
    why: String,
    logged: Vec<String>,
}

struct Faults(BTreeMap<String, Fault>);

impl Faults {
    /// Returns `true` if the reason is to be logged now.
    fn note(&mut self, address: &str, why: &str, now: Instant) -> bool {
        self.0.retain(|_, fault| now - fault.last < FORGET_AFTER);
        let new = || Fault { since: now, last: now, why: String::new(), logged: Vec::new() };
        let fault = self.0.entry(address.to_owned()).or_insert_with(new);
        (fault.last, fault.why) = (now, why.to_owned());
        let is_new = fault.logged.len() < REASONS_MAX && !fault.logged.contains(&fault.why);
        let is_due = is_new && now - fault.since >= REPORT_AFTER;
        if is_due {
            fault.logged.push(why.to_owned());
        }
        is_due
    }
}

/// Notes that a connection to an address did not come about, or was refused. Each reason is logged once.
pub fn failed(address: &str, why: &str) {
    super::pass_over(address);
    if FAULTS.lock().note(address, why, Instant::now()) {
        tracing::warn!(address, "cannot reach a node: {why}");
    }
}

/// Ends the fault of an address.
pub fn succeeded(address: &str) {
    if FAULTS.lock().0.remove(address).is_some_and(|fault| !fault.logged.is_empty()) {
        tracing::info!(address, "a node is reached again");
    }
}

/// The addresses whose faults have lasted, each with the last reason.
pub fn faults() -> Vec<(String, String)> {
    let faults = FAULTS.lock();
    let lasting =
        faults.0.iter().filter(|(_, fault)| !fault.logged.is_empty() && fault.last.elapsed() < FORGET_AFTER);
    lasting.map(|(address, fault)| (address.clone(), fault.why.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_of_a_lasting_fault_is_logged_once() {
        let (mut faults, begin) = (Faults(BTreeMap::new()), Instant::now());
        let steps = [
            (0, "refused"),
            (1, "refused"),
            (4, "refused"),
            (5, "certificate"),
            (6, "refused"),
            (99, "refused"),
        ];
        let logged =
            steps.map(|(seconds, why)| faults.note("db:1", why, begin + Duration::from_secs(seconds)));
        assert_eq!(logged, [false, false, true, true, false, false]);
    }
}
