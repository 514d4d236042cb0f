//! Functions whose answer lies in the catalog or the session rather than in their arguments.
//!
//! The planner looks a call up with [`lookup_catalog_function`], casts the arguments and keeps the
//! [`CatalogFunction`]; the executor passes it to [`evaluate`] with the snapshot that the statement was planned on and
//! the session as [`SessionInfo`]. A question about a kind of object that this database cannot have gets the answer
//! that PostgreSQL gives when there is no such object.

mod advisory;
mod collation;
mod counts;
mod define;
mod describe;
mod index_upkeep;
mod join_aliases;
mod join_scopes;
mod kinds;
mod logged;
mod partition;
mod privileges;
mod publication;
mod reg;
mod registry;
pub(crate) mod routine;
mod session;
mod signature;
mod signed;
mod size;
mod sort_keys;
mod table_aliases;
#[cfg(test)]
mod tests;
mod text_search;
pub(crate) mod trigger;
mod unqualified;
mod view;
mod visible;

use std::borrow::Cow;

pub use advisory::{AdvisoryAction, AdvisoryCall};
pub(crate) use define::{check_def, index_def};
pub use logged::Speller;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, Datum, Result, SqlError};
pub use privileges::{access_items, access_list_of, has_large_object_privilege};
pub use reg::{in_version, parse_reg, reg_input, reg_output, reg_text, split_name};
pub(crate) use reg::{search_schemas, stored_text};
pub use registry::CatalogFunction;
pub(crate) use session::UTF8;
pub use session::{SYSTEM_USER, SessionInfo, open_path, shows_regions};
pub(crate) use signature::signatures;
pub use signature::{lookup_catalog_function, within_database};
pub use size::{PAGE_BYTES, bytes_per_row, in_pages};
pub(crate) use unqualified::lexeme_length;
pub(crate) use view::{as_view, materialized_def, shown, view_def};

use crate::pg_catalog::descriptions;

/// What a function is evaluated with.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) snapshot: &'a CatalogSnapshot,
    pub(crate) session: &'a dyn SessionInfo,
}

impl Scope<'_> {
    /// The privileges of the current role.
    pub(crate) fn authority(self) -> meridian_catalog::Authority {
        let Scope { snapshot, session } = self;
        meridian_catalog::Authority::of(snapshot, &session.user(), session.database(), session.is_unlisted())
    }
}

/// A stored text as clients see it: relations have their names of the moment.
pub(crate) fn shown_text<'t>(
    text: &'t str,
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
) -> Cow<'t, str> {
    let named =
        meridian_catalog::stored_oids::with_names(text, &|oid, ty| reg_text(oid, ty, snapshot, session));
    meridian_catalog::types::with_bit_strings(text_search::with_unaccent(named, Scope { snapshot, session }))
}

/// Gives a stored expression in PostgreSQL's pretty form. That takes the parser, which the planner has.
pub type Pretty = fn(&str) -> String;

/// An expression in the pretty form, or else as it is stored.
pub(crate) fn in_form(expr: &str, pretty: Option<Pretty>) -> String {
    pretty.map_or_else(|| expr.to_owned(), |pretty| pretty(&meridian_catalog::collation::without_cases(expr)))
}

/// Calls a function. The arguments are of the types that [`lookup_catalog_function`] gave.
pub fn evaluate(
    function: CatalogFunction,
    args: &[Datum],
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
    pretty: Pretty,
) -> Result<Datum> {
    if function.is_strict() && args.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    let plain = snapshot.without_scaffolds();
    let snapshot = plain.as_deref().unwrap_or(snapshot);
    let scope = Scope { snapshot, session };
    use CatalogFunction as F;
    let is_definition =
        matches!(function, F::GetIndexdef | F::GetConstraintdef | F::GetTriggerDef | F::GetArgumentDefault);
    let args = within_database(function, args, snapshot, session.database());
    match evaluate_in(function, &args, scope, pretty)? {
        Datum::Text(text) if is_definition || meridian_catalog::types::has_marks(&text) => {
            Ok(Datum::from(stored_text(&text, scope)))
        }
        value => Ok(value),
    }
}

fn evaluate_in(function: CatalogFunction, args: &[Datum], scope: Scope<'_>, pretty: Pretty) -> Result<Datum> {
    use CatalogFunction as F;
    match function {
        F::NextValue
        | F::CurrentValue
        | F::LastValue
        | F::SetValue
        | F::SequenceLastValue
        | F::BlockingPids
        | F::IsBlockedBy
        | F::CancelBackend
        | F::TerminateBackend
        | F::Notify
        | F::NotificationQueueUsage
        | F::ReceiptOutcome
        | F::TriggerDepth
        | F::InputIsValid
        | F::InputErrorInfo
        | F::ToRegtypemod
        | F::JsonByCasts
        | F::RewrittenTable
        | F::RewriteReason
        | F::Sleep
        | F::ExportSnapshot
        | F::CurrentSnapshot
        | F::CurrentTxidSnapshot
        | F::SleepFor
        | F::SleepUntil
        | F::LoCreateAny
        | F::LoCreate
        | F::LoFromBytea
        | F::LoPut
        | F::LoUnlink
        | F::LoWrite
        | F::LoTruncate
        | F::LoGet
        | F::LoOpen
        | F::LoClose
        | F::LoRead
        | F::LoSeek
        | F::LoSeek64
        | F::LoTell
        | F::LoTell64
        | F::LoPrivilege
        | F::ObjectAccess
        | F::LoDescription
        | F::AdvisoryLock
        | F::AdvisoryLockShared
        | F::AdvisoryXactLock
        | F::AdvisoryXactLockShared
        | F::TryAdvisoryLock
        | F::TryAdvisoryLockShared
        | F::TryAdvisoryXactLock
        | F::TryAdvisoryXactLockShared
        | F::AdvisoryUnlock
        | F::AdvisoryUnlockShared
        | F::AdvisoryUnlockAll
        | F::CreateSlot
        | F::DropSlot
        | F::AdvanceSlot
        | F::AdvanceOrigin
        | F::Scans
        | F::ReturnedRows
        | F::InsertedRows
        | F::UpdatedRows
        | F::DeletedRows
        | F::LiveRows
        | F::DeadRows
        | F::ChangedRows
        | F::LastVacuum
        | F::LastAnalyze
        | F::LastAutoAnalyze
        | F::Commits
        | F::Rollbacks
        | F::ResetCounts
        | F::ResetRelationCounts
        | F::RestoreRelationStats
        | F::UpdateSizes
        | F::RestoreAttributeStats
        | F::ClearRelationStats
        | F::ClearAttributeStats
        | F::ResetSharedCounts
        | F::ResetStatementCounts
        | F::EmitMessage
        | F::StandbyLsn
        | F::StandbyTime
        | F::SystemIdentifier
        | F::DrawTransactionId
        | F::CurrentLsn => Err(SqlError::unsupported("a function that has to be waited for in this place")),
        F::Version
        | F::CurrentDatabase
        | F::GatewayRegion
        | F::DatabaseRegion
        | F::GatewayBuckets
        | F::CurrentSchema
        | F::CurrentSchemas
        | F::CurrentUser
        | F::SessionUser
        | F::SystemUser
        | F::BackendPid
        | F::ServerAddress
        | F::ServerPort
        | F::ClientAddress
        | F::ClientPort
        | F::TransactionId
        | F::AssignedTransactionId
        | F::FullTransactionId
        | F::AssignedFullTransactionId
        | F::ServerStart
        | F::CurrentQuery
        | F::CurrentSetting
        | F::SetConfig
        | F::ListeningChannels
        | F::MergeReceipts
        | F::EncodingToChar
        | F::CharToEncoding
        | F::ClientEncoding
        | F::DatabaseEncoding => session::evaluate(function, args, scope),
        F::CursorKey | F::CursorValue => panic!("the executor knows where cursors stand"),
        F::False => Ok(Datum::Bool(false)),
        F::IsStandby => Ok(Datum::Bool(scope.session.setting("in_hot_standby").is_some_and(|on| on == "on"))),
        F::Never => Ok(Datum::Null),
        F::IsVisible => Ok(Datum::Bool(true)),
        F::CollationIsVisible | F::CollationVersion | F::DatabaseCollationVersion => {
            Ok(collation::evaluate(function, args, scope))
        }
        F::TemporarySchema => {
            let schema = scope.snapshot.schema_by_id(meridian_catalog::SchemaId::TEMPORARY);
            Ok(Datum::Int(schema.map_or(0, |schema| schema.id.oid().into())))
        }
        F::NoPids => Ok(describe::array(DataType::Int4, Vec::new())),
        F::TablespaceLocation | F::RefreshCounts => Ok(Datum::from("")),
        F::ObjectDescription | F::ColumnDescription | F::SharedDescription => {
            Ok(descriptions::evaluate(function, args, scope))
        }
        F::GetExpr => {
            let stored = args[0].expect_str().unwrap_or_default();
            if stored.starts_with("FOR VALUES")
                && let Some(bound) =
                    crate::pg_catalog::partitions::bound_for(args.get(1), scope.snapshot, scope.session)
            {
                return Ok(Datum::from(bound));
            }
            let text = shown_text(stored, scope.snapshot, scope.session);
            let is_pretty = args.get(2).and_then(Datum::expect_bool).unwrap_or(false);
            Ok(Datum::from(in_form(&text, is_pretty.then_some(pretty))))
        }
        F::GetIndexdef | F::GetConstraintdef | F::GetSerialSequence => {
            define::evaluate(function, args, scope, pretty)
        }
        F::GetFunctionResult
        | F::GetFunctionArguments
        | F::GetFunctionIdentity
        | F::GetFunctionDef
        | F::GetFunctionBody
        | F::GetArgumentDefault
        | F::GetStatisticsDef
        | F::GetStatisticsColumns
        | F::GetStatisticsExpressions
        | F::GetTriggerDef => Ok(routine::evaluate(function, args, scope, pretty)),
        F::CheckSchedule => meridian_catalog::Times::parse(args[0].expect_str().unwrap_or_default())
            .map(|_| Datum::Bool(true)),
        F::PublishedTables | F::PublishedColumns | F::PublishedRows | F::IsPublishable | F::ReplicaIndex => {
            publication::evaluate(function, args, scope)
        }
        F::GetPartkeydef
        | F::GetPartitionConstraintdef
        | F::PartitionRoot
        | F::PartitionAncestors
        | F::PartitionTree
        | F::PartitionParents
        | F::PartitionLeaves
        | F::PartitionLevels => partition::evaluate(function, args, scope),
        F::GetViewdef | F::GetRuledef => view::evaluate(function, args, scope),
        F::BaseType => Ok(reg::base_type(&args[0], scope)),
        F::SequenceParameters => describe::sequence_parameters(&args[0], scope),
        F::IdentifyObject | F::ObjectAsAddress => {
            crate::pg_catalog::identity::evaluate(function, args, scope)
        }
        F::TypeNames => Ok(describe::type_names(&args[0], scope)),
        F::GetUserbyid
        | F::FormatType
        | F::RelationFilenode
        | F::RelationIsUpdatable
        | F::ColumnIsUpdatable
        | F::DescribeObject
        | F::IndexColumnProperty => describe::evaluate(function, args, scope),
        F::Summarize | F::Desummarize | F::CleanPendingList => index_upkeep::evaluate(function, args, scope),
        F::TableIsVisible
        | F::TypeIsVisible
        | F::FunctionIsVisible
        | F::OperatorIsVisible
        | F::SearchConfigIsVisible
        | F::SearchDictionaryIsVisible
        | F::StatisticsIsVisible => visible::evaluate(function, args, scope),
        F::AccessDefault
        | F::RowSecurityActive
        | F::TablePrivilege
        | F::AnyColumnPrivilege
        | F::SequencePrivilege
        | F::ColumnPrivilege
        | F::SchemaPrivilege
        | F::DatabasePrivilege
        | F::FunctionPrivilege
        | F::TypePrivilege
        | F::LanguagePrivilege
        | F::TablespacePrivilege
        | F::HasRole => privileges::evaluate(function, args, scope),
        F::RelationSize
        | F::TableSize
        | F::IndexesSize
        | F::TotalRelationSize
        | F::DatabaseSize
        | F::TablespaceSize
        | F::SizeBytes
        | F::SizePretty => size::evaluate(function, args, scope),
        F::ToRegclass
        | F::ToRegtype
        | F::ToRegproc
        | F::ToRegnamespace
        | F::ToRegrole
        | F::RegclassIn
        | F::RegtypeIn
        | F::RegprocIn
        | F::RegnamespaceIn
        | F::RegroleIn
        | F::RegroleOut
        | F::ToRegprocedure
        | F::RegprocedureIn
        | F::RegprocedureOut
        | F::ToRegoper
        | F::RegoperIn
        | F::RegoperOut
        | F::ToRegoperator
        | F::RegoperatorIn
        | F::RegoperatorOut
        | F::ToRegcollation
        | F::RegcollationIn
        | F::RegcollationOut
        | F::RegclassOut
        | F::RegtypeOut
        | F::RegprocOut
        | F::RegnamespaceOut => reg::evaluate(function, args, scope),
    }
}
