//! Statements about backups.

use meridian_catalog::quote_ident;
use meridian_datum::DataType;

use crate::planned::AsOf;

/// What a backup is of, or what is wanted of one, by names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Things {
    /// Everything.
    Cluster,
    /// `DATABASE a, b`
    Databases(Vec<String>),
    /// `TABLE t, s.u`: the parts of each name.
    Tables(Vec<Vec<String>>),
}

impl Things {
    /// The statement that backs them up.
    pub fn backup_text(&self, place: &str, key: Option<&str>) -> String {
        let name = |parts: &Vec<String>| parts.iter().map(|p| quote_ident(p)).collect::<Vec<_>>().join(".");
        let things = match self {
            Things::Cluster => String::new(),
            Things::Databases(names) => {
                format!("DATABASE {} ", names.iter().map(|n| quote_ident(n)).collect::<Vec<_>>().join(", "))
            }
            Things::Tables(names) => {
                format!("TABLE {} ", names.iter().map(name).collect::<Vec<_>>().join(", "))
            }
        };
        let with = key.map(|key| format!(" WITH (key = '{}')", key.replace('\'', "''"))).unwrap_or_default();
        format!("BACKUP {things}INTO '{}'{with}", place.replace('\'', "''"))
    }
}

/// What is done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BackupAction {
    /// `BACKUP ... INTO`
    Write(Things),
    /// `RESTORE ... FROM`
    Restore {
        /// What is wanted.
        things: Things,
        /// `INTO`: the parts of another name.
        name: Option<Vec<String>>,
    },
    /// `UNDROP TABLE`
    Undrop {
        /// The parts of the table's name.
        table: Vec<String>,
        /// `INTO`: those of another name.
        name: Option<Vec<String>>,
    },
    /// `CREATE SCHEDULE`
    Schedule {
        /// Its name.
        name: String,
        /// What the backups are of.
        things: Things,
        /// `EVERY`: how long from one to the next.
        every: String,
        /// `KEEP`: for how long one can go back.
        keep: Option<String>,
    },
    /// `DROP SCHEDULE`
    Unschedule(String),
    /// `SHOW SCHEDULES`
    ListSchedules,
    /// `SHOW BACKUPS IN`
    List,
    /// `SHOW BACKUP IN`
    Show,
    /// `CHECK BACKUP IN`
    Check,
    /// `ALTER BACKUP IN`
    Alter {
        /// The URL of a master key.
        key: String,
        /// `ADD KEY`, or else `DROP KEY`.
        adds: bool,
    },
}

/// A statement about backups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupStatement {
    /// What is done.
    pub action: BackupAction,
    /// The address of the folder; `None` for the cluster's own past (`FROM SYSTEM`).
    pub place: Option<String>,
    /// The moment, where it says one.
    pub as_of: Option<AsOf>,
    /// The URL in `WITH (key = ...)`.
    pub key: Option<String>,
}

impl BackupStatement {
    /// `true` if it names a key that no service guards. Trying it would tell of the files on the node's disk.
    pub fn names_key_file(&self) -> bool {
        let is_in_service = |url: &str| url.starts_with("vault://") || url.starts_with("aws-kms://");
        self.key.as_deref().is_some_and(|url| !is_in_service(url))
    }

    /// The command tag.
    pub fn tag(&self) -> &'static str {
        match self.action {
            BackupAction::Write(_) => "BACKUP",
            BackupAction::Restore { .. } => "RESTORE",
            BackupAction::Undrop { .. } => "UNDROP TABLE",
            BackupAction::Schedule { .. } => "CREATE SCHEDULE",
            BackupAction::Unschedule(_) => "DROP SCHEDULE",
            BackupAction::List | BackupAction::Show | BackupAction::ListSchedules => "SHOW",
            BackupAction::Check => "CHECK",
            BackupAction::Alter { .. } => "ALTER BACKUP",
        }
    }

    /// The columns of its result.
    pub fn columns(&self) -> &'static [(&'static str, DataType)] {
        use DataType::{Int8, Text, TimestampTz};
        match self.action {
            BackupAction::Schedule { .. } | BackupAction::Unschedule(_) | BackupAction::Alter { .. } => &[],
            BackupAction::ListSchedules => &[
                ("name", Text),
                ("statement", Text),
                ("state", Text),
                ("next_run", TimestampTz),
                ("error", Text),
            ],
            BackupAction::Write(_) => &[
                ("job_id", Int8),
                ("backup", Text),
                ("moment", TimestampTz),
                ("kind", Text),
                ("rows_written", Int8),
                ("bytes", Int8),
            ],
            BackupAction::Restore { .. } | BackupAction::Undrop { .. } => {
                &[("job_id", Int8), ("backup", Text), ("moment", TimestampTz), ("rows", Int8)]
            }
            BackupAction::List => &[
                ("backup", Text),
                ("moment", TimestampTz),
                ("kind", Text),
                ("contents", Text),
                ("rows", Int8),
                ("rows_written", Int8),
                ("bytes", Int8),
                ("covers_from", TimestampTz),
            ],
            BackupAction::Show => &[("kind", Text), ("name", Text), ("owner", Text), ("rows", Int8)],
            BackupAction::Check => &[
                ("backup", Text),
                ("moment", TimestampTz),
                ("files", Int8),
                ("rows_written", Int8),
                ("bytes", Int8),
            ],
        }
    }
}
