//! Finds the certificates that an authority has issued, and issues them again.

use std::path::{Path, PathBuf};

use crate::authority::CERTIFICATE;
use crate::certificate::{parse, read_first};
use crate::files::{entries, named};
use crate::{Authority, Holder, Result};

impl Authority {
    /// The folders that [`Authority::equip`] has made. One with another authority's certificate is left alone.
    pub(crate) fn machines(&self) -> Result<Vec<PathBuf>> {
        let is_own = |folder: &Path| {
            let path = folder.join("node.crt");
            read_first(&path).is_ok_and(|der| parse(&path, &der).is_ok_and(|node| self.has_issued(&node)))
        };
        let mut folders = entries(&self.folder)?;
        folders.retain(|folder| folder.join(CERTIFICATE).is_file() && is_own(folder));
        Ok(folders)
    }

    /// Gives each certificate of this authority, in its folder and in those of the machines, a successor with a new key.
    /// Returns their paths.
    ///
    /// # Errors
    /// A file can't be read or written.
    pub fn renew(&self, days: u32) -> Result<Vec<PathBuf>> {
        let (revoked, machines) = (self.lists()?.revoked, self.machines()?);
        let mut due = Vec::new();
        for folder in std::iter::once(&self.folder).chain(&machines) {
            for path in
                entries(folder)?.into_iter().filter(|path| path.extension().is_some_and(|e| e == "crt"))
            {
                let der = read_first(&path)?;
                let certificate = parse(&path, &der)?;
                let is_valid =
                    self.has_issued(&certificate) && !revoked.contains_key(&certificate.serial.to_bytes_be());
                // A file under another name is a copy.
                let is_in_place = |holder: &Holder| named(folder, &holder.stem(), "crt") == path;
                let holder = Holder::of(&certificate).filter(|holder| is_valid && is_in_place(holder));
                due.extend(holder.map(|holder| (folder, holder)));
            }
        }
        machines.iter().try_for_each(|machine| self.share_trust(machine))?;
        due.into_iter().map(|(folder, holder)| self.issue_into(folder, &holder, days)).collect()
    }
}
