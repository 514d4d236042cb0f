//! `transaction_timeout` ends a session whose transaction takes too long, whether it works, waits or is idle.

use std::time::Duration;

use tokio::task::JoinHandle;

use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

/// Ends the session unless it is dropped first, together with its transaction.
pub(crate) struct Timer(JoinHandle<()>);

impl Drop for Timer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Session {
    /// Starts or stops the timer of the open transaction, before a statement or a wait for the client. As in PostgreSQL,
    /// a running timer ignores a new value other than 0.
    pub fn time_transaction(&mut self) {
        if let Some(t) = self.txn.open_mut() {
            set_timer(&self.client, t);
        }
    }
}

fn set_timer(client: &Client, t: &mut Txn) {
    let Some(timeout) = client.settings.effective().transaction_timeout else {
        t.timer = None;
        return;
    };
    if t.timer.is_none() {
        // A transparent retry gets only the time that the earlier attempts have left.
        let spent = if t.retries() > 0 { client.shared.clock.now() - t.started } else { 0 };
        let left = timeout.saturating_sub(Duration::from_micros(spent.try_into().unwrap_or(0)));
        let (end, cancel) = (tokio::time::sleep(left), client.cancel.clone());
        t.timer = Some(Timer(tokio::spawn(async move {
            end.await;
            cancel.time_transaction_out();
        })));
    }
}
