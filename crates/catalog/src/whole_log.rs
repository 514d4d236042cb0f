//! The logging of all tables of a database, which slots of `wal2json` and `test_decoding` need (docs/decisions/0197).
//!
//! The database's descriptor lists these slots. While it has one, writers and readers see one more publication, which
//! has no name, is in no system catalog, and demands no replica identity.
//!
//! Invariant: a slot is stored before it is listed, and is listed before its first change. So an entry without its slot
//! can be removed at any time.

use std::sync::Arc;

use crate::descriptor::DatabaseDesc;
use crate::hint::{Hint, hint_pairs, index_parameters_text};
use crate::ids::{ObjectId, SchemaId};
use crate::notes::{Notes, Part};
use crate::object::{Changes, Head, PublicationDesc};
use crate::slot::Slot;

/// The name of that publication, which no statement can give to another one.
pub const WHOLE_LOG: &str = "";

const KEY: (Part, Hint) = (Part::Whole, Hint::WholeLog);

/// A slot's name, and its time of creation, which tells it from earlier slots of that name.
pub type LoggedSlot = (String, String);

impl Slot {
    /// Its entry in [`DatabaseDesc::logged_slots`].
    pub fn entry(&self) -> LoggedSlot {
        (self.name.clone(), self.created.as_nanos().to_string())
    }
}

impl DatabaseDesc {
    /// `true` if the changes of all its tables are logged.
    pub fn logs_all_tables(&self) -> bool {
        self.notes.hints.contains_key(&KEY)
    }

    /// The slots that need this.
    pub fn logged_slots(&self) -> Vec<LoggedSlot> {
        hint_pairs(self.notes.hints.get(&KEY))
    }

    /// The descriptor with another list of them.
    pub fn with_logged_slots(&self, slots: &[LoggedSlot]) -> DatabaseDesc {
        let mut next = self.clone();
        next.notes.hints.remove(&KEY);
        next.notes.hints.extend(index_parameters_text(slots).map(|text| (KEY, text)));
        next
    }

    /// The publication that stands for the slots. It has the id of its database.
    pub(crate) fn whole_log(&self) -> Option<Arc<PublicationDesc>> {
        self.logs_all_tables().then(|| {
            let (id, schema) = (ObjectId(self.id.0), SchemaId(self.id.0));
            Arc::new(PublicationDesc {
                head: Head {
                    id,
                    schema,
                    name: WHOLE_LOG.into(),
                    owner: String::new(),
                    notes: Notes::default(),
                },
                all_tables: true,
                tables: Vec::new(),
                schemas: Vec::new(),
                changes: Changes::ALL,
                via_root: false,
                sends_generated: true,
            })
        })
    }
}
