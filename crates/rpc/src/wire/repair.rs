//! Messages of repairs.

use meridian_types::{GroupId, Slot};

use super::proto::repair_message::{self as p, Kind};
use super::{WireError, each, need, proto};
use crate::{Piece, PieceAnswer, PieceWanted, RepairMessage};

impl From<RepairMessage> for proto::RepairMessage {
    fn from(message: RepairMessage) -> Self {
        let (id, kind) = match message {
            RepairMessage::Ask { id, wanted: PieceWanted { group, family, span, applied, max_bytes } } => {
                let (group, span, applied) = (group.get(), Some(span.into()), applied.get());
                (id, Kind::Wanted(p::Wanted { group, family, span, applied, max_bytes }))
            }
            RepairMessage::Answer { id, answer: PieceAnswer::Sound(Piece { applied, span, rows }) } => (
                id,
                Kind::Piece(p::Piece { applied: applied.get(), span: Some(span.into()), rows: each(rows) }),
            ),
            RepairMessage::Answer { id, answer: PieceAnswer::Damaged } => {
                (id, Kind::Damaged(proto::Empty {}))
            }
            RepairMessage::Answer { id, answer: PieceAnswer::Later } => (id, Kind::Later(proto::Empty {})),
        };
        proto::RepairMessage { id, kind: Some(kind) }
    }
}

impl TryFrom<proto::RepairMessage> for RepairMessage {
    type Error = WireError;

    fn try_from(proto::RepairMessage { id, kind }: proto::RepairMessage) -> Result<Self, WireError> {
        let answer = match need(kind, "repair_message.kind")? {
            Kind::Wanted(p::Wanted { group, family, span, applied, max_bytes }) => {
                let (group, applied) = (GroupId::new(group), Slot::new(applied));
                let span = need(span, "repair_message.wanted.span")?.into();
                return Ok(RepairMessage::Ask {
                    id,
                    wanted: PieceWanted { group, family, span, applied, max_bytes },
                });
            }
            Kind::Piece(p::Piece { applied, span, rows }) => {
                let span = need(span, "repair_message.piece.span")?.into();
                PieceAnswer::Sound(Piece { applied: Slot::new(applied), span, rows: each(rows) })
            }
            Kind::Damaged(_) => PieceAnswer::Damaged,
            Kind::Later(_) => PieceAnswer::Later,
        };
        Ok(RepairMessage::Answer { id, answer })
    }
}
