//! What the kernel says of its time of day.
//!
//! A daemon that disciplines the clock tells the kernel how far off it may be; the kernel widens that bound by its drift
//! tolerance once a second until the daemon speaks again. `adjtimex` answers all of it at once. This module only reads:
//! not every daemon tells the kernel a bound that was measured, and `meridian_truetime::bound` judges that.

use std::io;

use meridian_types::{Duration, KernelReading, Leap, Timestamp};

/// Reads the clock.
///
/// # Errors
/// The call was refused.
pub fn read() -> io::Result<KernelReading> {
    // What adjtime(3) has left to do is asked for by a mode of its own, which changes nothing.
    let (_, pending) = adjtimex(libc::ADJ_OFFSET_SS_READ)?;
    let (code, state) = adjtimex(0)?;
    Ok(interpret(code, &state, pending.offset))
}

fn adjtimex(modes: libc::c_uint) -> io::Result<(libc::c_int, libc::timex)> {
    // SAFETY: `timex` is a C structure of integers and arrays of integers, for which all zeroes is a value.
    let mut state: libc::timex = unsafe { std::mem::zeroed() };
    state.modes = modes;
    // SAFETY: the pointer is to a structure of the kernel's layout that outlives the call; both modes in use only read.
    let code = unsafe { libc::adjtimex(&raw mut state) };
    if code < 0 { Err(io::Error::last_os_error()) } else { Ok((code, state)) }
}

/// What the kernel's answer means. `pending` are the microseconds that adjtime(3) has yet to correct.
fn interpret(code: libc::c_int, state: &libc::timex, pending: i64) -> KernelReading {
    let has = |flag: libc::c_int| state.status & flag != 0;
    let whole = |n: i64| u64::try_from(n).unwrap_or_default();
    // Nanoseconds or microseconds, as the status tells; offsets alike.
    let unit = if has(libc::STA_NANO) { 1 } else { 1_000 };
    let time = whole(state.time.tv_sec) * 1_000_000_000 + whole(state.time.tv_usec) * unit;
    // The bound grows in steps of a second: up to one step is still to come. The tolerance is in 2^-16 ppm.
    let tolerance_ppm = whole(state.tolerance).div_ceil(1 << 16);
    let step = Duration::from_nanos(tolerance_ppm * 1_000);
    let slewing = Duration::from_nanos(state.offset.unsigned_abs().saturating_mul(unit));
    KernelReading {
        time: Timestamp::from_nanos(time),
        error_max: Duration::from_micros(whole(state.maxerror)) + step,
        error_estimated: Duration::from_micros(whole(state.esterror)),
        correction: slewing + Duration::from_micros(pending.unsigned_abs()),
        is_steered_by_kernel: has(libc::STA_PLL) || has(libc::STA_FLL),
        // The code tells, not the status: while the second is being inserted the time reads 23:59:59 once more, and
        // nothing is left to announce.
        leap: match code {
            libc::TIME_INS => Leap::Insert,
            libc::TIME_DEL => Leap::Delete,
            _ => Leap::None,
        },
        is_synchronised: code != libc::TIME_ERROR && !has(libc::STA_UNSYNC) && !has(libc::STA_CLOCKERR),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(status: libc::c_int) -> libc::timex {
        // SAFETY: as in `adjtimex`.
        let mut state: libc::timex = unsafe { std::mem::zeroed() };
        state.status = status;
        state.time.tv_sec = 1_800_000_000;
        state.time.tv_usec = 250_000;
        state.maxerror = 1_500;
        state.esterror = 40;
        state.offset = -70;
        state.tolerance = 500 << 16;
        state
    }

    #[test]
    fn the_bound_holds_until_the_kernel_raises_it() {
        let reading = interpret(libc::TIME_OK, &state(libc::STA_PLL), 0);
        assert!(reading.is_synchronised && reading.is_steered_by_kernel);
        assert_eq!(reading.time, Timestamp::from_nanos(1_800_000_000_250_000_000));
        assert_eq!(reading.error_max, Duration::from_micros(2_000));
        assert_eq!(reading.error_estimated, Duration::from_micros(40));
    }

    #[test]
    fn all_that_is_left_to_correct_counts() {
        assert_eq!(interpret(libc::TIME_OK, &state(0), -30).correction, Duration::from_micros(100));
        let nanos = interpret(libc::TIME_OK, &state(libc::STA_NANO), 0);
        assert_eq!(nanos.correction, Duration::from_nanos(70));
        assert_eq!(nanos.time, Timestamp::from_nanos(1_800_000_000_000_250_000));
    }

    #[test]
    fn a_clock_that_no_daemon_disciplines_is_not_synchronised() {
        let synchronised = |code, status| interpret(code, &state(status), 0).is_synchronised;
        assert!(!synchronised(libc::TIME_ERROR, libc::STA_PLL));
        assert!(!synchronised(libc::TIME_OK, libc::STA_UNSYNC));
        assert!(!synchronised(libc::TIME_OK, libc::STA_CLOCKERR));
    }

    #[test]
    fn a_leap_second_is_announced_until_it_begins() {
        let leap = |code| interpret(code, &state(libc::STA_INS), 0).leap;
        assert_eq!(leap(libc::TIME_INS), Leap::Insert);
        assert_eq!(leap(libc::TIME_DEL), Leap::Delete);
        assert_eq!([leap(libc::TIME_OOP), leap(libc::TIME_WAIT), leap(libc::TIME_OK)], [Leap::None; 3]);
    }

    #[test]
    fn the_call_reads_this_machine() {
        let reading = read().expect("reading is allowed to all");
        assert!(reading.time > Timestamp::from_nanos(1_700_000_000_000_000_000));
    }
}
