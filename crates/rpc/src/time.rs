//! Time masters over the network.

use std::time::Duration as StdDuration;

use async_trait::{async_trait, boxed};
use meridian_types::{Duration, Timestamp};
use tonic::transport::Channel;

use crate::dial;
use crate::grpc::tunnels::Connector;
use crate::grpc::{DialError, endpoint};
use crate::security::Security;
use crate::wire::proto;
use crate::wire::proto::time_master_client::TimeMasterClient;

/// A master that takes longer than this is silent: its interval would be wider than is of use.
const POLL_TIMEOUT: StdDuration = StdDuration::from_millis(800);

/// What a time master says: absolute time lies in `[time - uncertainty, time + uncertainty]`, if it tells the truth.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeReading {
    /// Its clock.
    pub time: Timestamp,
    /// Its own error bound.
    pub uncertainty: Duration,
}

/// The reference behind a time master's server.
#[async_trait]
pub trait TimeService: Send + Sync + 'static {
    /// Reads it. A master that stalls answers late; one that does not know the time says why.
    async fn now(&self) -> Result<TimeReading, String>;
}

/// Why a poll has no reading.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("time master {master} did not answer: {detail}")]
pub struct PollError {
    /// Whom we asked.
    pub master: String,
    /// What happened.
    pub detail: String,
}

/// Asks one time master. The connection is made at the first poll and kept.
pub struct TimeClient {
    master: String,
    security: Security,
    client: Option<TimeMasterClient<Channel>>,
}

impl TimeClient {
    /// A client of the master at `host:port`.
    pub fn new(master: &str, security: Security) -> Self {
        TimeClient { master: master.to_owned(), security, client: None }
    }

    /// Where the master is.
    pub fn master(&self) -> &str {
        &self.master
    }

    /// Makes the connection, so that the round trip of the next poll does not pay for it.
    #[boxed]
    pub async fn connect(&mut self) -> Result<(), PollError> {
        if self.client.is_none() {
            let dialling = async {
                let endpoint = endpoint(&self.master, &self.security)?;
                Ok::<_, DialError>(
                    endpoint.connect_with_connector(Connector::new(&self.security, None)).await?,
                )
            };
            let channel = self.bounded(dialling).await?;
            self.client = Some(TimeMasterClient::new(channel));
        }
        Ok(())
    }

    /// Asks for the time. The caller reads its oscillator before and after.
    #[boxed]
    pub async fn poll(&mut self) -> Result<TimeReading, PollError> {
        self.connect().await?;
        let mut client = self.client.clone().expect("connected above");
        let ask = async { Ok::<_, DialError>(client.now(proto::NowRequest {}).await?.into_inner()) };
        match self.bounded(ask).await {
            Ok(reply) => Ok(TimeReading {
                time: Timestamp::from_nanos(reply.time_ns),
                uncertainty: Duration::from_nanos(reply.uncertainty_ns),
            }),
            Err(error) => {
                self.client = None;
                Err(error)
            }
        }
    }

    async fn bounded<T>(&self, step: impl Future<Output = Result<T, DialError>>) -> Result<T, PollError> {
        let failed = |detail: String| {
            dial::pass_over(&self.master);
            PollError { master: self.master.clone(), detail }
        };
        match tokio::time::timeout(POLL_TIMEOUT, step).await {
            Ok(Ok(value)) => Ok(value),
            // A master that does not know the time says why.
            Ok(Err(DialError::Status(status))) => Err(failed(status.message().to_owned())),
            Ok(Err(error)) => Err(failed(error.reason())),
            Err(_) => Err(failed("timed out".to_owned())),
        }
    }
}
