//! Alerts about single nodes that one gauge decides. The limits are those of deploy/monitoring/alerts.yml.

use super::{Alert, Cause, Survey};

const DAY: u64 = 86_400;

enum Limit {
    Above(u64),
    Below(u64),
}

/// The name of a gauge, the values that raise its alert, and the alert's text.
const LIMITS: &[(&str, Limit, &str)] = &[
    ("certificate_seconds", Limit::Below(14 * DAY), "its certificate ends within 14 days, or has ended"),
    (
        "ca_certificate_seconds",
        Limit::Below(60 * DAY),
        "a certificate authority that it trusts ends within 60 days, or has ended",
    ),
    (
        "revocation_list_seconds",
        Limit::Below(2 * DAY),
        "ca.crl is due for renewal within two days, or overdue",
    ),
    (
        "certificates_stale",
        Limit::Above(0),
        "its certificates or ca.crl are invalid, and the earlier ones apply",
    ),
    (
        "encryption_master_key_fails",
        Limit::Above(0),
        "its master key does not open its data: do not stop it, and read its log",
    ),
    ("encryption_key_age_seconds", Limit::Above(8 * DAY), "it has not begun its weekly data key"),
    (
        "audit_log_delay_seconds",
        Limit::Above(4),
        "its audit log can't be written, so audited statements fail",
    ),
    ("login_services_silent", Limit::Above(0), "a directory or an issuer of tokens does not answer it"),
    ("login_rules_stale", Limit::Above(0), "its rules for clients are invalid, and the earlier ones apply"),
    (
        "odd_copies",
        Limit::Above(0),
        "a scrub has found that one of its replicas differed, and it keeps those rows until an operator drops them",
    ),
    (
        "replicas_without_room",
        Limit::Above(0),
        "a replica can't catch up, because the disk lacks free space of twice the shard's size",
    ),
    ("overloaded", Limit::Above(0), "it is overloaded, and refuses statements"),
];

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for (node, status) in survey.statuses() {
        for (name, limit, text) in LIMITS {
            let is_passed = |(gauge, value): &(String, u64)| match *limit {
                Limit::Above(most) => gauge == name && *value > most,
                Limit::Below(least) => gauge == name && *value < least,
            };
            if status.gauges.iter().any(is_passed) {
                alerts.push(Alert::of_node(node, Cause::GaugeLimit, text));
            }
        }
    }
    alerts
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::NodeStatus;

    use super::*;
    use crate::health::testing::{seen, well};

    #[test]
    fn only_a_certificate_that_ends_soon_has_an_alert() {
        let node = |id, seconds| {
            seen(id, Some(NodeStatus { gauges: vec![("certificate_seconds".to_owned(), seconds)], ..well() }))
        };
        let nodes = [node(1, u64::MAX), node(2, DAY), node(3, 90 * DAY), seen(4, Some(well()))];
        let texts: Vec<String> = alerts(&Survey::of(&nodes)).into_iter().map(|alert| alert.text).collect();
        assert_eq!(texts, ["node 2: its certificate ends within 14 days, or has ended"]);
    }
}
