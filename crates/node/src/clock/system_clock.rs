//! The machine's own clock as a source of time, as far as its error is known.

use std::net::SocketAddr;
use std::time::{Duration as StdDuration, Instant};

use async_trait::async_trait;
use meridian_rpc::{PollError, TimeReading, TimeService};
use meridian_truetime::{ChronyReport, ChronySample, SystemClock, Unbounded};
use meridian_types::{Duration, TtInterval};

use crate::TimeMaster;
use crate::clock::chronyd::Chronyd;
use crate::clock::oscillator::Breaks;

/// A report of chronyd is used for this long: its bound still holds then, since the clock only gets closer meanwhile.
const REPORT_REUSE: StdDuration = StdDuration::from_millis(150);

/// Chronyd measures its sources at most about this often.
const SAMPLES_REUSE: StdDuration = StdDuration::from_secs(1);

/// The kernel's clock, which a daemon on this machine disciplines, with the bound of its error.
#[derive(Debug)]
pub struct KernelClock {
    judge: SystemClock,
    chronyd: Chronyd,
    report: Option<(Instant, ChronyReport)>,
    samples: Vec<ChronySample>,
    samples_asked: Option<Instant>,
    breaks: Breaks,
}

impl KernelClock {
    /// The clock of a machine whose chronyd, if it has one, answers at `chronyd`. `assumed` is what the operator says that
    /// the clock's error never exceeds.
    pub fn new(chronyd: SocketAddr, assumed: Option<Duration>) -> Self {
        KernelClock {
            judge: SystemClock::new(assumed),
            chronyd: Chronyd::new(chronyd),
            report: None,
            samples: Vec::new(),
            samples_asked: None,
            breaks: Breaks::new(),
        }
    }
}

#[async_trait]
impl TimeMaster for KernelClock {
    fn name(&self) -> String {
        "system".to_owned()
    }

    async fn connect(&mut self) -> Result<(), PollError> {
        if self.report.is_none_or(|(asked, _)| asked.elapsed() > REPORT_REUSE) {
            if self.samples_asked.is_none_or(|asked| asked.elapsed() > SAMPLES_REUSE) {
                self.samples_asked = Some(Instant::now());
                // A lost answer must not end a dispute.
                if let Some(samples) = self.chronyd.samples().await {
                    self.samples = samples;
                }
            }
            let asked = Instant::now();
            self.report =
                self.chronyd.ask().await.map(|report| (asked, report.checked_against(&self.samples)));
        }
        Ok(())
    }

    fn advice(&self) -> Option<String> {
        self.report?.1.advice()
    }

    async fn poll(&mut self) -> Result<TtInterval, PollError> {
        let master = self.name();
        let failed = |detail: String| PollError { master: master.clone(), detail };
        let reading = meridian_kernel::clock::read().map_err(|error| failed(format!("adjtimex: {error}")))?;
        if self.breaks.take() {
            self.judge.disrupt(&reading);
        }
        let report = self.report.as_ref().map(|(_, report)| report);
        self.judge.bound(&reading, report).map_err(|why| match why {
            Unbounded::CorrectionUnknown if self.chronyd.is_late() => {
                failed("chronyd answers too late: the machine may be overloaded".to_owned())
            }
            why => failed(why.to_string()),
        })
    }
}

/// A time master that serves the machine's clock while its error is known, and says nothing else.
#[derive(Debug)]
pub struct CheckedMaster {
    /// The clock, and why it had no time when it was last asked.
    clock: tokio::sync::Mutex<(KernelClock, Option<String>)>,
    uncertainty_min: Duration,
}

impl CheckedMaster {
    /// A master that never claims to be better than `uncertainty_min`.
    pub fn new(clock: KernelClock, uncertainty_min: Duration) -> Self {
        CheckedMaster { clock: tokio::sync::Mutex::new((clock, Some(String::new()))), uncertainty_min }
    }
}

#[async_trait]
impl TimeService for CheckedMaster {
    async fn now(&self) -> Result<TimeReading, String> {
        let mut state = self.clock.lock().await;
        let (clock, silent) = &mut *state;
        clock.connect().await.map_err(|error| error.detail)?;
        let polled = clock.poll().await;
        match polled {
            Ok(answer) => {
                if let Some(advice) = clock.advice() {
                    if silent.replace(advice.clone()).is_none_or(|told| told.is_empty()) {
                        tracing::error!(advice, "the machine's clock is far off");
                    }
                } else if silent.take().is_some() {
                    tracing::info!(error_max = ?answer.epsilon(), "the machine's clock is known well enough to be served");
                }
                let time = answer.midpoint();
                Ok(TimeReading { time, uncertainty: answer.epsilon().max(self.uncertainty_min) })
            }
            Err(PollError { detail, .. }) => {
                if silent.as_ref() != Some(&detail) {
                    tracing::error!(why = detail, "no time is served");
                    *silent = Some(detail.clone());
                }
                Err(detail)
            }
        }
    }
}
