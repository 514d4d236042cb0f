//! Assignments to a part of a variable: an element, a slice, a member of a `jsonb`, or a field at any depth.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::func::parts;
use meridian_datum::{ArrayValue, DataType, Datum, RecordValue, Result, SqlError, SqlState};
use meridian_plan::routine::syntax::Subscript;
use smallvec::SmallVec;

use super::steps::Run;
use super::variables::Place;

/// A value with its type.
type Typed = (Datum, DataType);

/// The way from a value to one of its parts: first fields by name, then subscripts.
#[derive(Clone, Copy)]
struct Path<'t> {
    fields: &'t [String],
    subscripts: &'t [Subscript],
}

impl<'t> Path<'t> {
    /// The field that the path begins with, and the rest of the path.
    fn split_field(self) -> Option<(&'t str, Path<'t>)> {
        match (self.fields, self.subscripts) {
            ([name, fields @ ..], _) => Some((name.as_str(), Path { fields, ..self })),
            ([], [Subscript::Field(name), subscripts @ ..]) => {
                Some((name.as_str(), Path { subscripts, ..self }))
            }
            _ => None,
        }
    }

    /// The subscripts up to the next field, and the rest of the path.
    fn split_indexes(self) -> (&'t [Subscript], Path<'t>) {
        let count = self.subscripts.iter().take_while(|s| !matches!(s, Subscript::Field(_))).count();
        let (indexes, subscripts) = self.subscripts.split_at(count);
        (indexes, Path { subscripts, ..self })
    }

    fn is_empty(self) -> bool {
        self.fields.is_empty() && self.subscripts.is_empty()
    }
}

fn mismatch(message: String) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

fn has_slice(indexes: &[Subscript]) -> bool {
    indexes.iter().any(|s| matches!(s, Subscript::Slice(_)))
}

impl Run<'_, '_> {
    /// Gives `value` to the part of the value at `place` that `fields` and `subscripts` lead to.
    pub(super) async fn give_part(
        &mut self,
        place: Place,
        fields: &[String],
        subscripts: &[Subscript],
        value: Typed,
    ) -> Result<()> {
        let Some(ty) = self.frame.type_at(place) else {
            return Err(mismatch("a record has no elements".to_owned()));
        };
        let path = Path { fields, subscripts };
        let (indexes, rest) = path.split_indexes();
        // An element changes in place. A domain has to accept the changed array before the variable gets it.
        let is_in_place = fields.is_empty() && !indexes.is_empty() && !has_slice(indexes) && !ty.is_domain();
        let Some(element) = ty.element().filter(|_| is_in_place) else {
            let changed = self.with_part((self.frame.value_at(place), ty), path, value).await?;
            return self.frame.set(place, changed);
        };
        let at = self.indexes(indexes).await?;
        let value = match rest.is_empty() {
            true => self.convert(value.0, &value.1, &element).await?,
            false => {
                let old = element_at(&self.frame.value_at(place), &at);
                self.with_part((old, element.clone()), rest, value).await?
            }
        };
        let eval = &self.host.statement().eval;
        if let Some(array) = self.frame.array_mut(place)
            && eval.interruptible(|| Ok(array.try_set(&at, &value)))?
        {
            self.meter.note_shared(value.heap_size());
            return Ok(());
        }
        let changed = self.with_element(&self.frame.value_at(place), &element, &at, value)?;
        self.frame.set(place, changed)
    }

    /// A copy of `whole` with `value` at the end of `path`. Each domain on the way checks its new value.
    fn with_part<'r>(
        &'r mut self,
        whole: Typed,
        path: Path<'r>,
        value: Typed,
    ) -> BoxFuture<'r, Result<Datum>> {
        Box::pin(async move {
            let (whole, declared) = whole;
            if path.is_empty() {
                return self.convert(value.0, &value.1, &declared).await;
            }
            let ty = declared.base();
            let changed = match path.split_field() {
                Some((name, rest)) => self.with_field((whole, ty.clone()), name, rest, value).await?,
                None if ty == DataType::Jsonb => self.with_member(whole, path.subscripts, value).await?,
                None => self.with_indexed((whole, ty.clone()), path, value).await?,
            };
            self.convert(changed, &ty, &declared).await
        })
    }

    async fn with_field(
        &mut self,
        (row, ty): Typed,
        name: &str,
        rest: Path<'_>,
        value: Typed,
    ) -> Result<Datum> {
        if !ty.is_composite() {
            return Err(mismatch(format!(
                "cannot assign to field \"{name}\" because type {ty} is not a composite type"
            )));
        }
        let at = ty.fields().iter().position(|field| field.name == name).ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{name}\" not found in data type {ty}"),
            )
        })?;
        let mut fields = match row {
            Datum::Record(fields) => fields.to_vec(),
            _ => Vec::new(),
        };
        fields.resize(ty.fields().len(), Datum::Null);
        let old = (std::mem::take(&mut fields[at]), ty.fields()[at].ty.clone());
        fields[at] = self.with_part(old, rest, value).await?;
        Ok(Datum::Record(RecordValue::of_type(fields, ty)))
    }

    async fn with_indexed(&mut self, (array, ty): Typed, path: Path<'_>, value: Typed) -> Result<Datum> {
        let Some(element) = ty.element() else {
            return Err(mismatch(format!(
                "cannot subscript type {ty} because it does not support subscripting"
            )));
        };
        let (indexes, rest) = path.split_indexes();
        if !has_slice(indexes) {
            let at = self.indexes(indexes).await?;
            let value = self.with_part((element_at(&array, &at), element.clone()), rest, value).await?;
            return self.with_element(&array, &element, &at, value);
        }
        if !rest.is_empty() {
            return Err(mismatch(format!(
                "cannot assign to a field because type {ty} is not a composite type"
            )));
        }
        let list = |ty, elements| Datum::Array(Arc::new(ArrayValue::new(ty, elements)));
        let bounds = self.bounds(indexes).await?.concat().into_iter().map(Datum::Int).collect();
        let slice = self.convert(value.0, &value.1, &ty).await?;
        let args = [array, slice, list(DataType::Int8, bounds), list(element, Vec::new())];
        let eval = &self.host.statement().eval;
        eval.interruptible(|| parts::slice_assigned(eval, &args))
    }

    fn with_element(&self, array: &Datum, element: &DataType, at: &[i64], value: Datum) -> Result<Datum> {
        let eval = &self.host.statement().eval;
        let changed = eval.interruptible(|| parts::with_element(array.expect_array(), element, at, value))?;
        Ok(Datum::Array(Arc::new(changed)))
    }

    /// `document['key'][0] := value`
    async fn with_member(
        &mut self,
        document: Datum,
        subscripts: &[Subscript],
        value: Typed,
    ) -> Result<Datum> {
        let value = self.convert(value.0, &value.1, &DataType::Jsonb).await?;
        let (mut path, mut begins_with_number) = (Vec::with_capacity(subscripts.len()), false);
        for subscript in subscripts {
            let Subscript::Element(text) = subscript else {
                return Err(mismatch("jsonb subscript does not support slices".to_owned()));
            };
            let (step, ty) = self.value(text).await?;
            begins_with_number |= path.is_empty() && ty.is_integer();
            path.push(self.convert(step, &ty, &DataType::Text).await?);
        }
        let path = Datum::Array(Arc::new(ArrayValue::new(DataType::Text, path)));
        let args = [document, value, path, Datum::Bool(begins_with_number)];
        let eval = &self.host.statement().eval;
        eval.interruptible(|| parts::member_assigned(eval, &args))
    }

    /// The values of subscripts without a slice.
    async fn indexes(&mut self, subscripts: &[Subscript]) -> Result<SmallVec<[i64; 2]>> {
        Ok(self.bounds(subscripts).await?.iter().map(|[_, last]| *last).collect())
    }

    /// The first and the last index of each subscript. Beside a slice, `[n]` means `[1:n]`.
    async fn bounds(&mut self, subscripts: &[Subscript]) -> Result<SmallVec<[[i64; 2]; 2]>> {
        let mut all = SmallVec::new();
        for subscript in subscripts {
            let (written, mut pair) = match subscript {
                Subscript::Element(text) => ([None, Some(text)], [1, 1]),
                Subscript::Slice([first, last]) => {
                    ([first.as_ref(), last.as_ref()], [parts::FROM_START, parts::TO_END])
                }
                Subscript::Field(_) => continue,
            };
            for (bound, text) in pair.iter_mut().zip(written) {
                let Some(text) = text else { continue };
                *bound = self.integer(text).await?.ok_or_else(|| {
                    SqlError::new(
                        SqlState::NULL_VALUE_NOT_ALLOWED,
                        "array subscript in assignment must not be null",
                    )
                })?;
            }
            all.push(pair);
        }
        Ok(all)
    }
}

/// An element of an array; NULL where it has none.
fn element_at(array: &Datum, at: &[i64]) -> Datum {
    array.expect_array().and_then(|array| array.get(at)).cloned().unwrap_or_default()
}
