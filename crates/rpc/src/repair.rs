//! Messages by which a replica gets the keys of a hole from another one (docs/decisions/0121). They need
//! `Gate::Machines4`.

use meridian_types::{GroupId, Slot, Span};

use crate::peer::SnapshotRow;

/// A request for the first sound keys of a span.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PieceWanted {
    /// The replica.
    pub group: GroupId,
    /// The ordinal of the storage family.
    pub family: u32,
    /// Keys of the engine, not of users.
    pub span: Span,
    /// The source must have applied at least this slot.
    pub applied: Slot,
    /// The piece ends with the record that reaches this size.
    pub max_bytes: u32,
}

/// All records of a span, as a replica has them after a slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// The slot.
    pub applied: Slot,
    /// It overlaps the wanted span, and may reach beyond it within a row.
    pub span: Span,
    /// In ascending order.
    pub rows: Vec<SnapshotRow>,
}

/// The answer of a source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PieceAnswer {
    /// The first sound part of the span.
    Sound(Piece),
    /// All of the span is damaged there, too.
    Damaged,
    /// The source is behind, busy, or has no such replica at present.
    Later,
}

/// A message of a repair. `id` pairs an answer with its request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairMessage {
    /// From the replica with the hole.
    Ask {
        /// Unique at the sender.
        id: u64,
        /// The keys.
        wanted: PieceWanted,
    },
    /// From the source.
    Answer {
        /// The id of the request.
        id: u64,
        /// The records, if it has them.
        answer: PieceAnswer,
    },
}

impl RepairMessage {
    /// The approximate size of its records.
    pub(crate) fn weight(&self) -> usize {
        match self {
            RepairMessage::Answer { answer: PieceAnswer::Sound(piece), .. } => {
                piece.rows.iter().map(|row| row.key.len() + row.value.len() + 16).sum()
            }
            RepairMessage::Answer { .. } | RepairMessage::Ask { .. } => 0,
        }
    }
}
