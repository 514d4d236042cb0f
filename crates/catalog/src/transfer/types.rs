//! Whether the values of a backup's type are values of the existing type that has its name.

use meridian_datum::plain::element_of;
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::routines::without_oids;
use crate::collation::Collation;
use crate::hint::Hint;
use crate::ids::ObjectId;
use crate::notes::Part;
use crate::object::{DomainDesc, Object, TypeDesc, TypeKind};
use crate::snapshot::CatalogSnapshot;

/// A type with its catalog.
type Placed<'a> = (&'a CatalogSnapshot, &'a TypeDesc);

/// Refuses an existing type that reads the backup's values differently, or that may forbid some of them.
pub(super) fn check_same((then, old): Placed<'_>, (now, there): Placed<'_>) -> Result<()> {
    let name = &there.head.name;
    let element =
        |of: &CatalogSnapshot, id: ObjectId| of.user_type(id.0).and_then(|ty| element_of(&ty.base()));
    if !is_same(old, there)
        || collations(then, old) != collations(now, there)
        || element(then, old.head.id) != element(now, there.head.id)
    {
        let message = format!("type \"{name}\" already exists, and is another one than in the backup");
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message)
            .with_hint("Restore the whole database under another name."));
    }
    if let (TypeKind::Domain(old), TypeKind::Domain(there)) = (&old.kind, &there.kind)
        && let Some(constraint) = added_constraint((then, old), (now, there))
    {
        let message = format!("domain \"{name}\" has a constraint that the restored values may violate");
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message)
            .with_detail(format!("The backup's values were not checked against {constraint}."))
            .with_hint("Drop the constraint, restore, and add it again. Or restore the whole database under another name."));
    }
    for (old, there) in parts(old).into_iter().zip(parts(there)) {
        if let Some((old, there)) = declared(then, old).zip(declared(now, there)) {
            check_same(old, there)?;
        }
    }
    Ok(())
}

/// The rules of the collations that a domain or the fields of a composite type name.
fn collations(catalog: &CatalogSnapshot, ty: &TypeDesc) -> Vec<(Part, Option<Collation>)> {
    let notes = &ty.head.notes;
    let rules = |part: Part| catalog.collation(notes.collation(part)?)?.1.rules().ok();
    let parts = notes.hints.keys().filter(|(_, hint)| *hint == Hint::Collation);
    parts.map(|(part, _)| (*part, rules(*part))).collect()
}

/// The types that a type's values consist of.
fn parts(ty: &TypeDesc) -> Vec<&DataType> {
    match &ty.kind {
        TypeKind::Domain(domain) => vec![&domain.base],
        TypeKind::Range(range) => vec![&range.subtype],
        TypeKind::Composite(_) => ty.fields().iter().map(|field| &field.ty).collect(),
        TypeKind::Enum(_) | TypeKind::Multirange(_) => Vec::new(),
    }
}

/// The descriptor of a user's type, or of an array's elements.
fn declared<'a>(catalog: &'a CatalogSnapshot, ty: &DataType) -> Option<Placed<'a>> {
    match catalog.object(ObjectId(ty.user_type()?.oid))? {
        Object::Type(ty) => Some((catalog, ty)),
        _ => None,
    }
}

/// A constraint that all values of `there` are known to meet, and those of `old` are not.
fn added_constraint(
    (then, old): (&CatalogSnapshot, &DomainDesc),
    (now, there): (&CatalogSnapshot, &DomainDesc),
) -> Option<String> {
    if there.not_null && !old.not_null {
        return Some("NOT NULL".to_owned());
    }
    let was_met = |expr: &str| {
        let expr = without_oids(now, expr);
        old.checks.iter().any(|check| check.validated && without_oids(then, &check.expr) == expr)
    };
    let added = there.checks.iter().find(|check| check.validated && !was_met(&check.expr));
    added.map(|check| format!("constraint \"{}\"", check.name))
}

/// `true` if the two have the same form.
fn is_same(old: &TypeDesc, there: &TypeDesc) -> bool {
    let fields =
        |t: &TypeDesc| t.fields().iter().map(|f| (f.name.clone(), f.ty.to_string())).collect::<Vec<_>>();
    match (&old.kind, &there.kind) {
        (TypeKind::Enum(old), TypeKind::Enum(there)) => old.iter().all(|label| there.contains(label)),
        (TypeKind::Domain(old), TypeKind::Domain(there)) => old.base.to_string() == there.base.to_string(),
        (TypeKind::Range(old), TypeKind::Range(there)) => old.subtype == there.subtype,
        // `check_same` compares their elements.
        (TypeKind::Multirange(_), TypeKind::Multirange(_)) => true,
        (TypeKind::Composite(_), TypeKind::Composite(_)) => fields(old) == fields(there),
        _ => false,
    }
}
