//! Functions of the schema `meridian` that show or change the cluster.

use std::sync::Arc;

use meridian_catalog::{VirtualSource, virtual_table};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState};
use meridian_kv_api::ReplicaChange;

use super::{At, Binder};
use crate::expr::Expr;
use crate::physical::{ClusterFunction, SetFunction};

impl Binder<'_> {
    pub(super) fn cluster_function(
        &mut self,
        name: &str,
        args: Vec<(Expr, u32)>,
        at: u32,
    ) -> Result<(SetFunction, Vec<Expr>, Vec<(Arc<str>, DataType)>)> {
        if let Some(v) = virtual_table("meridian", name).filter(|_| args.is_empty())
            && matches!(v.source, VirtualSource::Cluster(_))
        {
            // A function is called with the caller's rights, also within a view.
            self.note_virtual_read(&v, None);
            let outputs = v.columns.iter().map(|c| (Arc::<str>::from(c.name), c.ty.clone())).collect();
            return Ok((SetFunction::Virtual(v), Vec::new(), outputs));
        }
        if let ("partitions", [(table, p)]) = (name, args.as_slice()) {
            let table = self.coerce(table.clone(), &DataType::RegClass, CastContext::Implicit, *p)?;
            let outputs = SetFunction::PARTITION_COLUMNS.map(|(name, ty)| (name.into(), ty)).to_vec();
            return Ok((SetFunction::Partitions, vec![table], outputs));
        }
        if let ("node_of", [(table, p), _, ..]) = (name, args.as_slice()) {
            let mut bound =
                vec![self.coerce(table.clone(), &DataType::RegClass, CastContext::Implicit, *p)?];
            for (value, _) in &args[1..] {
                bound.push(self.settle(value.clone())?);
            }
            let outputs = SetFunction::NODE_COLUMNS.map(|(name, ty)| (name.into(), ty)).to_vec();
            return Ok((SetFunction::NodeOf, bound, outputs));
        }
        if name == "stored_expressions" && args.is_empty() {
            let outputs = SetFunction::STORED_COLUMNS.map(|name| (name.into(), DataType::Text)).to_vec();
            return Ok((SetFunction::StoredExpressions, Vec::new(), outputs));
        }
        if name == "broken_statements" && args.len() <= 1 {
            self.effects.needs.push(crate::needs::Need::Member("all statements", &["pg_read_all_stats"]));
            let database =
                args.into_iter().map(|(a, p)| self.coerce(a, &DataType::Text, CastContext::Implicit, p));
            let outputs = SetFunction::BROKEN_COLUMNS.map(|(name, ty)| (name.into(), ty)).to_vec();
            return Ok((SetFunction::BrokenStatements, database.collect::<Result<_>>()?, outputs));
        }
        let Some(&(_, function)) = ClusterFunction::ALL.iter().find(|(known, _)| *known == name) else {
            let message = format!("function meridian.{name}() does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at));
        };
        let count = match function {
            ClusterFunction::SplitAt | ClusterFunction::CheckTable | ClusterFunction::MergeAt => None,
            ClusterFunction::Scrub => Some(args.len().min(1)),
            ClusterFunction::MoveReplica => Some(3),
            ClusterFunction::ChangeReplica(_) | ClusterFunction::TransferLeader => Some(2),
        };
        match function {
            // The executor asks for SELECT on the table, which it learns from the argument.
            ClusterFunction::CheckTable => {}
            ClusterFunction::SplitAt
            | ClusterFunction::MergeAt
            | ClusterFunction::Scrub
            | ClusterFunction::MoveReplica
            | ClusterFunction::ChangeReplica(_)
            | ClusterFunction::TransferLeader => {
                self.effects.needs.push(crate::needs::Need::Superuser("the cluster"));
            }
        }
        let is_one = function == ClusterFunction::CheckTable;
        if count.is_some_and(|n| n != args.len())
            || count.is_none() && args.is_empty()
            || is_one && args.len() != 1
        {
            let message = format!("wrong number of arguments for meridian.{name}");
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at));
        }
        let mut out = Vec::with_capacity(args.len());
        for (i, (a, p)) in args.into_iter().enumerate() {
            out.push(match (count, i) {
                (Some(_), _) => self.coerce(a, &DataType::Int8, CastContext::Assignment, p)?,
                (None, 0) => self.coerce(a, &DataType::Text, CastContext::Assignment, p)?,
                // Key values stay as they are: the executor casts them to the key's types.
                (None, _) => self.settle(a)?,
            });
        }
        Ok((SetFunction::Cluster(function), out, vec![(name.into(), DataType::Bool)]))
    }
}

impl ClusterFunction {
    /// Every function by its name in the schema `meridian`.
    pub const ALL: [(&str, Self); 11] = [
        ("split_at", Self::SplitAt),
        ("check_table", Self::CheckTable),
        ("merge_at", Self::MergeAt),
        ("scrub", Self::Scrub),
        ("move_replica", Self::MoveReplica),
        ("add_replica", Self::ChangeReplica(ReplicaChange::Add)),
        ("add_witness", Self::ChangeReplica(ReplicaChange::AddWitness)),
        ("promote_replica", Self::ChangeReplica(ReplicaChange::Promote)),
        ("demote_replica", Self::ChangeReplica(ReplicaChange::Demote)),
        ("remove_replica", Self::ChangeReplica(ReplicaChange::Remove)),
        ("transfer_leader", Self::TransferLeader),
    ];
}
