//! The view service, which any cluster can be: one transaction on one row for each request.

mod wire;

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_rpc::site::proto::view_request::Wish;
use meridian_rpc::site::proto::{ViewReply, ViewRequest};
use meridian_standby::view::{View, decide};
use meridian_types::{Duration, Gate};
use parking_lot::Mutex;

use crate::roles::eventually;
use crate::{Site, SiteError};

pub(crate) use wire::message;

/// A view counts as used for this long after its last renewal.
const IN_USE_FOR: Duration = Duration::from_secs(300);

/// The longest name of a row or a site.
const NAME_BYTES_MAX: usize = 64;

const START_WITHIN: std::time::Duration = std::time::Duration::from_secs(10);

fn refusal(site: &Site, message: &ViewRequest) -> Option<&'static str> {
    let names = [&message.row, &message.primary, &message.standby];
    if message.number == 0 || names.iter().any(|name| name.is_empty() || name.len() > NAME_BYTES_MAX) {
        Some("the request for a view is malformed")
    } else if site.gateway.site_state().is_some_and(|own| message.row.starts_with(&wire::prefix(&own))) {
        Some("the view service must be a third cluster, not one of the two sites")
    } else {
        None
    }
}

/// Answers with the committed row, which is empty if there is none.
pub(crate) async fn handle(site: &Site, message: ViewRequest) -> Result<ViewReply, SiteError> {
    if let Some(refusal) = refusal(site, &message) {
        return Ok(ViewReply { refusal: refusal.into(), view: Bytes::new() });
    }
    // Only an enrolment creates a row, so renewals need not wait for a starting node to learn the cluster's version.
    let is_enrolment = matches!(message.wish, Some(Wish::Enrol(_)));
    if is_enrolment && !eventually(START_WITHIN, || site.version.has(Gate::Standby)).await {
        return Err(SiteError::Refused("the view service must finish its start or its upgrade first".into()));
    }
    let key = SystemKey::View(message.row.clone()).encode();
    let request = wire::request(message);
    let answer = Mutex::new(Bytes::new());
    let change = |mut stored: Vec<Option<Bytes>>| -> Result<Vec<KvWrite>, KvError> {
        let stored = stored.pop().flatten();
        let malformed = || KvError::Internal { detail: "the record of a view is malformed".into() };
        let row = stored.as_deref().map(|bytes| View::decode(bytes).ok_or_else(malformed)).transpose()?;
        let value = decide(row, &request, site.gateway.now()?).map(|view| view.encode());
        *answer.lock() = value.clone().unwrap_or_default();
        Ok(if value == stored { Vec::new() } else { vec![KvWrite { key: key.clone(), value }] })
    };
    site.gateway.update(vec![key.clone()], change).await?;
    Ok(ViewReply { refusal: String::new(), view: answer.into_inner() })
}

impl Site {
    /// True if a pair has used this view service in the last five minutes. Rows outlive their pairs, so older ones do
    /// not count.
    ///
    /// # Errors
    /// The system shard can't be read.
    pub async fn is_arbiter(&self) -> Result<bool, KvError> {
        let since = self.gateway.now()?.earliest().saturating_sub(IN_USE_FOR);
        let is_in_use = |view: View| !view.is_dissolved && view.renewed >= since;
        let strong = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let (txn, mut rest) = (self.gateway.begin_read_only(strong), Some(SystemKey::views()));
        while let Some(span) = rest {
            let page =
                txn.scan(ScanRequest { span, reverse: false, limit: 100, locking: Locking::SHARED }).await?;
            if page.rows.into_iter().any(|(_, row)| View::decode(&row).is_some_and(is_in_use)) {
                return Ok(true);
            }
            rest = page.resume;
        }
        Ok(false)
    }
}
