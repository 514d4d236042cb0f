//! Writes PEM files so that a node which reads meanwhile gets the old file or the new one.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::{Result, unusable};

pub(crate) const REPLACED: &str = "replaced";

/// The permissions of a new file.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Private = 0o600,
    Public = 0o644,
}

pub(crate) fn pem(label: &str, der: &[u8]) -> String {
    /// These make a line of 64 characters.
    const LINE_BYTES: usize = 48;
    let lines: Vec<String> = der.chunks(LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// `with_extension` would cut the stem `client.ann`.
pub(crate) fn named(folder: &Path, stem: &str, extension: &str) -> PathBuf {
    folder.join(format!("{stem}.{extension}"))
}

pub(crate) fn make_folder(path: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| unusable(path, error))
}

fn open_new(path: &Path, access: Access) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create_new(true).mode(access as u32).open(path)?;
    // The umask must not close a public file: root's copy on a machine keeps the mode, and the node has to read it. A
    // file system without modes may refuse this.
    file.set_permissions(Permissions::from_mode(access as u32)).ok();
    Ok(file)
}

fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().filter(|folder| folder.is_dir()).unwrap_or(Path::new(".")))?.sync_all()
}

/// Writes a file that must not exist.
pub(crate) fn create(path: &Path, contents: &[u8], access: Access) -> Result<()> {
    let write = || {
        let mut file = open_new(path, access)?;
        file.write_all(contents)?;
        file.sync_all()?;
        sync_folder_of(path)
    };
    write().map_err(|error| unusable(path, error))
}

/// Writes a file. One that exists hands down its owner and permissions, so a service can still read it.
pub(crate) fn replace(path: &Path, contents: &[u8], access: Access) -> Result<()> {
    let draft = path.with_extension(format!("new-{}", std::process::id()));
    let write = || {
        let mut file = open_new(&draft, access)?;
        if let Ok(old) = fs::metadata(path) {
            // Only root may give a file away. Other users keep the narrow permissions of the draft.
            if fchown(&file, Some(old.uid()), Some(old.gid())).is_ok() {
                file.set_permissions(old.permissions())?;
            }
        }
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        sync_folder_of(path)
    };
    write().map_err(|error| {
        fs::remove_file(&draft).ok();
        unusable(path, error)
    })
}

/// Copies a file into the folder `archive`, if it exists. Earlier copies of that name get a number.
pub(crate) fn keep(path: &Path, archive: &Path, name: &str) -> Result<()> {
    let contents = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read.map_err(|error| unusable(path, error))?,
    };
    make_folder(archive)?;
    let copy = archive.join(name);
    if copy.exists() {
        let mut numbered = (1_u64..).map(|number| archive.join(format!("{name}.~{number}~")));
        let free = numbered.find(|path| !path.exists()).expect("a folder has finitely many files");
        fs::rename(&copy, free).map_err(|error| unusable(&copy, error))?;
    }
    create(&copy, &contents, Access::Private)
}

/// The entries of a folder, in the order of their names.
pub(crate) fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let list = || fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>();
    let mut paths = list().map_err(|error| unusable(folder, error))?;
    paths.sort();
    Ok(paths)
}
