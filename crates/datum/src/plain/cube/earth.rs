//! The extension `earthdistance`: distances on a sphere, between cubes in metres and between points in miles.
//!
//! `earth` is a domain in PostgreSQL. Here it is a type with the bytes of `cube`, whose input checks the same.

use std::f64::consts::{PI, TAU};

use super::{C, CUBE, Cube, expect_float, text};
use crate::cast::CastContext::Implicit;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::Ty::{self, Float8};
use crate::func::{FunctionDef, ScalarFn, def};
use crate::plain::geometry::{POINT, bounds};
use crate::plain::{Cast, PlainType, expect_plain};
use crate::state::SqlState;
use crate::types::TypeInfo;

const METRES: f64 = 6_378_168.0;
const MILES: f64 = 3_958.747_716;
const DEGREE: f64 = PI / 180.0;

pub(crate) static EARTH: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_061,
        array_oid: 16_062,
        name: "earth",
        array_name: "_earth",
        sql_name: "earth",
        ..CUBE.info
    },
    read: |ctx, written| checked(&text::read(ctx, written)?),
    receive: |bytes| checked(&text::receive(bytes)?),
    ..CUBE
};

const E: Ty = Ty::Plain(&EARTH);
const P: Ty = Ty::Plain(&POINT);

/// The stored form of a point on the surface.
fn checked(cube: &Cube) -> Result<Vec<u8>> {
    let checks = [
        ("not_3d", cube.0.len() <= 3),
        ("not_point", cube.is_point()),
        ("on_surface", (cube.distance(&Cube(Vec::new())) / METRES - 1.0).abs() < 1e-6),
    ];
    match checks.into_iter().find(|(_, holds)| !holds) {
        None => cube.stored(),
        Some((name, _)) => {
            let message = format!("value for domain earth violates check constraint \"{name}\"");
            Err(SqlError::new(SqlState::CHECK_VIOLATION, message).with_constraint(name))
        }
    }
}

fn place(cube: &Cube) -> Result<Datum> {
    checked(cube).map(|bytes| EARTH.value(bytes))
}

/// The length of the arc over a chord.
fn arc(chord: f64) -> f64 {
    2.0 * METRES * (chord / (2.0 * METRES)).clamp(0.0, 1.0).asin()
}

fn chord(arc: f64) -> f64 {
    2.0 * METRES * (arc / (2.0 * METRES)).clamp(0.0, PI / 2.0).sin()
}

/// The haversine formula. A point has its longitude first.
const MILES_APART: ScalarFn = |_, a| {
    let radians =
        |point: &Datum| bounds(point).map_or([0.0; 2], |(own, _)| own.map(|degrees| degrees / 360.0 * TAU));
    let ([x1, y1], [x2, y2]) = (radians(&a[0]), radians(&a[1]));
    let across = if (x1 - x2).abs() > PI { TAU - (x1 - x2).abs() } else { (x1 - x2).abs() };
    let (north, east) = (((y1 - y2).abs() / 2.0).sin(), (across / 2.0).sin());
    let sine = (north * north + y1.cos() * y2.cos() * east * east).sqrt();
    Ok(Datum::Float8(2.0 * MILES * sine.clamp(0.0, 1.0).asin()))
};

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of("earthdistance")
}

pub(in crate::plain) const CASTS: &[Cast] = &[
    Cast { from: E, to: C, context: Implicit, eval: |_, v, _| Ok(CUBE.value(expect_plain(v).bytes())) },
    Cast { from: C, to: E, context: Implicit, eval: |_, v, _| place(&Cube::of(v)) },
];

pub(in crate::plain) const OPERATORS: &[FunctionDef] = &[own("<@>", &[P, P], Float8, MILES_APART)];

pub(in crate::plain) const FUNCTIONS: &[FunctionDef] = &[
    own("earth", &[], Float8, |_, _| Ok(Datum::Float8(METRES))),
    own("sec_to_gc", &[Float8], Float8, |_, a| Ok(Datum::Float8(arc(expect_float(&a[0]))))),
    own("gc_to_sec", &[Float8], Float8, |_, a| Ok(Datum::Float8(chord(expect_float(&a[0]))))),
    own("ll_to_earth", &[Float8, Float8], E, |_, a| {
        let (north, east) = (expect_float(&a[0]) * DEGREE, expect_float(&a[1]) * DEGREE);
        let point =
            [METRES * north.cos() * east.cos(), METRES * north.cos() * east.sin(), METRES * north.sin()];
        place(&Cube(point.map(|x| [x, x]).to_vec()))
    }),
    own("latitude", &[E], Float8, |_, a| {
        Ok(Datum::Float8((Cube::of(&a[0]).side(3)[0] / METRES).clamp(-1.0, 1.0).asin() / DEGREE))
    }),
    own("longitude", &[E], Float8, |_, a| {
        let cube = Cube::of(&a[0]);
        Ok(Datum::Float8(cube.side(2)[0].atan2(cube.side(1)[0]) / DEGREE))
    }),
    own("earth_distance", &[E, E], Float8, |_, a| {
        Ok(Datum::Float8(arc(Cube::of(&a[0]).distance(&Cube::of(&a[1])))))
    }),
    own("earth_box", &[E, Float8], C, |_, a| Cube::of(&a[0]).enlarged(chord(expect_float(&a[1])), 3).value()),
    own("geo_distance", &[P, P], Float8, MILES_APART),
];
