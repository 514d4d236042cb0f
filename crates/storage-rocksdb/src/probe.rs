//! A file beside the engine's own, whose writes and reads show how quick the device is.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use parking_lot::Mutex;

const BLOCK: usize = 4_096;

/// The file is written in place and stays open, so a probe needs neither free space nor a free descriptor.
pub(crate) struct Probe {
    path: PathBuf,
    /// The file, and the byte that it was filled with last.
    file: Mutex<Option<(File, u8)>>,
}

impl Probe {
    pub(crate) fn new(path: PathBuf) -> Probe {
        Probe { path, file: Mutex::default() }
    }

    pub(crate) fn run(&self) -> io::Result<()> {
        let mut opened = self.file.lock();
        let (file, fill) = match opened.take() {
            Some(file) => opened.insert(file),
            None => {
                let file =
                    File::options().read(true).write(true).create(true).truncate(false).open(&self.path)?;
                opened.insert((file, 0))
            }
        };
        *fill = fill.wrapping_add(1);
        file.rewind()?;
        file.write_all(&[*fill; BLOCK])?;
        file.sync_data()?;
        // The page is clean after the sync, so the kernel drops it and the read goes to the device.
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(&*file, 0, None, rustix::fs::Advice::DontNeed)?;
        let mut read = [0; BLOCK];
        file.read_exact_at(&mut read, 0)?;
        if read == [*fill; BLOCK] {
            Ok(())
        } else {
            Err(io::Error::other("a probe read other bytes than it wrote"))
        }
    }
}
