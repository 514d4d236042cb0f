//! The span of time that a chart shows, and a node's samples merged into its steps.

use bytes::Bytes;
use prost::Message;

use super::PERIOD_MS;
use super::archive::SAMPLES_MAX;
use super::sample::Sample;

const POINTS_MAX: u64 = 1_500;
/// Nodes have taken the samples of a period so many milliseconds after its end.
const SETTLED_MS: u64 = 1_500;
/// Neighbouring samples may overlap by so many milliseconds, since two clocks time them.
const OVERLAP_MS: u64 = 1_000;

/// Steps of equal length, in milliseconds since 1970. The last one may be cut short by `until`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Window {
    #[prost(uint64, tag = "1")]
    pub(super) from: u64,
    #[prost(uint64, tag = "2")]
    pub(super) until: u64,
    #[prost(uint64, tag = "3")]
    pub(super) step: u64,
}

/// The samples of one node in one step.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Point {
    /// The step's place in the window.
    #[prost(uint64, tag = "1")]
    pub(super) place: u64,
    /// How many samples were merged.
    #[prost(uint64, tag = "2")]
    pub(super) samples: u64,
    #[prost(message, required, tag = "3")]
    pub(super) sum: Sample,
}

impl Window {
    /// About `points` steps over the `seconds` before `until`, which is in seconds since 1970 and defaults to now.
    ///
    /// # Errors
    /// A number is out of its range.
    pub(crate) fn new(seconds: u64, until: Option<u64>, points: u64, now_ms: u64) -> Result<Window, String> {
        let (least, most) = (PERIOD_MS / 1_000, PERIOD_MS / 1_000 * SAMPLES_MAX as u64);
        if !(least..=most).contains(&seconds) {
            return Err(format!("seconds must be between {least} and {most}"));
        }
        if !(1..=POINTS_MAX).contains(&points) {
            return Err(format!("points must be between 1 and {POINTS_MAX}"));
        }
        let settled = now_ms.saturating_sub(SETTLED_MS);
        let until = until.map_or(settled, |until| until.saturating_mul(1_000).min(settled));
        let until = until / PERIOD_MS * PERIOD_MS;
        let step = (seconds * 1_000).div_ceil(points).next_multiple_of(PERIOD_MS);
        // Steps begin at multiples of their length, so that they keep their values while the window moves.
        let from = until.saturating_sub(seconds * 1_000) / step * step;
        Ok(Window { from, until, step })
    }

    pub(super) fn steps(self) -> u64 {
        self.until.saturating_sub(self.from).div_ceil(self.step.max(1))
    }

    /// The milliseconds of a step.
    pub(super) fn length_of(self, place: u64) -> u64 {
        self.step.min(self.until - self.from - place * self.step)
    }

    /// Merges a node's samples, which come in the order of their numbers. Returns the steps that have any, in order.
    ///
    /// A sample whose time is later than its successor's was taken under a clock that ran ahead. It is shown right
    /// before that successor, so a corrected clock or a time shift neither hides it nor counts a step twice.
    pub(super) fn points(self, samples: &[(u64, Bytes)]) -> Vec<Point> {
        let (mut points, mut next_start) = (Vec::<Point>::new(), u64::MAX);
        for sample in samples.iter().rev().filter_map(|(_, bytes)| Sample::decode(&bytes[..]).ok()) {
            let end =
                if sample.end > next_start.saturating_add(OVERLAP_MS) { next_start } else { sample.end };
            next_start = end.saturating_sub(sample.span);
            // A node that was paused has one long sample. It goes at the end, and the pause stays a gap.
            let middle = end.saturating_sub(sample.span.min(PERIOD_MS) / 2);
            if middle < self.from {
                break;
            }
            if middle >= self.until {
                continue;
            }
            let place = (middle - self.from) / self.step.max(1);
            match points.last_mut() {
                Some(point) if point.place <= place => {
                    point.sum.absorb(&sample);
                    point.samples += 1;
                }
                _ => points.push(Point { place, samples: 1, sum: sample }),
            }
        }
        points.reverse();
        points
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The steps and counts of samples that end at these seconds, each with one statement.
    fn placed(window: Window, ends: &[u64]) -> Vec<(u64, u64)> {
        let sample = |end: &u64| {
            let sample =
                Sample { end: end * 1_000 + 3, span: PERIOD_MS, values: vec![1], ..Sample::default() };
            (0, Bytes::from(sample.encode_to_vec()))
        };
        let samples: Vec<(u64, Bytes)> = ends.iter().map(sample).collect();
        window.points(&samples).iter().map(|point| (point.place, point.sum.values[0])).collect()
    }

    #[test]
    fn a_stop_is_a_gap() {
        let fine = Window::new(60, None, 360, 1_062_000).unwrap();
        assert_eq!((fine.from, fine.until, fine.step, fine.steps()), (1_000_000, 1_060_000, 10_000, 6));
        let ends = [990, 1_000, 1_010, 1_020, 1_050, 1_060, 1_070];
        assert_eq!(placed(fine, &ends), [(0, 1), (1, 1), (4, 1), (5, 1)]);
        assert_eq!(placed(Window::new(60, None, 3, 1_062_000).unwrap(), &ends), [(0, 2), (2, 2)]);
    }

    #[test]
    fn samples_from_the_future_come_before_those_of_the_corrected_clock() {
        let window = Window::new(60, None, 360, 1_062_000).unwrap();
        let ends = [1_010, 9_000_000, 9_000_010, 1_050, 1_060];
        assert_eq!(placed(window, &ends), [(0, 1), (2, 1), (3, 1), (4, 1), (5, 1)]);
    }

    #[test]
    fn a_window_is_bounded() {
        for (seconds, points) in [(0, 10), (90_001, 10), (60, 0), (60, 1_501), (u64::MAX, 1)] {
            assert!(Window::new(seconds, None, points, 1 << 40).is_err());
        }
        assert!(Window::new(90_000, Some(u64::MAX), 1_500, 1 << 40).unwrap().steps() <= 1_501);
        assert_eq!(Window::new(60, Some(0), 6, 1 << 40).unwrap().steps(), 0);
    }
}
