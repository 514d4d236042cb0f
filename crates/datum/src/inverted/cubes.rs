//! `gist_cube_ops`: a token for each cell that a cube lies in, by its first two dimensions.
//!
//! A cube may contain one of fewer dimensions, whatever its other coordinates are. So each cube also has the cells of
//! its first dimension alone.

use super::cells::{Area, place_of_float};
use super::{Class, Method, Search, Tokens};
use crate::datum::Datum;
use crate::error::Result;
use crate::plain::cube::Cube;

/// The kinds of tokens: the line of a cube with one dimension or none, and the line and the plane of other cubes.
const ONLY_LINE: u8 = 1;
const LINE: u8 = 2;
const PLANE: u8 = 3;

const fn class(oid: u32, input: u32) -> Class {
    let name = "gist_cube_ops";
    let operators: &[&str] = &["&&", "@>", "<@", "="];
    Class {
        method: Method::Gist,
        oid,
        name,
        family: (oid, name),
        input,
        is_default: true,
        key: 0,
        operators,
        tokens,
        search,
    }
}

pub(super) static CUBES: Class = class(16_053, 16_051);
pub(super) static PLACES: Class = class(16_063, 16_061);

fn areas(value: &Datum) -> (Area<1>, Option<Area<2>>) {
    const WHOLE: [u64; 2] = [0, u64::MAX];
    let places =
        |side: [f64; 2]| if side.iter().any(|x| x.is_nan()) { WHOLE } else { side.map(place_of_float) };
    let sides: Vec<[u64; 2]> = Cube::of(value).sides().take(2).map(places).collect();
    let [low, high] = sides.first().copied().unwrap_or(WHOLE);
    let plane = sides.get(1).map(|second| Area { low: [low, second[0]], high: [high, second[1]] });
    (Area { low: [low], high: [high] }, plane)
}

fn tokens(value: &Datum, out: &mut Tokens) {
    let mut push = |kind: u8, cells: Vec<Vec<u8>>| {
        cells.iter().for_each(|cell| out.push(&[&[kind], cell.as_slice()].concat()))
    };
    match areas(value) {
        (line, None) => push(ONLY_LINE, line.cells()),
        (line, Some(plane)) => {
            push(LINE, line.cells());
            push(PLANE, plane.cells());
        }
    }
}

/// Where an operator is true, the cubes overlap in the dimensions that both have.
fn search(_: &str, query: &Datum) -> Result<Search> {
    let (line, plane) = areas(query);
    Ok(Search::any([
        line.search(ONLY_LINE),
        plane.map_or_else(|| line.search(LINE), |plane| plane.search(PLANE)),
    ]))
}
