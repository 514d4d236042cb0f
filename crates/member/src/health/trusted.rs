//! A trusted time that lags behind the clock (docs/decisions/0123).

use meridian_types::Duration;

use super::{Alert, Cause, Survey};

/// A smaller lag is made up within about a minute.
const LAG_MAX: Duration = Duration::from_secs(600);

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let lag = survey.statuses().map(|(_, status)| Duration::from_nanos(status.trusted_lag_ns)).max();
    let alert = |lag: Duration| {
        let text = format!(
            "the clock has leapt, or the cluster was off: expiry and garbage collection are {} min behind, and catch \
             up gradually; if the time is right, `meridian clock accept` ends that",
            lag.as_millis() / 60_000
        );
        Alert::of_cluster(Cause::RetentionLags, text)
    };
    lag.filter(|lag| *lag > LAG_MAX).map(alert).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::NodeStatus;

    use super::*;
    use crate::health::testing::{seen, well};

    #[test]
    fn only_a_lag_that_lasts_is_an_alert() {
        let causes = |lag: Duration| -> Vec<Cause> {
            let nodes = [
                seen(1, Some(well())),
                seen(2, Some(NodeStatus { trusted_lag_ns: lag.as_nanos(), ..well() })),
            ];
            alerts(&Survey::of(&nodes)).iter().map(|alert| alert.cause).collect()
        };
        assert_eq!((causes(LAG_MAX), causes(LAG_MAX + LAG_MAX)), (vec![], vec![Cause::RetentionLags]));
    }
}
