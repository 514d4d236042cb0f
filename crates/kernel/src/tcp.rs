//! What the kernel knows of a TCP connection's other end.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

/// How well the peer answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Silence {
    /// How often the same data, or the question whether the peer can take more, was sent in vain since its last
    /// acknowledgement. A peer that reads nothing but lives acknowledges, so that this stays near 0.
    pub attempts: u8,
    /// How long ago the last acknowledgement came.
    pub since: Duration,
}

/// Asks for the state of a TCP socket.
///
/// # Errors
/// It is no TCP socket.
pub fn silence(socket: BorrowedFd<'_>) -> io::Result<Silence> {
    let info = info(socket)?;
    Ok(Silence {
        attempts: info.tcpi_retransmits.saturating_add(info.tcpi_probes),
        since: Duration::from_millis(info.tcpi_last_ack_recv.into()),
    })
}

/// How the packets of this end fare.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sending {
    /// The segments that were sent again, since the connection began.
    pub resent: u32,
    /// The segments that await their acknowledgement.
    pub unacknowledged: u32,
    /// The payload of a full segment.
    pub segment_bytes: usize,
    /// The smoothed round trip.
    pub round_trip: Duration,
}

/// Asks how a TCP socket's packets fare.
///
/// # Errors
/// It is no TCP socket.
pub fn sending(socket: BorrowedFd<'_>) -> io::Result<Sending> {
    let info = info(socket)?;
    Ok(Sending {
        resent: info.tcpi_total_retrans,
        unacknowledged: info.tcpi_unacked,
        segment_bytes: info.tcpi_snd_mss as usize,
        round_trip: Duration::from_micros(info.tcpi_rtt.into()),
    })
}

fn info(socket: BorrowedFd<'_>) -> io::Result<libc::tcp_info> {
    // SAFETY: `tcp_info` is a C structure of integers, for which all zeroes is a value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut size = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).expect("it is a small structure");
    // SAFETY: the kernel writes no more than `size` bytes to the structure, which is as large and outlives the call.
    let code = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut size,
        )
    };
    if code < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(info)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn a_peer_that_answers_is_not_silent() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        let mut client = TcpStream::connect(listener.local_addr().expect("it is bound")).expect("it listens");
        let (mut server, _) = listener.accept().expect("a client has come");
        server.write_all(b"x").expect("the client is there");
        client.read_exact(&mut [0]).expect("a byte was sent");
        assert_eq!(silence(server.as_fd()).expect("it is a TCP socket").attempts, 0);
        let file = std::fs::File::open("/dev/null").expect("Linux has it");
        assert!(silence(file.as_fd()).is_err(), "a file is no socket");
    }
}
