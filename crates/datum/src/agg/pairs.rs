//! Statistics of pairs of numbers: correlation, covariance and linear regression.

use crate::datum::Datum;
use crate::error::{Result, SqlError};

/// What is asked of the pairs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Statistic {
    Count,
    AvgX,
    AvgY,
    Sxx,
    Syy,
    Sxy,
    CovarPop,
    CovarSamp,
    Corr,
    R2,
    Slope,
    Intercept,
}

impl Statistic {
    /// The aggregates by name.
    pub(super) const ALL: [(&'static str, Statistic); 12] = [
        ("regr_count", Statistic::Count),
        ("regr_avgx", Statistic::AvgX),
        ("regr_avgy", Statistic::AvgY),
        ("regr_sxx", Statistic::Sxx),
        ("regr_syy", Statistic::Syy),
        ("regr_sxy", Statistic::Sxy),
        ("covar_pop", Statistic::CovarPop),
        ("covar_samp", Statistic::CovarSamp),
        ("corr", Statistic::Corr),
        ("regr_r2", Statistic::R2),
        ("regr_slope", Statistic::Slope),
        ("regr_intercept", Statistic::Intercept),
    ];

    pub(super) fn named(name: &str) -> Option<(&'static str, Statistic)> {
        Statistic::ALL.into_iter().find(|(known, _)| *known == name)
    }
}

/// The sums of the Youngs-Cramer recurrence for two variables. `sxx`, `syy` and `sxy` add up products of deviations from the
/// means.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Pairs {
    n: f64,
    sx: f64,
    sxx: f64,
    sy: f64,
    syy: f64,
    sxy: f64,
}

impl Pairs {
    /// The sums in the order of PostgreSQL's transition arrays.
    pub(crate) fn sums(self) -> [f64; 6] {
        [self.n, self.sx, self.sxx, self.sy, self.syy, self.sxy]
    }

    pub(crate) fn of_sums([n, sx, sxx, sy, syy, sxy]: [f64; 6]) -> Pairs {
        Pairs { n, sx, sxx, sy, syy, sxy }
    }

    /// Adds a pair. SQL names the dependent variable first.
    pub(crate) fn add(&mut self, y: f64, x: f64) -> Result<()> {
        let before = *self;
        self.n += 1.0;
        self.sx += x;
        self.sy += y;
        if before.n <= 0.0 {
            if !x.is_finite() {
                (self.sxx, self.sxy) = (f64::NAN, f64::NAN);
            }
            if !y.is_finite() {
                (self.syy, self.sxy) = (f64::NAN, f64::NAN);
            }
            return Ok(());
        }
        let (dx, dy) = (x * self.n - self.sx, y * self.n - self.sy);
        let scale = 1.0 / (self.n * before.n);
        self.sxx += dx * dx * scale;
        self.syy += dy * dy * scale;
        self.sxy += dx * dy * scale;
        // An infinite sum of finite inputs is an overflow. Deviations from an infinite mean have no value.
        let finite_x = !before.sx.is_infinite() && !x.is_infinite();
        let finite_y = !before.sy.is_infinite() && !y.is_infinite();
        if (finite_x && (self.sx.is_infinite() || self.sxx.is_infinite()))
            || (finite_y && (self.sy.is_infinite() || self.syy.is_infinite()))
            || (finite_x && finite_y && self.sxy.is_infinite())
        {
            return Err(SqlError::float_overflow());
        }
        for sum in [&mut self.sxx, &mut self.syy, &mut self.sxy] {
            if sum.is_infinite() {
                *sum = f64::NAN;
            }
        }
        Ok(())
    }

    /// The sums of both sets of pairs.
    pub(crate) fn merged(self, other: Pairs) -> Result<Pairs> {
        if self.n == 0.0 || other.n == 0.0 {
            return Ok(if self.n == 0.0 { other } else { self });
        }
        let n = self.n + other.n;
        let (dx, dy) = (self.sx / self.n - other.sx / other.n, self.sy / self.n - other.sy / other.n);
        let sum = |a: f64, b: f64, shift: f64| {
            let sum = a + b + shift;
            let overflows = sum.is_infinite() && !a.is_infinite() && !b.is_infinite();
            if overflows { Err(SqlError::float_overflow()) } else { Ok(sum) }
        };
        let shift = |a: f64, b: f64| self.n * other.n * a * b / n;
        Ok(Pairs {
            n,
            sx: sum(self.sx, other.sx, 0.0)?,
            sxx: sum(self.sxx, other.sxx, shift(dx, dx))?,
            sy: sum(self.sy, other.sy, 0.0)?,
            syy: sum(self.syy, other.syy, shift(dy, dy))?,
            sxy: sum(self.sxy, other.sxy, shift(dx, dy))?,
        })
    }

    /// A statistic; NULL where the pairs do not define it.
    pub(crate) fn statistic(self, wanted: Statistic) -> Datum {
        use Statistic as S;
        let Pairs { n, sx, sxx, sy, syy, sxy } = self;
        Datum::Float8(match wanted {
            S::Count => return Datum::Int(n as i64),
            _ if n < 1.0 => return Datum::Null,
            S::CovarSamp if n < 2.0 => return Datum::Null,
            // The points lie on a vertical line.
            S::Corr | S::R2 | S::Slope | S::Intercept if sxx == 0.0 => return Datum::Null,
            S::Corr if syy == 0.0 => return Datum::Null,
            S::R2 if syy == 0.0 => 1.0,
            S::AvgX => sx / n,
            S::AvgY => sy / n,
            S::Sxx => sxx,
            S::Syy => syy,
            S::Sxy => sxy,
            S::CovarPop => sxy / n,
            S::CovarSamp => sxy / (n - 1.0),
            S::Corr => sxy / (sxx * syy).sqrt(),
            S::R2 => sxy * sxy / (sxx * syy),
            S::Slope => sxy / sxx,
            S::Intercept => (sy - sx * sxy / sxx) / n,
        })
    }
}
