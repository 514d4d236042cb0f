//! Users' types. What columns, casts and values have of one is a [`DataType::User`], which a snapshot makes of the
//! descriptor ([`Types`](crate::types::Types)).

use meridian_datum::{DataType, EnumLabel, Field, first_places, place_between};
use prost::Message;

use super::Head;
use super::range::{RangeDesc, RangeRecord};
use crate::ids::{ColumnId, ObjectId};
use crate::notes::Part;
use crate::objects::derived_oid;
use crate::references::{Bond, Reference, of_text};
use crate::store::{CodecError, data_type};

/// A type that a user has made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TypeDesc {
    /// Name, owner and so on.
    pub head: Head,
    /// The oid of the array over it; 0 while it is yet to be made.
    pub array_oid: u32,
    /// What it is.
    pub kind: TypeKind,
}

/// What a user's type is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TypeKind {
    /// One of some labels, in order.
    Enum(Vec<EnumLabel>),
    /// Values of another type, of which more is asked.
    Domain(DomainDesc),
    /// A row of fields.
    Composite(CompositeDesc),
    /// The values of another type between two bounds.
    Range(RangeDesc),
    /// Some ranges of this type.
    Multirange(ObjectId),
}

/// A composite type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompositeDesc {
    /// Its row of `pg_class`, which its fields belong to; 0 while it is yet to be made.
    pub relation: u32,
    /// Its fields, in order.
    pub fields: Vec<Field>,
    /// The numbers of the fields that were dropped. Empty before cluster version 4.
    pub dropped: Vec<u32>,
}

impl CompositeDesc {
    /// The numbers by which stored SQL names the fields, in order. A field keeps its number when another is dropped.
    pub fn numbers(&self) -> impl Iterator<Item = ColumnId> + '_ {
        (1..).filter(|number| !self.dropped.contains(number)).map(ColumnId).take(self.fields.len())
    }
}

/// A domain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainDesc {
    /// The type beneath, with its modifier.
    pub base: DataType,
    /// Whether it refuses NULL.
    pub not_null: bool,
    /// The name of its NOT NULL constraint, unless that is the implied one.
    pub not_null_name: Option<String>,
    /// The default of columns that have none themselves, as SQL text.
    pub default: Option<String>,
    /// `false` if the base's current default stands in for a missing one, as in domains from before cluster version 6.
    pub ignores_base_default: bool,
    /// What is asked of values, in the order in which it was.
    pub checks: Vec<DomainCheck>,
}

impl DomainDesc {
    /// `true` if a constraint has this stored name.
    pub fn has_constraint(&self, name: &str) -> bool {
        self.checks.iter().any(|check| check.name == name)
            || self.not_null && self.not_null_name.as_deref() == Some(name)
    }
}

/// A `CHECK` of a domain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainCheck {
    /// Its name.
    pub name: String,
    /// A condition over `VALUE` as SQL text.
    pub expr: String,
    /// Whether values from before are known to meet it.
    pub validated: bool,
}

impl DomainCheck {
    /// The check that refuses new NULLs while SET NOT NULL looks for old ones.
    pub fn not_null() -> DomainCheck {
        DomainCheck {
            name: "meridian_not_null".to_owned(),
            expr: "(VALUE IS NOT NULL)".to_owned(),
            validated: false,
        }
    }
}

/// Where a label is added to an enum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LabelPosition<'a> {
    /// Behind all others.
    Last,
    /// Just before another.
    Before(&'a str),
    /// Just behind another.
    After(&'a str),
}

impl TypeKind {
    /// An enum of these labels.
    pub fn enum_of(names: impl IntoIterator<Item = String>) -> TypeKind {
        let names: Vec<String> = names.into_iter().collect();
        let places = first_places(names.len());
        TypeKind::Enum(places.into_iter().zip(names).map(|(place, name)| EnumLabel { place, name }).collect())
    }
}

impl TypeDesc {
    /// The types that it is made of, to be changed.
    pub(super) fn parts_mut(&mut self) -> Vec<&mut DataType> {
        match &mut self.kind {
            TypeKind::Enum(_) | TypeKind::Range(_) | TypeKind::Multirange(_) => Vec::new(),
            TypeKind::Domain(domain) => vec![&mut domain.base],
            TypeKind::Composite(composite) => composite.fields.iter_mut().map(|f| &mut f.ty).collect(),
        }
    }

    /// The number of a domain's check in `pg_constraint`.
    pub fn check_oid(&self, name: &str) -> u32 {
        derived_oid("domain check", &[&self.head.id.0.to_be_bytes(), name.as_bytes()])
    }

    /// The name of a domain's NOT NULL constraint, if it has one. [`Self::check_oid`] numbers it.
    pub fn not_null_name(&self) -> Option<String> {
        let domain = self.domain().filter(|domain| domain.not_null)?;
        let implied =
            || crate::choose_name(&self.head.name, &[], "not_null", &|name| domain.has_constraint(name));
        Some(domain.not_null_name.clone().unwrap_or_else(implied))
    }

    /// Lets a domain have NULL.
    pub fn drop_not_null(&mut self) {
        if let Some(oid) = self.not_null_name().map(|name| self.check_oid(&name)) {
            self.head.notes.comments.remove(&Part::Constraint(oid));
        }
        if let TypeKind::Domain(domain) = &mut self.kind {
            (domain.not_null, domain.not_null_name) = (false, None);
        }
    }

    /// The labels of an enum; `None` for other types.
    pub fn labels(&self) -> Option<&[EnumLabel]> {
        match &self.kind {
            TypeKind::Enum(labels) => Some(labels),
            _ => None,
        }
    }

    /// The oid of a composite type's row of `pg_class`.
    pub fn relation(&self) -> Option<u32> {
        match &self.kind {
            TypeKind::Composite(composite) => Some(composite.relation),
            _ => None,
        }
    }

    /// The fields of a composite type; of other types none.
    pub fn fields(&self) -> &[Field] {
        match &self.kind {
            TypeKind::Composite(composite) => &composite.fields,
            _ => &[],
        }
    }

    /// The domain that it is; `None` for other types.
    pub fn domain(&self) -> Option<&DomainDesc> {
        match &self.kind {
            TypeKind::Domain(domain) => Some(domain),
            _ => None,
        }
    }

    /// Adds a label to an enum. False where the label that it shall stand beside is not there.
    ///
    /// # Panics
    /// When the type is no enum.
    pub fn add_label(&mut self, name: String, position: LabelPosition<'_>) -> bool {
        let TypeKind::Enum(labels) = &mut self.kind else { panic!("{} is no enum", self.head.name) };
        let find = |other: &str| labels.iter().position(|l| l.name == other);
        let at = match position {
            LabelPosition::Last => Some(labels.len()),
            LabelPosition::Before(other) => find(other),
            LabelPosition::After(other) => find(other).map(|at| at + 1),
        };
        let Some(at) = at else { return false };
        let place_of = |at: usize| labels.get(at).map(|l| l.place.as_slice());
        let place = place_between(at.checked_sub(1).and_then(place_of), place_of(at));
        labels.insert(at, EnumLabel { place, name });
        true
    }

    /// Gives a label of an enum another name.
    pub fn rename_label(&mut self, from: &str, to: String) {
        let TypeKind::Enum(labels) = &mut self.kind else { return };
        labels.iter_mut().filter(|l| l.name == from).for_each(|l| l.name.clone_from(&to));
    }

    pub(crate) fn references(&self) -> Vec<Reference> {
        if let TypeKind::Multirange(range) = self.kind {
            return vec![Reference {
                from: (self.head.id, Part::Whole),
                to: (range, Part::Whole),
                bond: Bond::Internal,
            }];
        }
        let bases = match &self.kind {
            TypeKind::Range(range) => Some(&range.subtype),
            _ => self.domain().map(|d| &d.base),
        };
        let needed =
            bases.into_iter().chain(self.fields().iter().map(|f| &f.ty)).filter_map(DataType::named_oid);
        let checks = self.domain().into_iter().flat_map(|d| &d.checks);
        let checks = checks.map(|check| (Part::Constraint(self.check_oid(&check.name)), &check.expr));
        let default = self.domain().and_then(|d| Some((Part::Whole, d.default.as_ref()?)));
        let named = checks.chain(default).flat_map(|(part, text)| of_text((self.head.id, part), text));
        let reference = |oid: u32| Reference {
            from: (self.head.id, Part::Whole),
            to: (ObjectId(oid), Part::Whole),
            bond: Bond::Normal,
        };
        needed.map(reference).chain(named).collect()
    }
}

#[derive(Clone, PartialEq, Message)]
struct LabelRecord {
    #[prost(bytes = "vec", tag = "1")]
    place: Vec<u8>,
    #[prost(string, tag = "2")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
struct EnumRecord {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<LabelRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct CheckRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    expr: String,
    #[prost(bool, tag = "3")]
    validated: bool,
}

#[derive(Clone, PartialEq, Message)]
struct DomainRecord {
    #[prost(uint32, tag = "1")]
    type_oid: u32,
    #[prost(sint32, tag = "2")]
    type_modifier: i32,
    #[prost(bool, tag = "3")]
    not_null: bool,
    #[prost(string, optional, tag = "4")]
    default: Option<String>,
    #[prost(message, repeated, tag = "5")]
    checks: Vec<CheckRecord>,
    #[prost(string, optional, tag = "320")]
    not_null_name: Option<String>,
    #[prost(bool, tag = "620")]
    ignores_base_default: bool,
}

impl DomainRecord {
    fn of(d: &DomainDesc) -> Self {
        let check = |c: &DomainCheck| CheckRecord {
            name: c.name.clone(),
            expr: c.expr.clone(),
            validated: c.validated,
        };
        DomainRecord {
            type_oid: d.base.oid(),
            type_modifier: d.base.type_modifier(),
            not_null: d.not_null,
            not_null_name: d.not_null_name.clone(),
            default: d.default.clone(),
            ignores_base_default: d.ignores_base_default,
            checks: d.checks.iter().map(check).collect(),
        }
    }

    fn desc(self) -> Result<DomainDesc, CodecError> {
        let check = |c: CheckRecord| DomainCheck { name: c.name, expr: c.expr, validated: c.validated };
        Ok(DomainDesc {
            base: data_type(self.type_oid, self.type_modifier)?,
            not_null: self.not_null,
            not_null_name: self.not_null_name,
            default: self.default,
            ignores_base_default: self.ignores_base_default,
            checks: self.checks.into_iter().map(check).collect(),
        })
    }
}

#[derive(Clone, PartialEq, Message)]
struct FieldRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "2")]
    type_oid: u32,
    #[prost(sint32, tag = "3")]
    type_modifier: i32,
}

#[derive(Clone, PartialEq, Message)]
struct CompositeRecord {
    #[prost(uint32, tag = "1")]
    relation: u32,
    #[prost(message, repeated, tag = "2")]
    fields: Vec<FieldRecord>,
    #[prost(uint32, repeated, tag = "110")]
    dropped: Vec<u32>,
}

impl CompositeRecord {
    fn of(c: &CompositeDesc) -> Self {
        let field = |f: &Field| FieldRecord {
            name: f.name.clone(),
            type_oid: f.ty.oid(),
            type_modifier: f.ty.type_modifier(),
        };
        CompositeRecord {
            relation: c.relation,
            fields: c.fields.iter().map(field).collect(),
            dropped: c.dropped.clone(),
        }
    }

    fn desc(self) -> Result<CompositeDesc, CodecError> {
        let field =
            |f: FieldRecord| Ok::<_, CodecError>(Field::new(f.name, data_type(f.type_oid, f.type_modifier)?));
        let fields = self.fields.into_iter().map(field).collect::<Result<_, _>>()?;
        Ok(CompositeDesc { relation: self.relation, fields, dropped: self.dropped })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct TypeRecord {
    #[prost(uint32, tag = "1")]
    array_oid: u32,
    #[prost(message, optional, tag = "2")]
    labels: Option<EnumRecord>,
    #[prost(message, optional, tag = "3")]
    domain: Option<DomainRecord>,
    #[prost(message, optional, tag = "4")]
    composite: Option<CompositeRecord>,
    #[prost(message, optional, tag = "8")]
    range: Option<RangeRecord>,
    #[prost(uint32, optional, tag = "9")]
    multirange_of: Option<u32>,
}

impl TypeRecord {
    pub(super) fn of(t: &TypeDesc) -> Self {
        let mut record = TypeRecord { array_oid: t.array_oid, ..TypeRecord::default() };
        match &t.kind {
            TypeKind::Enum(labels) => {
                let label = |l: &EnumLabel| LabelRecord { place: l.place.clone(), name: l.name.clone() };
                record.labels = Some(EnumRecord { labels: labels.iter().map(label).collect() });
            }
            TypeKind::Domain(domain) => record.domain = Some(DomainRecord::of(domain)),
            TypeKind::Composite(composite) => record.composite = Some(CompositeRecord::of(composite)),
            TypeKind::Range(range) => record.range = Some(RangeRecord::of(range)),
            TypeKind::Multirange(range) => record.multirange_of = Some(range.0),
        }
        record
    }

    pub(super) fn desc(self, head: Head) -> Result<TypeDesc, CodecError> {
        let kind = match (self.labels, self.domain, self.composite) {
            (Some(record), None, None) => {
                let labels = record.labels.into_iter().map(|l| EnumLabel { place: l.place, name: l.name });
                TypeKind::Enum(labels.collect())
            }
            (None, Some(domain), None) => TypeKind::Domain(domain.desc()?),
            (None, None, Some(composite)) => TypeKind::Composite(composite.desc()?),
            (None, None, None) => match (self.range, self.multirange_of) {
                (Some(range), None) => TypeKind::Range(range.desc()?),
                (None, Some(range)) => TypeKind::Multirange(ObjectId(range)),
                _ => return Err(CodecError::Missing("the one kind of a type")),
            },
            _ => return Err(CodecError::Missing("the one kind of a type")),
        };
        Ok(TypeDesc { head, array_oid: self.array_oid, kind })
    }
}
