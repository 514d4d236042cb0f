//! Keeps the regions of rows that another Meridian cluster publishes.

use bytes::Bytes;
use meridian_catalog::{CatalogSnapshot, ROW_REGION, Regions, SHOW_REGIONS, TableDesc};
use meridian_datum::Result;
use meridian_publisher::{Connection, Remote, Row, Value};
use meridian_session::subscriptions::{publisher_error, quoted_list};

/// Makes the publisher list and send the hidden region of its rows. PostgreSQL and older releases ignore the setting.
pub(super) async fn ask_for_regions(publisher: &mut Connection) -> Result<()> {
    let sql = format!("SELECT pg_catalog.set_config('{SHOW_REGIONS}', 'on', false)");
    publisher.query(&sql).await.map(drop).map_err(publisher_error)
}

/// The regions that the hidden column of a table accepts; `None` for a table without one.
pub(super) fn accepted(catalog: &CatalogSnapshot, table: &TableDesc) -> Option<Regions> {
    table.hidden_region().and(catalog.regions_of(table)).cloned()
}

/// The publisher's region column, where its values cannot simply be stored.
pub(super) struct SentRegion {
    at: usize,
    /// `None` if the table here has no such column.
    accepted: Option<Regions>,
}

impl SentRegion {
    pub(super) fn of(catalog: &CatalogSnapshot, own: &TableDesc, remote: &Remote) -> Option<SentRegion> {
        let at = remote.columns.iter().position(|column| column.name == ROW_REGION)?;
        let is_plain = own.column_by_name(ROW_REGION).is_some_and(|(_, column)| !column.hidden);
        (!is_plain).then(|| SentRegion { at, accepted: accepted(catalog, own) })
    }

    /// Leaves the region out of a new row if the table has none. A region that the database lacks becomes its primary.
    pub(super) fn adapt(&self, row: &mut Row) {
        let Some(value) = row.get_mut(self.at) else { return };
        let Some(regions) = &self.accepted else {
            *value = Value::Unchanged;
            return;
        };
        let is_known = match &*value {
            Value::Text(name) => regions.all.iter().any(|known| known.as_bytes() == &name[..]),
            Value::Null => false,
            Value::Unchanged => true,
        };
        if !is_known {
            *value = Value::Text(Bytes::from(regions.primary.clone()));
        }
    }
}

/// The select list that copies `columns`, with regions as [`SentRegion::adapt`] makes them.
pub(super) fn select_list(columns: &str, regions: &Regions) -> String {
    let all = quoted_list(&Vec::from_iter(regions.all.iter().cloned()), '\'');
    let primary = quoted_list(std::slice::from_ref(&regions.primary), '\'');
    let known = format!("CASE WHEN {ROW_REGION} IN ({all}) THEN {ROW_REGION} ELSE {primary} END");
    let items = columns.split(", ").map(|column| if column == ROW_REGION { known.as_str() } else { column });
    items.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_regions_become_the_primary_one() {
        let mut regions = Regions::new("us".to_owned());
        regions.all.insert("eu".to_owned());
        let text = |name: &'static str| Value::Text(Bytes::from(name));
        let adapted = |accepted: Option<Regions>, name| {
            let mut row = vec![text(name)];
            SentRegion { at: 0, accepted }.adapt(&mut row);
            row.remove(0)
        };
        assert_eq!(adapted(Some(regions.clone()), "eu"), text("eu"));
        assert_eq!(adapted(Some(regions.clone()), "mars"), text("us"));
        assert_eq!(adapted(None, "eu"), Value::Unchanged);
        assert_eq!(
            select_list("id, meridian_region", &regions),
            "id, CASE WHEN meridian_region IN ('eu', 'us') THEN meridian_region ELSE 'us' END"
        );
    }
}
