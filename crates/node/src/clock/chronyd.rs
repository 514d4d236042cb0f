//! Asks chronyd how good the clock is that it keeps.
//!
//! The kernel knows the bound that chronyd told it, and not what chronyd has yet to correct, which after an outage of the
//! network can be many times as much. `chronyc tracking` shows both; this is the same question, in the protocol of version 6,
//! which chronyd has answered on the loopback address since 2.2. The questions of `chronyc sources` have the same form.
//!
//! ```text
//!   request  version 6, type 1 (request), 0 0, command 33 (tracking), attempt, sequence, padded to the answer's length
//!   answer   version 6, type 2 (answer), 0 0, command, format 5 (tracking), status 0, ..., sequence, ..., the report
//! ```

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration as StdDuration;

use bytes::Buf;
use meridian_truetime::{ChronyReport, ChronySample};
use meridian_types::{Duration, Leap, Timestamp};
use tokio::net::UdpSocket;

/// Where chronyd answers unless its configuration says otherwise.
pub const DEFAULT_CHRONYD: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 323);

/// Chronyd answers within a fraction of a millisecond, or a packet was lost.
const TIMEOUT: StdDuration = StdDuration::from_millis(50);

const VERSION: u8 = 6;
const REQUEST: u8 = 1;
const ANSWER: u8 = 2;

/// A command, the format of its answer, and the length of that answer.
#[derive(Clone, Copy)]
struct Question {
    command: u16,
    format: u16,
    length: usize,
}

const TRACKING: Question = Question { command: 33, format: 5, length: LENGTH };
const SOURCE_COUNT: Question = Question { command: 14, format: 2, length: 32 };
const SOURCE: Question = Question { command: 15, format: 3, length: 76 };

/// Further sources are not asked for.
const SOURCES_MAX: u32 = 32;

/// Chronyd answers nothing that is longer than its question.
const LENGTH: usize = 104;

/// A client of one chronyd.
#[derive(Debug)]
pub(crate) struct Chronyd {
    address: SocketAddr,
    timeout: StdDuration,
    socket: Option<UdpSocket>,
    sequence: u32,
    /// It has answered before, and the last question has timed out.
    is_late: bool,
}

impl Chronyd {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Chronyd { address, timeout: TIMEOUT, socket: None, sequence: 0, is_late: false }
    }

    /// Its report; `None` where no chronyd answers.
    pub(crate) async fn ask(&mut self) -> Option<ChronyReport> {
        decode_report(&self.put(TRACKING, 0).await?)
    }

    /// The last measurement of each source that has one; `None` unless chronyd answers for all.
    pub(crate) async fn samples(&mut self) -> Option<Vec<ChronySample>> {
        let count = self.put(SOURCE_COUNT, 0).await?.as_slice().get_u32();
        let mut samples = Vec::new();
        for index in 0..count.min(SOURCES_MAX) {
            samples.extend(decode_sample(&self.put(SOURCE, index).await?));
        }
        Some(samples)
    }

    /// True if a chronyd that has answered before was too slow for the last question.
    pub(crate) fn is_late(&self) -> bool {
        self.is_late
    }

    /// The body of the answer.
    async fn put(&mut self, question: Question, index: u32) -> Option<Vec<u8>> {
        let has_answered = self.socket.is_some() || self.is_late;
        let asked = tokio::time::timeout(self.timeout, self.exchange(question, index)).await;
        self.is_late = has_answered && asked.is_err();
        let body = asked.ok().and_then(Result::ok);
        if body.is_none() {
            // A late answer must not be taken for the next one.
            self.socket = None;
        }
        body
    }

    async fn exchange(&mut self, question: Question, index: u32) -> io::Result<Vec<u8>> {
        self.sequence = self.sequence.wrapping_add(1);
        if self.socket.is_none() {
            let any = match self.address {
                SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
                SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
            };
            let socket = UdpSocket::bind(any).await?;
            socket.connect(self.address).await?;
            self.socket = Some(socket);
        }
        let socket = self.socket.as_ref().expect("it was just made");
        socket.send(&request(question, index, self.sequence)).await?;
        let mut answer = [0; 2 * LENGTH];
        let length = socket.recv(&mut answer).await?;
        let body = body_of(&answer[..length], question, self.sequence);
        body.map(<[u8]>::to_vec).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

fn request(question: Question, index: u32, sequence: u32) -> [u8; LENGTH] {
    let mut request = [0; LENGTH];
    request[0] = VERSION;
    request[1] = REQUEST;
    request[4..6].copy_from_slice(&question.command.to_be_bytes());
    request[8..12].copy_from_slice(&sequence.to_be_bytes());
    request[20..24].copy_from_slice(&index.to_be_bytes());
    request
}

/// An answer without its head; `None` where it is another one than was asked for.
fn body_of(mut answer: &[u8], question: Question, sequence: u32) -> Option<&[u8]> {
    if answer.len() < question.length {
        return None;
    }
    let head = (answer.get_u8(), answer.get_u8(), answer.get_u16(), answer.get_u16(), answer.get_u16());
    let status = answer.get_u16();
    answer.advance(6);
    let is_asked_for = answer.get_u32() == sequence;
    answer.advance(8);
    let is_expected = head == (VERSION, ANSWER, 0, question.command, question.format);
    (is_expected && status == 0 && is_asked_for).then_some(answer)
}

/// `None` for a source that has not been measured.
fn decode_sample(mut answer: &[u8]) -> Option<ChronySample> {
    // The address.
    answer.advance(20);
    let interval = Duration::from_secs(1 << answer.get_i16().clamp(0, 24));
    // The stratum, state, mode, flags and reachability.
    answer.advance(5 * 2);
    let age = Some(answer.get_u32()).filter(|age| *age != u32::MAX)?;
    // The offset before chronyd's later corrections.
    answer.advance(4);
    let (offset, error) = (seconds(answer.get_u32())?, seconds(answer.get_u32())?);
    // The age is rounded down.
    Some(ChronySample { offset, error, age: Duration::from_secs(u64::from(age) + 1), interval })
}

fn decode_report(mut answer: &[u8]) -> Option<ChronyReport> {
    let reference = answer.get_u32();
    // The source's address. A reference clock has none, and so no family.
    answer.advance(16);
    let follows_reference_clock = answer.get_u16() == 0;
    // Padding, and the stratum.
    answer.advance(2 + 2);
    let leap = answer.get_u16();
    let (high, low, nanos) = (answer.get_u32(), answer.get_u32(), answer.get_u32());
    // Chronyd puts this where its own time has 32 bits only.
    let high = if high == 0x7fff_ffff { 0 } else { u64::from(high) };
    let updated = ((high << 32) | u64::from(low)).saturating_mul(1_000_000_000).saturating_add(nanos.into());
    let correction = seconds(answer.get_u32())?;
    // The last offset, its mean, frequency, residual frequency and skew.
    answer.advance(5 * 4);
    let root_delay = seconds(answer.get_u32())?;
    let root_dispersion = seconds(answer.get_u32())?;
    Some(ChronyReport {
        reference,
        is_synchronised: leap < 3,
        updated: Timestamp::from_nanos(updated),
        leap: [Leap::None, Leap::Insert, Leap::Delete].get(usize::from(leap)).copied().unwrap_or_default(),
        correction,
        root_delay,
        root_dispersion,
        follows_reference_clock,
        disputed: None,
    })
}

/// The length of a time in chronyd's floating point: an exponent of 7 bits and a coefficient of 25, both of two's complement.
/// Rounded up; `None` where it is beyond all sense.
fn seconds(bits: u32) -> Option<Duration> {
    let exponent = (bits as i32) >> 25;
    let coefficient = ((bits << 7) as i32) >> 7;
    let seconds = f64::from(coefficient.unsigned_abs()) * f64::from(exponent - 25).exp2();
    let nanos = (seconds * 1e9).ceil();
    // Its precision ends at a part in 2^24.
    let rounding = (nanos / 16e6).ceil();
    (nanos < 1e18).then(|| Duration::from_nanos((nanos + rounding) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes as chronyd does, for values that have a short form in binary.
    fn float(coefficient: i32, exponent: i32) -> [u8; 4] {
        (((exponent as u32) << 25) | (coefficient as u32 & 0x01ff_ffff)).to_be_bytes()
    }

    /// An answer in which the clock is 1/512 s off, at a root delay of 1/1024 s and a dispersion of 1/4096 s.
    fn answer(sequence: u32, leap: u16) -> Vec<u8> {
        let mut answer = vec![VERSION, ANSWER, 0, 0];
        answer.extend([TRACKING.command, TRACKING.format, 0, 0, 0, 0].iter().flat_map(|n| n.to_be_bytes()));
        answer.extend(sequence.to_be_bytes());
        answer.extend([0; 8]);
        answer.extend([10, 0, 0, 1]);
        answer.extend([0; 20]);
        answer.extend([0, 2]);
        answer.extend(leap.to_be_bytes());
        answer.extend([0, 1_800_000_000, 5].iter().flat_map(|n: &u32| n.to_be_bytes()));
        answer.extend(float(-(1 << 16), 0));
        answer.extend([0; 20]);
        answer.extend(float(1 << 20, -5));
        answer.extend(float(1 << 20, -7));
        answer.extend([0; 4]);
        answer
    }

    fn decode(answer: &[u8], sequence: u32) -> Option<ChronyReport> {
        decode_report(body_of(answer, TRACKING, sequence)?)
    }

    #[test]
    fn a_source_without_an_address_is_a_reference_clock() {
        let mut answer = answer(7, 0);
        assert!(decode(&answer, 7).unwrap().follows_reference_clock);
        answer[49] = 1;
        assert!(!decode(&answer, 7).unwrap().follows_reference_clock);
    }

    #[test]
    fn a_sample_is_read_if_the_source_has_one() {
        let body = |age: u32| {
            let measured = [[0; 4], float(-30, 25), float(1, 24)].concat();
            [&[0; 20][..], &[0, 6], &[0; 10], &age.to_be_bytes(), &measured].concat()
        };
        let ChronySample { offset, error, age, interval } = decode_sample(&body(9)).unwrap();
        assert_eq!([offset, error, age, interval].map(Duration::as_millis), [30_000, 500, 10_000, 64_000]);
        assert_eq!(decode_sample(&body(u32::MAX)), None);
    }

    #[test]
    fn a_report_is_read_as_chronyd_writes_it() {
        let report = decode(&answer(7, 1), 7).unwrap();
        let about = |d: Duration, ns: u64| (ns..=ns + 2).contains(&d.as_nanos());
        assert!(about(report.correction, 1_953_125), "{report:?}");
        assert!(about(report.root_delay, 976_563), "{report:?}");
        assert!(about(report.root_dispersion, 244_141), "{report:?}");
        assert_eq!(report.updated, Timestamp::from_nanos(1_800_000_000_000_000_005));
        assert_eq!((report.leap, report.is_synchronised), (Leap::Insert, true));
        assert!(!decode(&answer(7, 3), 7).unwrap().is_synchronised);
    }

    #[test]
    fn other_answers_are_none() {
        assert_eq!(decode(&answer(7, 0), 8), None);
        assert_eq!(decode(&answer(7, 0)[..90], 7), None);
        let mut refused = answer(7, 0);
        refused[9] = 2;
        assert_eq!(decode(&refused, 7), None);
    }

    #[tokio::test]
    async fn an_answer_to_another_question_is_none() {
        let server = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = server.local_addr().unwrap();
        let mut chronyd = Chronyd { timeout: StdDuration::from_secs(60), ..Chronyd::new(address) };
        let serve = async {
            for late_by in [1, 0] {
                let mut request = [0; LENGTH];
                let (length, client) = server.recv_from(&mut request).await.unwrap();
                assert_eq!(length, LENGTH);
                let sequence = u32::from_be_bytes(request[8..12].try_into().unwrap());
                server.send_to(&answer(sequence - late_by, 0), client).await.unwrap();
            }
        };
        let ask = async { (chronyd.ask().await, chronyd.ask().await) };
        let ((), (first, second)) = tokio::join!(serve, ask);
        assert_eq!(first, None);
        assert!(second.is_some());
    }
}
