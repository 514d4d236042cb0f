//! A catalog to plan on, and plans in words.

use std::sync::Arc;

use meridian_catalog::{
    AccessMethod, CatalogSnapshot, CheckDesc, ColumnDesc, ColumnId, ColumnStatistics, DatabaseDesc,
    DatabaseId, Direction, ExpressionDesc, IndexColumn, IndexDesc, IndexId, IndexState, Interleave,
    SchemaDesc, SchemaId, TableDesc, TableId, TableStatistics,
};
use meridian_datum::{DataType, Datum, EvalContext, SqlError};
use meridian_types::Timestamp;

use crate::ddl::{Ddl, Dropped};
use crate::{PlanContext, PlannedStatement, parse, plan_statement};

pub(super) struct Fixture {
    pub(super) snapshot: Arc<CatalogSnapshot>,
    pub(super) eval: EvalContext,
    path: Vec<String>,
}

fn column(id: u32, name: &str, ty: DataType, nullable: bool) -> ColumnDesc {
    ColumnDesc {
        id: ColumnId(id),
        name: name.into(),
        ty,
        nullable,
        refuses_null: false,
        not_null: None,
        is_virtual: false,
        default: None,
        identity: None,
        generated: false,
        missing: None,
        hidden: false,
    }
}

fn index(id: u32, name: &str, columns: &[u32], unique: bool) -> IndexDesc {
    IndexDesc {
        id: IndexId(id),
        oid: 20_000 + id,
        name: name.into(),
        method: AccessMethod::Btree,
        unique,
        constraint_oid: (id == 1).then_some(30_000),
        columns: columns
            .iter()
            .map(|c| IndexColumn {
                column: ColumnId(*c),
                direction: Direction::Ascending,
                class: None,
                nulls_apart: false,
                collation: None,
            })
            .collect(),
        storing: Vec::new(),
        predicate: None,
        expressions: Vec::new(),
        buckets: 0,
        excluded: None,
        near: None,
        nulls_equal: false,
        settings: Default::default(),
        is_global: false,
        family: None,
        is_internal: false,
        state: IndexState::Public,
        memo: Default::default(),
    }
}

/// `name type [!]`, comma-separated; `!` is NOT NULL.
fn table(id: u32, name: &str, columns: &str, key: &[u32], indexes: Vec<IndexDesc>) -> TableDesc {
    let columns: Vec<ColumnDesc> = columns
        .split(", ")
        .enumerate()
        .map(|(i, c)| {
            let mut words = c.split(' ');
            let name = words.next().unwrap();
            let ty = DataType::from_name(words.next().unwrap()).unwrap();
            column(i as u32 + 1, name, ty, words.next().is_none())
        })
        .collect();
    TableDesc {
        id: TableId(id),
        storage: TableId(id),
        schema: SchemaId(2200),
        name: name.into(),
        owner: "root".into(),
        next_column: columns.len() as u32 + 1,
        columns,
        primary: index(1, &format!("{name}_pkey"), key, true),
        indexes,
        checks: Vec::new(),
        foreign_keys: Vec::new(),
        interleave: None,
        storage_parameters: Vec::new(),
        next_index: 10,
        version: 1,
        valid_from: Timestamp::from_nanos(1),
        dropped_at: None,
        successor: None,
        scaffold: None,
        row_region: None,
        notes: Default::default(),
        quiet_changes: 0,
        materialized: None,
        partition: None,
        partitioning: None,
    }
}

impl Fixture {
    pub(super) fn new() -> Fixture {
        let mut accounts = table(
            16_400,
            "accounts",
            "aid int4 !, bid int4, abalance int4, filler text",
            &[1],
            vec![index(2, "accounts_bid_idx", &[2], false)],
        );
        accounts.checks.push(CheckDesc {
            enforced: true,
            oid: 31_000,
            name: "accounts_check".into(),
            expr: "abalance > - 1000000".into(),
            validated: true,
        });
        let mut orders = table(
            16_410,
            "orders",
            "id int8 !, customer int4 !, placed timestamptz, total numeric, state text",
            &[1],
            vec![
                index(2, "orders_customer_placed_idx", &[2, 3], false),
                index(3, "orders_state_key", &[5], true),
            ],
        );
        orders.columns[4].default = Some("'new'".into());
        orders.columns[0].default = Some("unique_rowid()".into());
        let customers =
            table(16_420, "customers", "id int4 !, name text !, city varchar, vip bool", &[1], Vec::new());
        let mut items =
            table(16_430, "items", "id int8 !, line int4 !, sku text, qty int4", &[1, 2], Vec::new());
        items.interleave = Some(Interleave { parent: TableId(16_410), shared_columns: 1, cascade: true });
        let mut log = table(16_440, "log", "at timestamptz, note text, rowid int8 !", &[3], Vec::new());
        log.columns[2].hidden = true;
        log.columns[2].default = Some("unique_rowid()".into());
        log.primary.constraint_oid = None;
        let partial = |id: u32, name: &str, columns: &[u32], unique: bool, predicate: &str| IndexDesc {
            predicate: Some(predicate.into()),
            ..index(id, name, columns, unique)
        };
        let mut tickets = table(
            16_450,
            "tickets",
            "id int8 !, state text, prio int4, who int4, urgent bool, due date",
            &[1],
            vec![
                partial(2, "tickets_open_idx", &[4], false, "(state = 'open')"),
                partial(3, "tickets_high_idx", &[6], false, "(prio > 5)"),
                partial(4, "tickets_due_idx", &[6, 4], false, "(who IS NOT NULL)"),
                partial(5, "tickets_urgent_key", &[4], true, "(urgent AND (prio >= 9))"),
            ],
        );
        for i in &mut tickets.indexes {
            i.oid += 100;
        }
        let expression = |id: u32, name: &str, text: &str, ty: DataType| ExpressionDesc {
            id: ColumnId(id),
            name: name.into(),
            text: text.into(),
            ty,
            is_call: name != "expr",
        };
        let people = table(
            16_460,
            "people",
            "id int4 !, name text, city varchar, a int4, b int4",
            &[1],
            vec![
                IndexDesc {
                    expressions: vec![expression(6, "lower", "lower(name)", DataType::Text)],
                    ..index(2, "people_lower_key", &[6], true)
                },
                IndexDesc {
                    columns: vec![
                        IndexColumn {
                            column: ColumnId(3),
                            direction: Direction::Ascending,
                            class: None,
                            nulls_apart: false,
                            collation: None,
                        },
                        IndexColumn {
                            column: ColumnId(7),
                            direction: Direction::Descending,
                            class: None,
                            nulls_apart: false,
                            collation: None,
                        },
                    ],
                    expressions: vec![expression(7, "expr", "(a + b)", DataType::Int4)],
                    ..index(3, "people_city_expr_idx", &[3], false)
                },
                IndexDesc {
                    expressions: vec![expression(8, "upper", "upper(city)", DataType::Text)],
                    predicate: Some("(a > 0)".into()),
                    ..index(4, "people_upper_key", &[8], true)
                },
            ],
        );
        let people = TableDesc { next_column: 9, ..people };
        let inverted = |id: u32, name: &str, columns: &[u32]| IndexDesc {
            method: AccessMethod::Gin,
            ..index(id, name, columns, false)
        };
        let mut paths = inverted(3, "docs_paths_idx", &[2]);
        paths.columns[0].class = Some(10_091);
        paths.predicate = Some("(size > 10)".into());
        let mut docs = table(
            16_470,
            "docs",
            "id int8 !, doc jsonb, tags _text, size int4",
            &[1],
            vec![
                inverted(2, "docs_doc_idx", &[2]),
                paths,
                inverted(4, "docs_tags_idx", &[3]),
                IndexDesc {
                    expressions: vec![expression(5, "expr", "(doc -> 'labels'::text)", DataType::Jsonb)],
                    ..inverted(5, "docs_labels_idx", &[5])
                },
            ],
        );
        docs.next_column = 6;
        for i in &mut docs.indexes {
            i.oid += 300;
        }
        let snapshot = CatalogSnapshot::new(
            1,
            Timestamp::from_nanos(1),
            [DatabaseDesc {
                id: DatabaseId(5),
                name: "defaultdb".into(),
                owner: "root".into(),
                notes: Default::default(),
            }],
            [SchemaDesc {
                id: SchemaId(2200),
                database: DatabaseId(5),
                name: "public".into(),
                owner: "root".into(),
                notes: Default::default(),
            }],
            [accounts, orders, customers, items, log, tickets, people, docs],
        )
        .with_statistics([
            (TableId(16_400), TableStatistics::of_rows(1_000_000.0)),
            (TableId(16_410), TableStatistics::of_rows(100_000.0)),
            (TableId(16_420), TableStatistics::of_rows(1_000.0)),
        ]);
        Fixture {
            snapshot: Arc::new(snapshot),
            eval: EvalContext::default(),
            path: vec!["$user".into(), "public".into()],
        }
    }

    /// The same tables as ANALYZE knows them: a hundred orders for each customer, five items for each order, and few
    /// cities.
    pub(super) fn analyzed() -> Fixture {
        let fixture = Fixture::new();
        let numbers = |to: i64| (0..=100).map(|n| Datum::Int(n * to / 100)).collect::<Vec<_>>();
        let texts = |values: &[(&str, f64)]| -> Vec<(Datum, f64)> {
            values.iter().map(|(v, f)| (Datum::from(*v), *f)).collect()
        };
        let column = |distinct: f64, common: Vec<(Datum, f64)>, bounds: Vec<Datum>| ColumnStatistics {
            width: 8.0,
            distinct,
            common,
            bounds,
            ..ColumnStatistics::default()
        };
        let cities: Vec<(String, f64)> = (0..10).map(|n| (format!("city {n}"), 0.1)).collect();
        let cities: Vec<(&str, f64)> = cities.iter().map(|(name, part)| (name.as_str(), *part)).collect();
        let names = || (0..=100).map(|n| Datum::from(format!("name {n:03}").as_str())).collect::<Vec<_>>();
        let states = texts(&[("done", 0.98), ("new", 0.02)]);
        let known: Vec<(u32, f64, Vec<(usize, ColumnStatistics)>)> = vec![
            (
                16_410,
                100_000.0,
                vec![
                    (0, column(-1.0, Vec::new(), numbers(100_000))),
                    (1, column(1_000.0, Vec::new(), numbers(1_000))),
                    (4, column(2.0, states, Vec::new())),
                ],
            ),
            (
                16_420,
                1_000.0,
                vec![
                    (0, column(-1.0, Vec::new(), numbers(1_000))),
                    (1, column(-1.0, Vec::new(), names())),
                    (2, column(10.0, texts(&cities), Vec::new())),
                ],
            ),
            (
                16_430,
                500_000.0,
                vec![
                    (0, column(-0.2, Vec::new(), numbers(100_000))),
                    (1, column(5.0, Vec::new(), numbers(5))),
                    (2, column(2_000.0, Vec::new(), names())),
                ],
            ),
            (
                16_460,
                2_000.0,
                vec![
                    (0, column(-1.0, Vec::new(), numbers(2_000))),
                    (1, column(-1.0, Vec::new(), names())),
                    (2, column(10.0, texts(&cities), Vec::new())),
                ],
            ),
        ];
        let statistics = known.into_iter().map(|(id, rows, columns)| {
            let table = fixture.snapshot.table(TableId(id)).unwrap();
            let of_table = TableStatistics::of_rows(rows);
            let with = columns.iter().fold(of_table, |s, (at, c)| s.with_column(&table.columns[*at], c));
            (TableId(id), with)
        });
        let snapshot =
            CatalogSnapshot::clone(&fixture.snapshot).with_statistics(statistics.collect::<Vec<_>>());
        Fixture { snapshot: Arc::new(snapshot), ..fixture }
    }

    pub(super) fn ctx(&self) -> PlanContext<'_> {
        static LOGIN: meridian_datum::Observed<&str> = meridian_datum::Observed::new("root");
        PlanContext {
            snapshot: &self.snapshot,
            database: "defaultdb",
            user: "root",
            is_unlisted: true,
            session_user: &LOGIN,
            row_security: true,
            self_grant: Default::default(),
            rights_version: Default::default(),
            search_path: &self.path,
            unquoted_body: None,
            is_built_in_body: false,
            param_types: &[],
            eval: &self.eval,
            variables: &crate::NO_VARIABLES,
            random_serials: false,
            reverses_sequences: false,
            checks_bodies: false,
            body_rules: Default::default(),
            steering: Default::default(),
        }
    }

    pub(super) fn plan(&self, sql: &str) -> Result<PlannedStatement, SqlError> {
        let parsed = parse(sql)?;
        assert_eq!(parsed.len(), 1, "one statement: {sql}");
        // The context remembers that a statement has read the clock.
        plan_statement(&PlanContext { eval: &self.eval.within(), ..self.ctx() }, &parsed[0])
    }
}

/// What a plan says besides its operators.
pub(super) fn footer(p: &PlannedStatement) -> String {
    let mut parts = Vec::new();
    if let Some(c) = &p.columns {
        let list: Vec<String> = c.iter().map(|c| format!("{} {}", c.name, c.ty)).collect();
        parts.push(format!("=> {}", list.join(", ")));
    }
    if !p.param_types.is_empty() {
        let list: Vec<String> = p.param_types.iter().map(ToString::to_string).collect();
        parts.push(format!("params {}", list.join(", ")));
    }
    if p.single_operation {
        parts.push("single".into());
    } else if p.is_read_only {
        parts.push("read".into());
    }
    if !p.cacheable {
        parts.push("once".into());
    }
    parts.join("; ")
}

pub(super) fn error(e: &SqlError) -> String {
    let mut out = format!("ERROR {}: {}", e.state, e.message);
    if let Some(p) = e.position {
        out.push_str(&format!("\nPOSITION {p}"));
    }
    if let Some(d) = &e.detail {
        out.push_str(&format!("\nDETAIL {d}"));
    }
    if let Some(h) = &e.hint {
        out.push_str(&format!("\nHINT {h}"));
    }
    out
}

/// A schema change, shortly: descriptors it refers to are left to their names.
pub(super) fn ddl(d: &Ddl) -> String {
    let mut text = match d {
        Ddl::CreateTable(t) => format!("{t:#?}"),
        Ddl::AlterTable { table, actions } => format!("AlterTable {} {actions:#?}", table.name),
        Ddl::Drop(Dropped { schemas, tables, objects, parts, .. })
            if schemas.is_empty() && objects.is_empty() && parts.is_empty() =>
        {
            format!("DropTable {}", tables.iter().map(|t| t.name.as_str()).collect::<Vec<_>>().join(", "))
        }
        Ddl::Truncate { tables, .. } => {
            format!("Truncate {}", tables.iter().map(|t| t.name.as_str()).collect::<Vec<_>>().join(", "))
        }
        Ddl::CreateIndex { table, index, .. } => format!("CreateIndex on {} {index:#?}", table.name),
        Ddl::DropIndex { indexes } => {
            format!("DropIndex {:?}", indexes.iter().map(|(t, i)| (t.name.as_str(), i.0)).collect::<Vec<_>>())
        }
        Ddl::CreateTableAs { table, .. } => format!("CreateTableAs {table:#?}"),
        other => format!("{other:?}"),
    };
    // Blank lines divide the blocks of a golden file.
    while text.contains("\n\n") {
        text = text.replace("\n\n", "\n");
    }
    text
}
