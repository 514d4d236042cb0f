//! Asks chronyd how good the clock is that it keeps.
//!
//! The kernel knows the bound that chronyd told it, and not what chronyd has yet to correct, which after an outage of the
//! network can be many times as much. `chronyc tracking` shows both; this is the same question, in the protocol of version 6,
//! which chronyd has answered on the loopback address since 2.2.
//!
//! ```text
//!   request  version 6, type 1 (request), 0 0, command 33 (tracking), attempt, sequence, padded to the answer's length
//!   answer   version 6, type 2 (answer), 0 0, command, format 5 (tracking), status 0, ..., sequence, ..., the report
//! ```

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration as StdDuration;

use bytes::Buf;
use meridian_truetime::ChronyReport;
use meridian_types::{Duration, Leap, Timestamp};
use tokio::net::UdpSocket;

/// Where chronyd answers unless its configuration says otherwise.
pub const DEFAULT_CHRONYD: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 323);

/// Chronyd answers within a fraction of a millisecond, or a packet was lost.
const TIMEOUT: StdDuration = StdDuration::from_millis(50);

const VERSION: u8 = 6;
const REQUEST: u8 = 1;
const ANSWER: u8 = 2;
const TRACKING: u16 = 33;
const TRACKING_REPORT: u16 = 5;
/// Chronyd answers nothing that is longer than its question.
const LENGTH: usize = 104;

/// A client of one chronyd.
#[derive(Debug)]
pub(crate) struct Chronyd {
    address: SocketAddr,
    timeout: StdDuration,
    socket: Option<UdpSocket>,
    sequence: u32,
}

impl Chronyd {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Chronyd { address, timeout: TIMEOUT, socket: None, sequence: 0 }
    }

    /// Its report; `None` where no chronyd answers.
    pub(crate) async fn ask(&mut self) -> Option<ChronyReport> {
        let asked = tokio::time::timeout(self.timeout, self.exchange()).await;
        let report = asked.ok().and_then(Result::ok);
        if report.is_none() {
            // A late answer must not be taken for the next one.
            self.socket = None;
        }
        report
    }

    async fn exchange(&mut self) -> io::Result<ChronyReport> {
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
        socket.send(&request(self.sequence)).await?;
        let mut answer = [0; 2 * LENGTH];
        let length = socket.recv(&mut answer).await?;
        decode(&answer[..length], self.sequence).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

fn request(sequence: u32) -> [u8; LENGTH] {
    let mut request = [0; LENGTH];
    request[0] = VERSION;
    request[1] = REQUEST;
    request[4..6].copy_from_slice(&TRACKING.to_be_bytes());
    request[8..12].copy_from_slice(&sequence.to_be_bytes());
    request
}

/// Reads an answer; `None` where it is another one than was asked for.
fn decode(mut answer: &[u8], sequence: u32) -> Option<ChronyReport> {
    if answer.len() < LENGTH {
        return None;
    }
    let head = (answer.get_u8(), answer.get_u8(), answer.get_u16(), answer.get_u16(), answer.get_u16());
    let status = answer.get_u16();
    answer.advance(6);
    let is_asked_for = answer.get_u32() == sequence;
    answer.advance(8);
    if head != (VERSION, ANSWER, 0, TRACKING, TRACKING_REPORT) || status != 0 || !is_asked_for {
        return None;
    }
    let reference = answer.get_u32();
    // The source's address, and its stratum.
    answer.advance(20 + 2);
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
        answer.extend([TRACKING, TRACKING_REPORT, 0, 0, 0, 0].iter().flat_map(|n| n.to_be_bytes()));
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
