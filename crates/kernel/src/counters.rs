//! What a machine counts since its start: time by its crystal, time in suspension, and disruptions by its hypervisor.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::ptr::NonNull;

/// A clock that counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Counter {
    /// The crystal alone, which no daemon bends. It stands still while the machine is suspended.
    Raw,
    /// The same, slewed together with the time of day.
    Monotonic,
    /// [`Counter::Monotonic`] and the time in suspension.
    Boot,
}

impl Counter {
    /// Nanoseconds since the machine's start.
    ///
    /// # Panics
    /// When the kernel lacks the clock: Linux has had them all since 2.6.39.
    #[inline]
    pub fn read(self) -> u64 {
        let id = match self {
            Counter::Raw => libc::CLOCK_MONOTONIC_RAW,
            Counter::Monotonic => libc::CLOCK_MONOTONIC,
            Counter::Boot => libc::CLOCK_BOOTTIME,
        };
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the pointer is to a structure of the kernel's layout that outlives the call.
        let code = unsafe { libc::clock_gettime(id, &raw mut time) };
        assert!(code == 0, "the kernel has no clock {self:?}");
        time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
    }
}

/// Where Linux shows the page in which a hypervisor notes that it disrupted the machine's clocks.
const VMCLOCK: &str = "/dev/vmclock0";
/// "VCLK", the page's first four bytes as a number.
const MAGIC: u32 = 0x4b4c_4356;
/// Where the marker lies in the page.
const MARKER: usize = 16;
/// The part of the page that is mapped.
const LENGTH: usize = 4096;

/// The hypervisor's disruption marker: it changes when the machine was moved to another host or restored from a snapshot.
#[derive(Debug)]
pub struct DisruptionMarker {
    page: NonNull<u8>,
}

// SAFETY: the page is mapped for reading alone, for as long as the value lives.
unsafe impl Send for DisruptionMarker {}
// SAFETY: as above.
unsafe impl Sync for DisruptionMarker {}

impl DisruptionMarker {
    /// The machine's marker.
    ///
    /// # Errors
    /// `NotFound` if the hypervisor has none. Any other error means that there is a device, which can't be used.
    pub fn open() -> io::Result<Self> {
        Self::open_at(Path::new(VMCLOCK))
    }

    fn open_at(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        // SAFETY: a new mapping of a file that is open for reading; the kernel picks the place. It outlives the descriptor.
        let page = unsafe {
            let fd = file.as_raw_fd();
            libc::mmap(std::ptr::null_mut(), LENGTH, libc::PROT_READ, libc::MAP_SHARED, fd, 0)
        };
        let page = NonNull::new(page.cast()).filter(|_| page != libc::MAP_FAILED);
        let marker = DisruptionMarker { page: page.ok_or_else(io::Error::last_os_error)? };
        // SAFETY: the page is mapped and aligned, and longer than four bytes.
        let magic = unsafe { marker.page.cast::<u32>().read_volatile() };
        if u32::from_le(magic) != MAGIC {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the device has no vmclock page"));
        }
        Ok(marker)
    }

    /// Its value, of which only a change means something.
    #[inline]
    pub fn read(&self) -> u64 {
        // SAFETY: the marker is eight aligned bytes within the mapped page.
        unsafe { self.page.add(MARKER).cast::<u64>().read_volatile() }
    }
}

impl Drop for DisruptionMarker {
    fn drop(&mut self) {
        // SAFETY: the mapping is this value's own, and nothing refers to it any more.
        unsafe { libc::munmap(self.page.as_ptr().cast(), LENGTH) };
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, SeekFrom, Write};

    use super::*;

    #[test]
    fn counters_ascend_and_suspension_is_the_difference_of_two() {
        for counter in [Counter::Raw, Counter::Monotonic, Counter::Boot] {
            let first = counter.read();
            assert!(first > 0 && counter.read() >= first);
        }
        let monotonic = Counter::Monotonic.read();
        assert!(Counter::Boot.read() >= monotonic);
    }

    #[test]
    fn a_disruption_changes_the_marker_in_place() {
        let path = std::env::temp_dir().join(format!("meridian-vmclock-{}", std::process::id()));
        let mut file = File::create(&path).unwrap();
        file.set_len(LENGTH as u64).unwrap();
        let refusal = || DisruptionMarker::open_at(&path).unwrap_err().kind();
        assert_eq!(refusal(), io::ErrorKind::InvalidData, "the page lacks the magic number");
        file.write_all(&MAGIC.to_le_bytes()).unwrap();
        let marker = DisruptionMarker::open_at(&path).unwrap();
        assert_eq!(marker.read(), 0);
        file.seek(SeekFrom::Start(MARKER as u64)).unwrap();
        file.write_all(&7u64.to_ne_bytes()).unwrap();
        assert_eq!(marker.read(), 7);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(refusal(), io::ErrorKind::NotFound);
    }
}
