//! Finds the certificates that an authority has issued, and issues them again.

use std::path::{Path, PathBuf};

use x509_parser::certificate::X509Certificate;

use crate::authority::CERTIFICATE;
use crate::certificate::{parse, read_bundle, read_first};
use crate::files::{REPLACED, entries, named};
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

    /// The replaced certificates of the same holders that are still valid. A holder may never have got a later one.
    ///
    /// # Errors
    /// A file can't be read.
    pub fn valid_predecessors(&self, certificates: &[PathBuf]) -> Result<Vec<PathBuf>> {
        let (archive, revoked) = (self.folder.join(REPLACED), self.lists()?.revoked);
        let (mut holders, mut paths) = (Vec::<Holder>::new(), Vec::<PathBuf>::new());
        if !archive.is_dir() {
            return Ok(paths);
        }
        for path in certificates {
            for der in read_bundle(path)? {
                holders.extend(Holder::of(&parse(path, &der)?));
            }
        }
        for entry in entries(&archive)? {
            paths.extend(if entry.is_dir() { entries(&entry)? } else { vec![entry] });
        }
        // A machine's folder goes by its first name. Its other names, such as a balancer's, come and go.
        let is_same = |path: &Path, old: &Holder, holder: &Holder| match (old, holder) {
            (Holder::Node(a), Holder::Node(b)) if path.parent() != Some(archive.as_path()) => {
                a.first() == b.first()
            }
            _ => old == holder,
        };
        let is_valid = |path: &Path, certificate: &X509Certificate<'_>| {
            Holder::of(certificate)
                .is_some_and(|old| holders.iter().any(|holder| is_same(path, &old, holder)))
                && self.has_issued(certificate)
                && certificate.validity().is_valid()
                && !revoked.contains_key(&certificate.serial.to_bytes_be())
        };
        paths.retain(|path| {
            read_first(path)
                .is_ok_and(|der| parse(path, &der).is_ok_and(|old| is_valid(path.as_path(), &old)))
        });
        Ok(paths)
    }

    /// Gives each certificate of this authority, in its folder and in those of the machines, a successor with a new key.
    /// Returns their paths.
    ///
    /// # Errors
    /// The authority has expired, or a file can't be read or written.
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
