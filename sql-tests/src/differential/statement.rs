//! Whole statements.

use rand::Rng;
use rand::rngs::SmallRng;

use super::catalogue::Catalogue;
use super::expression::Scope;
use super::schema::{Schema, Table};
use super::tree::{Tree, all, list, maybe, text, value};
use super::types::{self, PLAIN, pick};

const DEPTH: u32 = 3;

pub(super) fn random(rng: &mut SmallRng, catalogue: &Catalogue, schema: &Schema) -> Tree {
    let mut scope = Scope { rng, catalogue, columns: Vec::new(), tables: &schema.tables };
    match scope.rng.random_range(0..26) {
        0..9 => plain(&mut scope),
        9..12 => grouped(&mut scope),
        12..14 => windowed(&mut scope),
        14..16 => combined(&mut scope),
        16 => derived(&mut scope),
        17 | 18 => lateral(&mut scope),
        19 => collected(&mut scope),
        20 => recursive(&mut scope),
        21 => write_from_another(&mut scope),
        _ => write(&mut scope),
    }
}

fn table<'a>(scope: &mut Scope<'a>) -> &'a Table {
    &scope.tables[scope.rng.random_range(0..scope.tables.len())]
}

/// Makes a table's columns known under a name of its own.
fn enter(scope: &mut Scope<'_>, alias: &str) -> String {
    let table = table(scope);
    scope.columns.extend(table.columns.iter().map(|(name, of)| (format!("{alias}.{name}"), *of)));
    format!("{} AS {alias}", table.name)
}

/// One table or several, joined.
fn from(scope: &mut Scope<'_>) -> Tree {
    let first = enter(scope, "a");
    let joined = (0..scope.rng.random_range(0..3)).map(|i| {
        let kind = pick(scope.rng, &[" JOIN ", " LEFT JOIN ", " RIGHT JOIN ", " FULL JOIN ", " JOIN "]);
        let before = scope.columns.len();
        let next = enter(scope, ["b", "c"][i]);
        // FULL JOIN wants a comparison of both sides that can be hashed or merged.
        let (left, right) = scope.columns.split_at(before);
        let pairs: Vec<(&String, &String)> = left
            .iter()
            .filter(|(_, of)| PLAIN.contains(of))
            .flat_map(|(name, of)| {
                right.iter().filter(move |other| other.1 == *of).map(move |other| (name, &other.0))
            })
            .collect();
        let (left, right) = pairs[scope.rng.random_range(0..pairs.len())];
        let on = format!(" ON {left} = {right}");
        let more =
            if kind == " FULL JOIN " { text("") } else { maybe(all![" AND ", scope.value("bool", 1)]) };
        all![kind, next, on, more]
    });
    all![" FROM ", first, list("", 0, joined.collect())]
}

fn filter(scope: &mut Scope<'_>) -> Tree {
    if scope.rng.random_ratio(1, 4) {
        return text("");
    }
    maybe(all![" WHERE ", scope.value("bool", DEPTH)])
}

/// Columns of a result, and whether equal rows look alike, so that an order and a limit mean the same everywhere.
fn outputs(scope: &mut Scope<'_>) -> (Vec<Tree>, Vec<&'static str>) {
    (0..scope.rng.random_range(1..5))
        .map(|_| {
            let of = types::random(scope.rng);
            (scope.value(of, DEPTH), of)
        })
        .unzip()
}

/// An order by all columns, and a part of the rows.
fn order(scope: &mut Scope<'_>, kinds: &[&str]) -> Tree {
    if !kinds.iter().all(|of| PLAIN.contains(of)) || scope.rng.random_ratio(1, 3) {
        return text("");
    }
    let keys = (1..=kinds.len()).map(|i| {
        let way = pick(scope.rng, &["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]);
        text(format!("{i}{way}"))
    });
    let keys: Vec<Tree> = keys.collect();
    let least = keys.len();
    let limit = maybe(text(format!(" LIMIT {}", scope.rng.random_range(0..6))));
    let offset = maybe(text(format!(" OFFSET {}", scope.rng.random_range(0..4))));
    maybe(all![" ORDER BY ", list(", ", least, keys), limit, offset])
}

fn plain(scope: &mut Scope<'_>) -> Tree {
    let from = from(scope);
    let (columns, kinds) = outputs(scope);
    let distinct = if scope.rng.random_ratio(1, 6) { maybe(text("DISTINCT ")) } else { text("") };
    let filter = filter(scope);
    let order = order(scope, &kinds);
    // What is ordered by its columns' numbers keeps all of them.
    let least = if order.to_string().is_empty() { 1 } else { columns.len() };
    all!["SELECT ", distinct, list(", ", least, columns), from, filter, order]
}

fn grouped(scope: &mut Scope<'_>) -> Tree {
    let from = from(scope);
    let filter = filter(scope);
    let keys: Vec<String> = (0..scope.rng.random_range(0..3))
        .map(|_| scope.columns[scope.rng.random_range(0..scope.columns.len())].0.clone())
        .collect();
    let catalogue = scope.catalogue;
    let aggregate = |scope: &mut Scope<'_>| {
        let of = &catalogue.aggregates[scope.rng.random_range(0..catalogue.aggregates.len())];
        let distinct = if scope.rng.random_ratio(1, 5) { maybe(text("DISTINCT ")) } else { text("") };
        let argument = scope.value(of.arguments[0], 2);
        let only = if scope.rng.random_ratio(1, 5) {
            maybe(all![" FILTER (WHERE ", scope.value("bool", 1), ")"])
        } else {
            text("")
        };
        (value(of.result, all![format!("{}(", of.name), distinct, argument, ")", only]), of.result)
    };
    let mut columns: Vec<Tree> = keys.iter().map(|key| text(key.clone())).collect();
    for _ in 0..scope.rng.random_range(1..4) {
        columns.push(aggregate(scope).0);
    }
    let having = if scope.rng.random_ratio(1, 4) {
        let (tree, of) = aggregate(scope);
        maybe(all![" HAVING ", tree, format!(" IS DISTINCT FROM {}", types::literal(scope.rng, of))])
    } else {
        text("")
    };
    let group = if keys.is_empty() {
        text("")
    } else {
        let way = pick(scope.rng, &["", "", "", "ROLLUP ", "CUBE ", "GROUPING SETS "]);
        text(if way.is_empty() {
            format!(" GROUP BY {}", keys.join(", "))
        } else {
            format!(" GROUP BY {way}({})", keys.join(", "))
        })
    };
    all!["SELECT ", list(", ", 1, columns), from, filter, group, having]
}

fn windowed(scope: &mut Scope<'_>) -> Tree {
    let from = enter(scope, "a");
    let key = scope.columns[0].0.clone();
    let filter = filter(scope);
    let catalogue = scope.catalogue;
    let columns = (0..scope.rng.random_range(1..4)).map(|_| {
        let routines = if scope.rng.random() { &catalogue.windows } else { &catalogue.aggregates };
        let of = &routines[scope.rng.random_range(0..routines.len())];
        let arguments = of.arguments.iter().map(|of| scope.value(of, 1)).collect();
        let plain: Vec<String> =
            scope.columns.iter().filter(|(_, of)| PLAIN.contains(of)).map(|c| c.0.clone()).collect();
        let first = plain[scope.rng.random_range(0..plain.len())].clone();
        let part = maybe(text(format!("PARTITION BY {} ", plain[scope.rng.random_range(0..plain.len())])));
        let frames = [
            "",
            "",
            " ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING",
            " ROWS BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW EXCLUDE TIES",
            " GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW",
            " RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
        ];
        let frame = maybe(text(pick(scope.rng, &frames)));
        let call = all![format!("{}(", of.name), list(", ", of.arguments.len(), arguments), ")"];
        all![call, " OVER (", part, format!("ORDER BY {first}, {key}"), frame, ")"]
    });
    let columns = columns.collect();
    all!["SELECT ", list(", ", 1, columns), format!(" FROM {from}"), filter]
}

/// Several selects of the same types.
fn combined(scope: &mut Scope<'_>) -> Tree {
    let kinds: Vec<&'static str> =
        (0..scope.rng.random_range(1..4)).map(|_| types::random(scope.rng)).collect();
    let mut parts = Vec::new();
    for i in 0..scope.rng.random_range(2..4) {
        scope.columns.clear();
        let word = pick(scope.rng, &[" UNION ", " UNION ALL ", " INTERSECT ", " EXCEPT ", " EXCEPT ALL "]);
        let from = enter(scope, "a");
        let columns = kinds.iter().map(|of| scope.value(of, 2)).collect();
        let filter = filter(scope);
        let select = all!["(SELECT ", list(", ", kinds.len(), columns), format!(" FROM {from}"), filter, ")"];
        parts.push(if i == 0 { select } else { maybe(all![word, select]) });
    }
    let order = order(scope, &kinds);
    all![Tree::All(parts), order]
}

/// A select from a select.
fn derived(scope: &mut Scope<'_>) -> Tree {
    let from = from(scope);
    let kinds: Vec<&'static str> =
        (0..scope.rng.random_range(1..4)).map(|_| types::random(scope.rng)).collect();
    let columns: Vec<Tree> =
        kinds.iter().enumerate().map(|(i, of)| all![scope.value(of, 2), format!(" AS d{i}")]).collect();
    let inner = filter(scope);
    scope.columns = kinds.iter().enumerate().map(|(i, of)| (format!("d.d{i}"), *of)).collect();
    let (outer, _) = outputs(scope);
    let filter = filter(scope);
    let least = columns.len();
    let inner = all!["SELECT ", list(", ", least, columns), from, inner];
    if scope.rng.random() {
        all!["SELECT ", list(", ", 1, outer), " FROM (", inner, ") AS d", filter]
    } else {
        all!["WITH d AS (", inner, ") SELECT ", list(", ", 1, outer), " FROM d", filter]
    }
}

/// A write, and what it leaves; all of it is rolled back.
fn write(scope: &mut Scope<'_>) -> Tree {
    let table = table(scope);
    let name = &table.name;
    scope.columns = table.columns.iter().map(|(column, of)| (format!("{name}.{column}"), *of)).collect();
    let statement = match scope.rng.random_range(0..4) {
        0 => all![format!("DELETE FROM {name}"), filter(scope), maybe(text(" RETURNING *"))],
        1 | 2 => {
            let mut changed: Vec<&(String, &'static str)> = table.columns[1..].iter().collect();
            changed.truncate(scope.rng.random_range(1..=changed.len()));
            let set =
                changed.iter().map(|(column, of)| all![format!("{column} = "), scope.value(of, 2)]).collect();
            let filter = filter(scope);
            all![format!("UPDATE {name} SET "), list(", ", 1, set), filter, maybe(text(" RETURNING *"))]
        }
        _ => {
            let columns: Vec<&str> = table.columns.iter().map(|c| c.0.as_str()).collect();
            let values = table.columns[1..].iter().map(|(_, of)| all![", ", scope.value(of, 1)]).collect();
            let shift = scope.rng.random_range(0..8);
            let conflict = match scope.rng.random_range(0..3) {
                0 => text(""),
                1 => text(" ON CONFLICT DO NOTHING"),
                _ => {
                    let (column, of) = &table.columns[1];
                    all![format!(" ON CONFLICT (id) DO UPDATE SET {column} = "), scope.value(of, 1)]
                }
            };
            all![
                format!("INSERT INTO {name} ({}) SELECT id + {shift}", columns.join(", ")),
                Tree::All(values),
                format!(" FROM {name}"),
                conflict,
            ]
        }
    };
    all!["BEGIN; ", statement, format!("; SELECT * FROM {name}; ROLLBACK")]
}

/// What a row of one table has to do with rows of another, or with what a function makes of it.
fn lateral(scope: &mut Scope<'_>) -> Tree {
    let first = enter(scope, "a");
    let other = match scope.rng.random_range(0..6) {
        0 => {
            let (least, most) = (scope.value("int2", 1), scope.value("int2", 1));
            scope.columns.push(("b.v".to_owned(), "int4"));
            // Not more than a few.
            all!["generate_series((", least, ") % 5, (", most, ") % 9) AS b(v)"]
        }
        1 => {
            let array = scope.value("_int4", 1);
            scope.columns.push(("b.v".to_owned(), "int4"));
            scope.columns.push(("b.n".to_owned(), "int8"));
            all!["unnest(", array, ") WITH ORDINALITY AS b(v, n)"]
        }
        2 => {
            let array = scope.value("_text", 1);
            scope.columns.push(("b.v".to_owned(), "text"));
            all!["unnest(", array, ") AS b(v)"]
        }
        3 => {
            let name = pick(scope.rng, &["jsonb_array_elements", "jsonb_path_query"]);
            let document = scope.value("jsonb", 1);
            scope.columns.push(("b.v".to_owned(), "jsonb"));
            let path = if name == "jsonb_path_query" { ", '$.**'" } else { "" };
            all![value("setof jsonb", all![format!("{name}("), document, format!("{path})")]), " AS b(v)"]
        }
        _ => {
            let table = table(scope);
            let before = scope.columns.len();
            scope.columns.extend(table.columns.iter().map(|(name, of)| (format!("i.{name}"), *of)));
            let of = types::random(scope.rng);
            let (column, filter) = (scope.value(of, 1), filter(scope));
            scope.columns.truncate(before);
            scope.columns.push(("b.v".to_owned(), of));
            let limit = maybe(text(format!(" ORDER BY i.id LIMIT {}", scope.rng.random_range(1..4))));
            all![
                "LATERAL (SELECT ",
                column,
                format!(" AS v FROM {} AS i", table.name),
                filter,
                limit,
                ") AS b"
            ]
        }
    };
    let join = pick(scope.rng, &[" CROSS JOIN ", " LEFT JOIN "]);
    let on = if join == " LEFT JOIN " { all![" ON ", scope.value("bool", 1)] } else { text("") };
    let (columns, _) = outputs(scope);
    let filter = filter(scope);
    all!["SELECT ", list(", ", 1, columns), format!(" FROM {first}{join}"), other, on, filter]
}

/// Aggregates whose answer depends on an order, which they are told.
fn collected(scope: &mut Scope<'_>) -> Tree {
    let from = enter(scope, "a");
    let filter = filter(scope);
    let group = &scope.columns[scope.rng.random_range(0..scope.columns.len())].0.clone();
    let columns = (0..scope.rng.random_range(1..4)).map(|_| {
        let name = pick(scope.rng, &["array_agg", "string_agg", "jsonb_agg", "json_agg", "jsonb_object_agg"]);
        let argument = match name {
            "string_agg" => all![scope.value("text", 1), ", ", scope.value("text", 0)],
            "jsonb_object_agg" => all!["a.id, ", scope.value("int4", 1)],
            "array_agg" => scope.value("int8", 1),
            _ => {
                let of = types::random(scope.rng);
                scope.value(of, 1)
            }
        };
        let only = if scope.rng.random_ratio(1, 4) {
            maybe(all![" FILTER (WHERE ", scope.value("bool", 1), ")"])
        } else {
            text("")
        };
        all![format!("{name}("), argument, " ORDER BY a.id)", only]
    });
    let columns = columns.collect();
    all![
        "SELECT ",
        list(", ", 1, columns),
        format!(" FROM {from}"),
        filter,
        maybe(text(format!(" GROUP BY {group}")))
    ]
}

/// Steps from row to row, and not many.
fn recursive(scope: &mut Scope<'_>) -> Tree {
    let from = enter(scope, "a");
    let (first, begin) = (scope.value("int4", 1), filter(scope));
    scope.columns.push(("r.n".to_owned(), "int4"));
    scope.columns.push(("r.v".to_owned(), "int4"));
    let (next, condition) = (scope.value("int4", 1), scope.value("bool", 1));
    let union = pick(scope.rng, &[" UNION ", " UNION ALL "]);
    all![
        "WITH RECURSIVE r(n, v) AS (SELECT 1, ",
        first,
        format!(" FROM {from}"),
        begin,
        format!("{union}SELECT r.n + 1, "),
        next,
        format!(" FROM r JOIN {from} ON a.id = r.n WHERE r.n < 4 AND "),
        condition,
        ") SELECT n, v FROM r",
    ]
}

/// UPDATE ... FROM, DELETE ... USING and MERGE, by rows that match once at most.
fn write_from_another(scope: &mut Scope<'_>) -> Tree {
    let (table, source) = (table(scope), table(scope));
    let name = &table.name;
    scope.columns = table.columns.iter().map(|(column, of)| (format!("x.{column}"), *of)).collect();
    scope.columns.extend(source.columns.iter().map(|(column, of)| (format!("s.{column}"), *of)));
    let (column, of) = &table.columns[1];
    let condition = maybe(all![" AND ", scope.value("bool", 1)]);
    let changed = all![format!("{column} = "), scope.value(of, 2)];
    let from = &source.name;
    let statement = match scope.rng.random_range(0..4) {
        0 => all![
            format!("UPDATE {name} AS x SET "),
            changed,
            format!(" FROM {from} AS s WHERE x.id = s.id"),
            condition,
            maybe(text(" RETURNING x.*, s.id")),
        ],
        1 => all![
            format!("DELETE FROM {name} AS x USING {from} AS s WHERE x.id = s.id"),
            condition,
            maybe(text(" RETURNING x.id")),
        ],
        _ => {
            let shift = scope.rng.random_range(0..5);
            all![
                format!("MERGE INTO {name} AS x USING {from} AS s ON x.id = s.id + {shift} WHEN MATCHED"),
                condition,
                " THEN UPDATE SET ",
                changed,
                maybe(text(" WHEN MATCHED THEN DELETE")),
                maybe(text(" WHEN NOT MATCHED THEN INSERT (id) VALUES (s.id + 100)")),
            ]
        }
    };
    all!["BEGIN; ", statement, format!("; SELECT * FROM {name}; ROLLBACK")]
}
