//! The metadata of a large object.

use bytes::Bytes;
use meridian_catalog::{AccessList, Authority, Grant, Privileges, RoleId, Securable};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::JobId;
use prost::Message;

/// The head of a large object. Every change of the object locks it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    pub(super) owner: RoleId,
    /// `None` until the first GRANT or REVOKE.
    pub(super) grants: Option<AccessList>,
    /// Invariant: no page has bytes beyond it. Missing bytes before it read as zeros.
    pub(super) size: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(uint32, tag = "1")]
    owner: u32,
    #[prost(int64, tag = "2")]
    size: i64,
    #[prost(bool, tag = "3")]
    has_grants: bool,
    /// Four numbers for each: grantee, grantor, privileges, grant options.
    #[prost(uint32, repeated, tag = "4")]
    grants: Vec<u32>,
    /// The restore that wrote the object. Every later change drops this mark, and the restore then leaves it alone.
    #[prost(uint64, optional, tag = "135")]
    restore: Option<u64>,
}

impl Head {
    /// Reads a stored head.
    ///
    /// # Errors
    /// XX001.
    pub fn decode(bytes: &[u8]) -> Result<Head> {
        let record = Record::decode(bytes).map_err(|e| {
            SqlError::new(SqlState::DATA_CORRUPTED, format!("a large object can't be read: {e}"))
        })?;
        let grant = |n: &[u32]| Grant {
            to: RoleId(n[0]),
            by: RoleId(n[1]),
            privileges: Privileges(n[2]),
            options: Privileges(n[3]),
        };
        let grants =
            record.has_grants.then(|| AccessList(record.grants.chunks_exact(4).map(grant).collect()));
        Ok(Head { owner: RoleId(record.owner), grants, size: record.size })
    }

    /// The head of an object that ends with a page of `bytes` bytes.
    pub fn up_to(owner: RoleId, page: i64, bytes: usize) -> Head {
        Head { owner, grants: None, size: page * super::PAGE + bytes as i64 }
    }

    /// The bytes to store.
    pub fn encode(&self) -> Bytes {
        self.record().encode_to_vec().into()
    }

    /// The bytes for a restore to store, with the mark of its job.
    pub fn encode_marked(&self, job: JobId) -> Bytes {
        Record { restore: Some(job.get()), ..self.record() }.encode_to_vec().into()
    }

    /// `true` if this restore wrote the stored head, and the object has not changed since.
    pub fn is_marked(stored: &[u8], job: JobId) -> bool {
        Record::decode(stored).is_ok_and(|record| record.restore == Some(job.get()))
    }

    fn record(&self) -> Record {
        let grants = self.grants.iter().flat_map(|list| &list.0);
        let grants = grants.flat_map(|g| [g.to.0, g.by.0, g.privileges.0, g.options.0]).collect();
        let has_grants = self.grants.is_some();
        Record { owner: self.owner.0, size: self.size, has_grants, grants, restore: None }
    }

    /// Gives its roles the ids of another cluster. A role without one loses its grants, and `heir` gets what it owned.
    pub fn renumber(&mut self, id_of: impl Fn(RoleId) -> Option<RoleId>, heir: RoleId) {
        let (old, new) = (self.owner, id_of(self.owner).unwrap_or(heir));
        let id_of = |role| if role == old { Some(new) } else { id_of(role) };
        if let Some(list) = &mut self.grants {
            list.0 = list
                .0
                .iter()
                .filter_map(|g| Some(Grant { to: id_of(g.to)?, by: id_of(g.by)?, ..*g }))
                .collect();
        }
        self.owner = new;
    }

    pub(super) fn give_to(&mut self, owner: RoleId) {
        self.grants = self.grants.as_ref().map(|list| list.of_new_owner(self.owner, owner));
        self.owner = owner;
    }

    pub(super) fn list(&self) -> AccessList {
        self.grants.clone().unwrap_or_else(|| Securable::LargeObject.default_list(self.owner))
    }

    pub(super) fn allows(&self, who: &Authority) -> Privileges {
        if who.is_superuser() {
            return Securable::LargeObject.all();
        }
        let own = self.list().0.into_iter().filter(|g| g.to == RoleId::PUBLIC || who.is_member(g.to));
        own.fold(Privileges::NONE, |all, g| all.and(g.privileges))
    }
}
