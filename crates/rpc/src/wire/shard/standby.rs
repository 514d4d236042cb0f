//! Wire conversions of versions, and of the requests that change the past.

use meridian_shard::Rewrite;
use meridian_types::{Key, KeyVersion, VersionsPage, VersionsResume};

use super::ts;
use crate::wire::proto::rewrite::{Abandon, How, Ingest, IngestFile, Rewind};
use crate::wire::{each, proto};

impl From<KeyVersion> for proto::KeyVersion {
    fn from(v: KeyVersion) -> Self {
        proto::KeyVersion { key: v.key.into_bytes(), at: v.at.as_nanos(), value: v.value }
    }
}

impl From<proto::KeyVersion> for KeyVersion {
    fn from(v: proto::KeyVersion) -> Self {
        KeyVersion { key: Key::new(v.key), at: ts(v.at), value: v.value }
    }
}

impl From<VersionsResume> for proto::VersionsResume {
    fn from(r: VersionsResume) -> Self {
        proto::VersionsResume { key: r.key.into_bytes(), at: r.at.as_nanos() }
    }
}

impl From<proto::VersionsResume> for VersionsResume {
    fn from(r: proto::VersionsResume) -> Self {
        VersionsResume { key: Key::new(r.key), at: ts(r.at) }
    }
}

impl From<VersionsPage> for proto::VersionsPage {
    fn from(page: VersionsPage) -> Self {
        proto::VersionsPage { versions: each(page.versions), resume: page.resume.map(Into::into) }
    }
}

impl From<proto::VersionsPage> for VersionsPage {
    fn from(page: proto::VersionsPage) -> Self {
        VersionsPage { versions: each(page.versions), resume: page.resume.map(Into::into) }
    }
}

impl From<Rewrite> for How {
    fn from(how: Rewrite) -> Self {
        match how {
            Rewrite::Ingest(versions) => How::Ingest(Ingest { versions: each(versions) }),
            Rewrite::IngestFile { newest, file } => {
                How::IngestFile(IngestFile { newest: newest.as_nanos(), file })
            }
            Rewrite::Rewind { cut, upto, is_full } => {
                How::Rewind(Rewind { cut: cut.as_nanos(), upto: upto.as_nanos(), is_full })
            }
            Rewrite::Reset { cut } => How::Reset(cut.as_nanos()),
            Rewrite::Abandon { at, unread } => How::Abandon(Abandon { at: at.as_nanos(), unread }),
            Rewrite::Clear => How::Clear(proto::Empty {}),
        }
    }
}

impl From<How> for Rewrite {
    fn from(how: How) -> Self {
        match how {
            How::Ingest(m) => Rewrite::Ingest(each(m.versions)),
            How::IngestFile(m) => Rewrite::IngestFile { newest: ts(m.newest), file: m.file },
            How::Rewind(m) => Rewrite::Rewind { cut: ts(m.cut), upto: ts(m.upto), is_full: m.is_full },
            How::Reset(cut) => Rewrite::Reset { cut: ts(cut) },
            How::Abandon(m) => Rewrite::Abandon { at: ts(m.at), unread: m.unread },
            How::Clear(_) => Rewrite::Clear,
        }
    }
}
