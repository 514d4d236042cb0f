//! Makes records of a published table's rows, by the catalog that the writing statement sees.

use std::sync::Arc;

use bytes::Bytes;
use meridian_catalog::{CatalogSnapshot, Changes, Locality, Published, ROW_REGION, TableDesc, TableId};
use meridian_datum::{DataType, Datum, EvalContext, Result, SqlError, encode_values, to_text};
use meridian_keys::change_log::Lane;
use meridian_plan::{Expr, published_rows};
use meridian_stream::{Relation, RelationColumn, rendered};
use prost::Message;

use super::names::QualifiedNames;
use super::record::{self, FAILED, NEW, OLD};
use super::relation::{depth, relation};
use crate::context::Statement;
use crate::eval::{Row, Scope};

/// The encoder of one table's changes.
#[derive(Debug)]
pub struct TableLog {
    pub(super) id: TableId,
    /// An encoded [`record::Table`], whose columns and routes are in the order of those below.
    pub(super) description: Bytes,
    pub(super) is_in_family: bool,
    columns: Vec<LoggedColumn>,
    routes: Vec<Route>,
    database: u32,
    /// The regions of the database, in order.
    regions: Vec<String>,
    /// Those that belong to a super region; `None` while no row may lie apart from its lane.
    confined: Option<Vec<String>>,
    home: Home,
}

#[derive(Debug)]
struct LoggedColumn {
    ordinal: usize,
    /// Old rows have this column too.
    is_key: bool,
    /// The type of a column whose values mean nothing without the catalog, such as the labels of an enum.
    rendered_as: Option<DataType>,
}

/// One publication of the table.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) changes: Changes,
    pub(super) as_table: TableId,
    pub(super) has_identity: bool,
    label: u32,
    /// A condition over a row of `as_table`, with the ordinals that its columns have in this table.
    filter: Option<(Expr, Vec<usize>)>,
}

/// The region of the table's rows.
#[derive(Debug)]
enum Home {
    Anywhere,
    Region(String),
    /// Each row names it in the column with this ordinal.
    Column(usize),
}

fn ordinal(table: &TableDesc, name: &str) -> Result<usize> {
    let found = table.columns.iter().position(|column| column.name == name);
    found.ok_or_else(|| SqlError::internal("a partition lacks a column of its table"))
}

/// See [`record::Route::omitted`].
fn omitted(changes: Changes) -> u32 {
    let kinds = [(NEW, changes.inserts), (OLD | NEW, changes.updates), (OLD, changes.deletes)];
    kinds.into_iter().filter(|(_, is_sent)| !is_sent).map(|(matches, _)| record::kind(matches)).sum()
}

fn has_names(ty: &DataType) -> bool {
    ty.names_objects() || ty.holds_names()
}

impl TableLog {
    /// `None` for a table whose changes are not logged.
    pub fn of(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<Option<Arc<TableLog>>> {
        let publications = catalog.logged_for(table);
        let Some((first, _)) = publications.first() else { return Ok(None) };
        let regions = catalog.regions_of(table);
        let home = regions.map_or(Home::Anywhere, |regions| match catalog.locality_of(table) {
            _ if table.row_region.is_some() => table.region_ordinal().map_or(Home::Anywhere, Home::Column),
            Locality::ByRow if table.hides_key() => Home::Column(table.key_ordinals()[0]),
            Locality::Regional(Some(region)) => Home::Region(region),
            _ => Home::Region(regions.primary.clone()),
        });
        let mut log = TableLog {
            id: table.id,
            description: Bytes::new(),
            is_in_family: table.family().is_some(),
            columns: Vec::new(),
            routes: Vec::new(),
            database: first.database().0,
            regions: regions.iter().flat_map(|regions| regions.all.iter().cloned()).collect(),
            confined: regions
                .filter(|_| {
                    catalog.has(meridian_types::Gate::Regions4)
                        && catalog.locality_of(table) != Locality::Global
                })
                .map(|regions| regions.supers.values().flatten().cloned().collect()),
            home,
        };
        let mut stored = record::Table { id: table.id.0, ..record::Table::default() };
        for (publication, published) in &publications {
            let shape =
                log.add_route(catalog, table, (&publication.head.name, published), &mut stored.columns)?;
            let at = stored.shapes.iter().position(|known| *known == shape).unwrap_or_else(|| {
                stored.shapes.push(shape);
                stored.shapes.len() - 1
            });
            stored.routes.push(record::Route {
                publication: publication.head.name.clone(),
                publication_id: publication.head.id.0,
                shape: at as u32,
                truncates: published.changes.truncates,
                omitted: if catalog.has(meridian_types::Gate::Sql6) { omitted(published.changes) } else { 0 },
            });
        }
        super::details::add(catalog, first.database(), table, &mut stored.columns);
        log.description = stored.encode_to_vec().into();
        Ok(Some(Arc::new(log)))
    }

    fn add_route(
        &mut self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        (name, published): (&str, &Published<'_>),
        stored: &mut Vec<record::Column>,
    ) -> Result<record::Shape> {
        let shown = catalog.table(published.as_table).expect("a publication has only tables that exist");
        let relation = relation(catalog, table, shown, published);
        let mut shape = record::Shape {
            oid: relation.oid,
            schema: relation.schema.to_string(),
            name: relation.name.to_string(),
            depth: depth(catalog, shown.id),
            identity: relation.identity.byte().into(),
            ..record::Shape::default()
        };
        for column in &relation.columns {
            let at = self.add_column(table, &relation, column, stored)?;
            self.columns[at].is_key |= column.is_key;
            shape.columns.push(at as u32);
            shape.key.extend(column.is_key.then_some(at as u32));
        }
        if table.hidden_region().is_some()
            && relation.columns.iter().all(|column| *column.name != *ROW_REGION)
        {
            let column = RelationColumn {
                name: ROW_REGION.into(),
                type_oid: DataType::Text.oid(),
                type_modifier: -1,
                value_type: Some(DataType::Text),
                is_key: false,
            };
            shape.region = Some(self.add_column(table, &relation, &column, stored)? as u32);
        }
        let bind = |filter| -> Result<_> {
            let ordinals = shown.columns.iter().map(|column| ordinal(table, &column.name));
            Ok((published_rows(catalog, shown, filter)?, ordinals.collect::<Result<_>>()?))
        };
        self.routes.push(Route {
            changes: published.changes,
            as_table: shown.id,
            has_identity: !shape.key.is_empty(),
            label: record::label_of(name),
            filter: published.filter.map(bind).transpose()?,
        });
        Ok(shape)
    }

    /// The index of a column among the logged ones, which it joins if it is new.
    fn add_column(
        &mut self,
        table: &TableDesc,
        relation: &Relation,
        column: &RelationColumn,
        stored: &mut Vec<record::Column>,
    ) -> Result<usize> {
        let ordinal = ordinal(table, &column.name)?;
        if let Some(known) = self.columns.iter().position(|known| known.ordinal == ordinal) {
            return Ok(known);
        }
        let base = table.columns[ordinal].ty.base();
        // The numbers in `regclass` and its kin mean nothing to a subscriber.
        let is_plain = DataType::from_oid(base.oid(), -1).is_some() && !has_names(&base);
        let type_name = relation.types.iter().find(|name| name.oid == column.type_oid);
        stored.push(record::Column {
            name: column.name.to_string(),
            type_oid: column.type_oid,
            type_modifier: column.type_modifier,
            value_oid: is_plain.then(|| base.oid()),
            type_schema: type_name.map(|name| name.schema.to_string()).unwrap_or_default(),
            type_name: type_name.map(|name| name.name.to_string()).unwrap_or_default(),
            details: None,
        });
        self.columns.push(LoggedColumn { ordinal, is_key: false, rendered_as: (!is_plain).then_some(base) });
        Ok(self.columns.len() - 1)
    }

    /// `true` if a row filter reads the column.
    pub(crate) fn filters_by(&self, ordinal: usize) -> bool {
        self.routes.iter().filter_map(|route| route.filter.as_ref()).any(|(condition, ordinals)| {
            condition.any(&mut |e| matches!(e, Expr::Column { index, .. } if ordinals[*index] == ordinal))
        })
    }

    pub(super) fn has_route(&self, sends: impl Fn(&Route) -> bool) -> bool {
        self.routes.iter().any(sends)
    }

    /// The labels of the publications that send a row, or of all the table's publications.
    pub(super) fn labels(&self, row: Option<&record::Row>) -> impl Iterator<Item = u32> {
        let sends = move |(at, _): &(usize, &Route)| row.is_none_or(|row| row.matches[*at] != 0);
        self.routes.iter().enumerate().filter(sends).map(|(_, route)| route.label)
    }

    fn region<'a>(&'a self, row: Option<&'a [Datum]>) -> Option<&'a str> {
        match &self.home {
            Home::Anywhere => None,
            Home::Region(region) => Some(region.as_str()),
            Home::Column(ordinal) => row.and_then(|row| row[*ordinal].expect_str()),
        }
    }

    /// The region of a row, if a lane would take it elsewhere. A lane changes its region when the database gets another,
    /// so the rows of a super region never lie in one.
    pub(super) fn region_apart<'a>(&'a self, row: Option<&'a [Datum]>, lane: Lane) -> Option<&'a str> {
        let (confined, region) = (self.confined.as_ref()?, self.region(row)?);
        let is_in_lane = self.regions.get(lane.home(self.regions.len())).is_some_and(|home| home == region);
        (!is_in_lane || confined.iter().any(|own| own == region)).then_some(region)
    }

    /// A lane in the region of a row, so that logging takes the commit to no other region. `spread` picks one of several.
    pub(super) fn lane(&self, row: Option<&[Datum]>, spread: u64) -> Lane {
        let region = self.region(row);
        let home = self.regions.iter().position(|known| Some(known.as_str()) == region);
        let is_near = |lane: &Lane| Some(lane.home(self.regions.len())) == home;
        let mut lanes: Vec<Lane> = Lane::all(self.database).collect();
        if lanes.iter().any(is_near) {
            lanes.retain(is_near);
        }
        lanes[spread as usize % lanes.len()]
    }

    /// The record of a change for the routes that `sends` picks; `None` where no filter of theirs lets it pass.
    pub(super) fn row(
        &self,
        stmt: &Statement,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
        sends: &dyn Fn(&Route) -> bool,
    ) -> Option<record::Row> {
        let matches = vec![0; self.routes.len()];
        let mut record = record::Row { table: self.id.0, matches, ..record::Row::default() };
        for (row, bit, out) in [(old, OLD, &mut record.old), (new, NEW, &mut record.new)] {
            let Some(row) = row else { continue };
            for (route, bits) in self.routes.iter().zip(&mut record.matches).filter(|(route, _)| sends(route))
            {
                match meridian_budget::unchecked(|| route.passes(row)) {
                    Ok(true) => *bits |= bit,
                    Ok(false) => {}
                    Err(error) => (*bits, record.failure) = (FAILED, error.message.to_string()),
                }
            }
            if record.matches.iter().any(|bits| bits & bit != 0) {
                let value =
                    |c: &LoggedColumn| if c.is_key || bit == NEW { c.value(stmt, row) } else { Datum::Null };
                encode_values(&self.columns.iter().map(value).collect::<Vec<_>>(), out);
            }
        }
        record.matches.iter().any(|bits| *bits != 0).then_some(record)
    }
}

impl Route {
    fn passes(&self, row: &[Datum]) -> Result<bool> {
        let Some((condition, ordinals)) = &self.filter else { return Ok(true) };
        let shown: Vec<Datum> = ordinals.iter().map(|ordinal| row[*ordinal].clone()).collect();
        Ok(Scope::of_row().datum(condition, Row::Values(&shown))?.expect_bool() == Some(true))
    }
}

impl LoggedColumn {
    fn value(&self, stmt: &Statement, row: &[Datum]) -> Datum {
        let value = &row[self.ordinal];
        let Some(ty) = self.rendered_as.as_ref().filter(|_| !value.is_null()) else { return value.clone() };
        // The writer's DateStyle, extra_float_digits and search path must not reach subscribers.
        let mut context = EvalContext::default();
        if has_names(ty) {
            context.names = Some(Arc::new(QualifiedNames::of(stmt)));
        }
        let text = to_text(&context, value, ty);
        rendered(&text, value, ty)
    }
}
