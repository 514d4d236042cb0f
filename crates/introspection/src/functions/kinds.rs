//! The properties of catalog functions that decide who evaluates them, and when.

use meridian_datum::{DataType, Datum, Field, RecordValue};

use super::CatalogFunction;
use super::signature::R;
use crate::AdvisoryCall;

impl CatalogFunction {
    /// The type of the result.
    pub fn result_type(self) -> DataType {
        use CatalogFunction as F;
        use DataType::{Bool, Int8, Name, Oid, Text};
        let (names, types) = match self {
            F::IdentifyObject => ("type schema name identity", vec![Text; 4]),
            F::ObjectAsAddress => {
                ("type object_names object_args", vec![Text, DataType::array(Text), DataType::array(Text)])
            }
            F::InputErrorInfo => ("message detail hint sql_error_code", vec![Text; 4]),
            F::CreateSlot => ("slot_name lsn", vec![Name, R::Lsn.data_type()]),
            F::AdvanceSlot => ("slot_name end_lsn", vec![Name, R::Lsn.data_type()]),
            F::SequenceParameters => (
                "start_value minimum_value maximum_value increment cycle_option cache_size data_type",
                vec![Int8, Int8, Int8, Int8, Bool, Int8, Oid],
            ),
            _ => return self.result().data_type(),
        };
        DataType::record_of(names.split(' ').zip(types).map(|(name, ty)| Field::new(name, ty)).collect())
    }

    /// The result of a function that returns a record. It carries its type, which a parameter of type `record` would lose.
    pub fn record(self, fields: Vec<Datum>) -> Datum {
        Datum::Record(RecordValue::of_type(fields, self.result_type()))
    }

    /// Whether every call may give another value or has an effect.
    pub fn is_volatile(self) -> bool {
        matches!(self, CatalogFunction::SetConfig) || self.is_awaited()
    }

    /// Whether its answer takes time, since it lies in the store or at other sessions, or is a step of a sequence: the executor
    /// asks for it before it evaluates the expression.
    pub fn is_awaited(self) -> bool {
        use CatalogFunction as F;
        self.is_about_sequences()
            || matches!(self, F::BlockingPids | F::IsBlockedBy | F::CancelBackend | F::TerminateBackend)
            || matches!(self, F::Sleep | F::SleepFor | F::SleepUntil | F::ExportSnapshot)
            || matches!(self, F::CurrentSnapshot | F::CurrentTxidSnapshot)
            || matches!(self, F::Notify | F::NotificationQueueUsage | F::TriggerDepth)
            || matches!(self, F::ReceiptOutcome | F::RewrittenTable | F::RewriteReason)
            || matches!(self, F::InputIsValid | F::InputErrorInfo | F::ToRegtypemod | F::JsonByCasts)
            || matches!(self, F::RelationSize | F::SystemIdentifier | F::DrawTransactionId)
            || self.is_about_slots()
            || self.is_about_counts()
            || self.states_statistics()
            || self.is_about_large_objects()
            || AdvisoryCall::of(self).is_some()
    }

    /// Whether it is a function on replication slots, or asks for a place in the changes that they keep.
    pub fn is_about_slots(self) -> bool {
        use CatalogFunction as F;
        matches!(self, F::CreateSlot | F::DropSlot | F::AdvanceSlot | F::CurrentLsn | F::EmitMessage)
            || matches!(self, F::StandbyLsn | F::StandbyTime | F::AdvanceOrigin)
    }

    /// Whether it restores or clears the statistics that plans go by.
    pub fn states_statistics(self) -> bool {
        use CatalogFunction as F;
        matches!(self, F::RestoreRelationStats | F::RestoreAttributeStats | F::UpdateSizes)
            || matches!(self, F::ClearRelationStats | F::ClearAttributeStats)
    }

    /// Whether it changes a large object.
    pub fn writes_large_objects(self) -> bool {
        use CatalogFunction as F;
        matches!(
            self,
            F::LoCreateAny
                | F::LoCreate
                | F::LoFromBytea
                | F::LoPut
                | F::LoUnlink
                | F::LoWrite
                | F::LoTruncate
        )
    }

    /// Whether it is a function on large objects.
    pub fn is_about_large_objects(self) -> bool {
        use CatalogFunction as F;
        self.writes_large_objects()
            || matches!(self, F::LoGet | F::LoOpen | F::LoClose | F::LoRead | F::LoSeek)
            || matches!(self, F::LoSeek64 | F::LoTell | F::LoTell64 | F::LoDescription)
            || matches!(self, F::LoPrivilege | F::ObjectAccess)
    }

    /// Whether it is a function on sequences.
    pub fn is_about_sequences(self) -> bool {
        use CatalogFunction as F;
        matches!(self, F::NextValue | F::CurrentValue | F::LastValue | F::SetValue | F::SequenceLastValue)
    }

    /// Whether NULL among the arguments makes the result NULL.
    pub(super) fn is_strict(self) -> bool {
        !matches!(self, CatalogFunction::SetConfig | CatalogFunction::FormatType)
    }
}
