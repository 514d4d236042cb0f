//! Aggregates that users define: a state, a function that takes each row in, and one that makes the result.

use meridian_datum::DataType;
use prost::Message;

use super::callee::Callee;
use crate::store::{CodecError, data_type};

/// What an aggregate has besides the name, the parameters and the result that every routine has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AggregateDesc {
    /// The way to compute it.
    pub forward: Fold,
    /// `COMBINEFUNC`. Rows of a group are never folded in parts, so only the catalog shows it.
    pub combine: Option<Callee>,
    /// The fold for moving frames, with its inverse step. It has to give what `forward` gives.
    pub moving: Option<(Fold, Callee)>,
}

/// A fold over rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fold {
    /// The type of the state.
    pub state: DataType,
    /// The first state as text; `None` is NULL.
    pub initial: Option<String>,
    /// From a state and a row's arguments to the next state.
    pub step: Callee,
    /// From the last state to the result. Without it the state is the result.
    pub finish: Option<Callee>,
    /// `finish` also gets a NULL for each argument, which tells it polymorphic types.
    pub finish_takes_arguments: bool,
}

impl AggregateDesc {
    /// Its folds.
    pub fn folds(&self) -> impl Iterator<Item = &Fold> {
        std::iter::once(&self.forward).chain(self.moving.iter().map(|(fold, _)| fold))
    }

    /// The types of their states, to be changed.
    pub fn states_mut(&mut self) -> impl Iterator<Item = &mut DataType> {
        std::iter::once(&mut self.forward.state)
            .chain(self.moving.iter_mut().map(|(fold, _)| &mut fold.state))
    }

    /// All functions that it names.
    pub fn callees(&self) -> impl Iterator<Item = &Callee> {
        let of_folds = self.folds().flat_map(|fold| std::iter::once(&fold.step).chain(&fold.finish));
        of_folds.chain(&self.combine).chain(self.moving.iter().map(|(_, inverse)| inverse))
    }

    /// The same, to be changed.
    pub(crate) fn callees_mut(&mut self) -> Vec<&mut Callee> {
        let mut all = vec![&mut self.forward.step];
        all.extend(self.forward.finish.iter_mut().chain(&mut self.combine));
        if let Some((fold, inverse)) = &mut self.moving {
            all.extend([&mut fold.step, inverse].into_iter().chain(&mut fold.finish));
        }
        all
    }
}

#[derive(Clone, PartialEq, Message)]
struct FoldRecord {
    #[prost(uint32, tag = "1")]
    state_oid: u32,
    #[prost(string, optional, tag = "2")]
    initial: Option<String>,
    #[prost(string, tag = "3")]
    step: String,
    #[prost(string, optional, tag = "4")]
    finish: Option<String>,
    #[prost(bool, tag = "5")]
    finish_takes_arguments: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AggregateRecord {
    #[prost(message, optional, tag = "1")]
    forward: Option<FoldRecord>,
    #[prost(string, optional, tag = "2")]
    combine: Option<String>,
    #[prost(message, optional, tag = "3")]
    moving: Option<FoldRecord>,
    #[prost(string, tag = "4")]
    inverse: String,
}

impl FoldRecord {
    fn of(fold: &Fold) -> Self {
        FoldRecord {
            state_oid: fold.state.oid(),
            initial: fold.initial.clone(),
            step: fold.step.name(),
            finish: fold.finish.as_ref().map(Callee::name),
            finish_takes_arguments: fold.finish_takes_arguments,
        }
    }

    fn fold(self) -> Result<Fold, CodecError> {
        Ok(Fold {
            state: data_type(self.state_oid, -1)?,
            initial: self.initial,
            step: Callee::named(&self.step),
            finish: self.finish.as_deref().map(Callee::named),
            finish_takes_arguments: self.finish_takes_arguments,
        })
    }
}

impl AggregateRecord {
    pub(super) fn of(a: &AggregateDesc) -> Self {
        AggregateRecord {
            forward: Some(FoldRecord::of(&a.forward)),
            combine: a.combine.as_ref().map(Callee::name),
            moving: a.moving.as_ref().map(|(fold, _)| FoldRecord::of(fold)),
            inverse: a.moving.as_ref().map(|(_, inverse)| inverse.name()).unwrap_or_default(),
        }
    }

    pub(super) fn desc(self) -> Result<AggregateDesc, CodecError> {
        let moving = self.moving.map(FoldRecord::fold).transpose()?;
        Ok(AggregateDesc {
            forward: self.forward.ok_or(CodecError::Missing("the fold of an aggregate"))?.fold()?,
            combine: self.combine.as_deref().map(Callee::named),
            moving: moving.map(|fold| (fold, Callee::named(&self.inverse))),
        })
    }
}
