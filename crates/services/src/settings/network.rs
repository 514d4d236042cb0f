//! How long a client may be silent on the network before it counts as gone.

use std::time::Duration;

use super::value::{self, Unit};

/// The settings that concern the client's connection. A duration or count of zero stands for the operating system's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NetworkSettings {
    /// `tcp_keepalives_idle`: a silent client is asked whether it lives after this time.
    pub keepalive_idle: Duration,
    /// `tcp_keepalives_interval`: the time between two such questions.
    pub keepalive_interval: Duration,
    /// `tcp_keepalives_count`: so many questions without an answer end the connection.
    pub keepalive_count: u32,
    /// `tcp_user_timeout`: how long data may stay unacknowledged.
    pub user_timeout: Duration,
    /// `client_connection_check_interval`: how long a statement may go on whose client has left; `None` until its end.
    pub check_interval: Option<Duration>,
}

impl NetworkSettings {
    /// From the values of the settings.
    pub(super) fn read(value: impl Fn(&'static str) -> std::sync::Arc<str>) -> Self {
        let number = |name, unit| {
            let number = value::parse_int(&value(name), unit).unwrap_or(0);
            u64::try_from(number).unwrap_or(0)
        };
        let check = Duration::from_millis(number("client_connection_check_interval", Unit::Milliseconds));
        NetworkSettings {
            keepalive_idle: Duration::from_secs(number("tcp_keepalives_idle", Unit::Seconds)),
            keepalive_interval: Duration::from_secs(number("tcp_keepalives_interval", Unit::Seconds)),
            keepalive_count: u32::try_from(number("tcp_keepalives_count", Unit::None)).unwrap_or(0),
            user_timeout: Duration::from_millis(number("tcp_user_timeout", Unit::Milliseconds)),
            check_interval: (!check.is_zero()).then_some(check),
        }
    }
}
