//! The parameters of a call, as the variables of its body.

use meridian_catalog::{Language, Object, Parameter, Returns};
use meridian_datum::{DataType, Datum};
use meridian_plan::VariableType;
use meridian_plan::routine::Variables;

use super::steps::Run;
use super::variables::{Fields, RowValue, Slot};

impl<'b> Run<'_, 'b> {
    /// Declares the parameters, under the function's name. `$n` is in slot `n - 1`.
    pub(super) fn parameters(&mut self, arguments: Vec<Datum>) {
        let Some(routine) = self.routine else { return self.frame.enter("") };
        let desc = &routine.desc;
        self.frame.enter(&desc.head.name);
        if desc.returns == Returns::EventTrigger
            && let Some(firing) = self.host.statement().deferred.firing()
        {
            self.frame.declare(Slot::value("tg_event", DataType::Text, firing.event.name().into()));
            self.frame.declare(Slot::value("tg_tag", DataType::Text, firing.tag.into()));
        }
        let (mut arguments, mut rows) = (arguments.into_iter(), Vec::new());
        for (at, p) in Variables::parameters_of(desc).enumerate() {
            let value = if p.mode.is_input() { arguments.next().unwrap_or_default() } else { Datum::Null };
            let is_record = p.ty == DataType::Record && desc.language == Language::PlPgSql;
            let ty = match &value {
                Datum::Record(row) if is_record => Fields::of_value(row, &p.ty).data_type(),
                _ => p.ty.clone(),
            };
            if !p.name.is_empty() && (is_record || p.mode.is_input() && ty.is_composite()) {
                rows.push((p, value.clone()));
            }
            if p.mode.is_output() {
                self.output_slots.push(at);
            }
            self.frame.declare(Slot::value(&p.name, ty, value));
        }
        if rows.is_empty() {
            return;
        }
        rows.into_iter().for_each(|(p, value)| self.declare_record(p, value));
        self.output_slots.iter_mut().for_each(|slot| *slot = self.frame.parameter(*slot));
    }

    /// Gives a parameter of a row type a second slot, whose fields can be named.
    fn declare_record(&mut self, p: &'b Parameter, value: Datum) {
        let ty = if p.ty.is_composite() {
            VariableType::Row(Fields::of_type(&p.ty))
        } else {
            VariableType::Record
        };
        self.frame.declare(Slot::new(&p.name, ty));
        let slot = self.frame.find(&p.name).expect("just declared");
        if let Datum::Record(values) = value {
            let row = match self.frame.row_at(slot) {
                Some(declared) => RowValue { fields: declared.fields.clone(), values: values.to_vec() },
                None => RowValue::of(&values, &p.ty),
            };
            self.frame.set_row(slot, row);
        } else if let Some(routine) = self.routine.filter(|_| p.mode.is_input())
            && let Some((_, ty)) = routine.record_types.iter().find(|(name, _)| *name == p.name)
        {
            let fields = Fields::of_type(ty);
            let values = vec![Datum::Null; fields.len()];
            self.frame.set_row(slot, RowValue { fields, values });
            self.frame.clear_row(slot);
        }
    }

    /// Declares `$0`, if the function has a polymorphic result and no output parameters.
    pub(super) fn declare_result(&mut self) {
        let Some(routine) = self.routine.filter(|routine| !routine.has_outputs()) else { return };
        // The call has a copy of the descriptor, in which the types are resolved.
        if let Some(Object::Routine(declared)) = self.host.statement().catalog.object(routine.desc.head.id)
            && matches!(&declared.returns, Returns::Value(ty) if ty.polymorphic().is_some())
        {
            self.frame.declare(Slot::value("$0", routine.result.clone(), Datum::Null));
        }
    }
}
