//! Places as the scores of a sorted set: 26 bits each of longitude and latitude, interleaved as in Redis.

use std::ops::Range;

const BITS: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// A search covers its area with at most this many cells.
const CELL_COUNT_MAX: i64 = 16;
const ALPHABET: &[u8] = b"0123456789bcdefghjkmnpqrstuvwxyz";

/// In degrees.
#[derive(Clone, Copy)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

/// An area around a point, in metres.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

impl Point {
    pub(crate) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// Returns the centre of a score's cell.
    pub(crate) fn of_score(score: f64) -> Point {
        let centre = |bits: u64, max: f64| {
            let cell = (0..32).fold(0, |cell, at| cell | (bits >> (2 * at) & 1) << at);
            let edge = |cell: u64| -max + cell as f64 / f64::from(1 << BITS) * (2.0 * max);
            ((edge(cell) + edge(cell + 1)) / 2.0).min(max)
        };
        Point {
            longitude: centre(score as u64 >> 1, LONGITUDE_MAX),
            latitude: centre(score as u64, LATITUDE_MAX),
        }
    }

    pub(crate) fn score(self) -> f64 {
        interleave(cell(self.longitude, LONGITUDE_MAX), cell(self.latitude, LATITUDE_MAX)) as f64
    }

    /// Returns the standard geohash, which covers all latitudes. Its eleventh character is always `0`.
    pub(crate) fn text(self) -> Vec<u8> {
        let bits = interleave(cell(self.longitude, LONGITUDE_MAX), cell(self.latitude, 90.0));
        (1..=10)
            .map(|at| ALPHABET[(bits >> (2 * BITS - 5 * at)) as usize % 32])
            .chain(*b"0")
            .collect()
    }

    /// Returns the great-circle distance in metres.
    pub(crate) fn distance(self, other: Point) -> f64 {
        let [from, to] = [self.latitude, other.latitude].map(f64::to_radians);
        let across = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if across == 0.0 {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        let along = ((to - from) / 2.0).sin();
        2.0 * EARTH_RADIUS_M
            * (along * along + from.cos() * to.cos() * across * across).sqrt().min(1.0).asin()
    }
}

impl Shape {
    /// Returns a point's distance from the centre, if it is inside.
    pub(crate) fn locate(self, centre: Point, point: Point) -> Option<f64> {
        let corner = Point { longitude: centre.longitude, ..point };
        match self {
            Shape::Circle { radius } => Some(centre.distance(point)).filter(|it| *it <= radius),
            Shape::Box { width, height } => (corner.distance(centre) <= height / 2.0
                && corner.distance(point) <= width / 2.0)
                .then(|| centre.distance(point)),
        }
    }

    /// Returns ascending ranges of scores that include all points inside.
    pub(crate) fn cover(self, centre: Point) -> Vec<Range<u64>> {
        let [across, along] = match self {
            Shape::Circle { radius } => [radius; 2],
            Shape::Box { width, height } => [width / 2.0, height / 2.0],
        }
        .map(|metres| (metres / EARTH_RADIUS_M).min(std::f64::consts::PI));
        // A degree of longitude is shortest on the edge that is nearer to a pole.
        let edge = (centre.latitude.abs() + along.to_degrees()).min(LATITUDE_MAX);
        let across = 2.0 * ((across / 2.0).sin() / edge.to_radians().cos()).min(1.0).asin();
        let bounds = |middle: f64, angle: f64, max: f64| {
            [cell(middle - angle.to_degrees(), max) - 2, cell(middle + angle.to_degrees(), max) + 1]
        };
        let [west, east] = bounds(centre.longitude, across, LONGITUDE_MAX);
        let [south, north] =
            bounds(centre.latitude, along, LATITUDE_MAX).map(|it| it.clamp(0, 1 << BITS));
        let count = |shift: u32| {
            ((east >> shift) - (west >> shift) + 1) * ((north >> shift) - (south >> shift) + 1)
        };
        let shift = (0..BITS).find(|shift| count(*shift) <= CELL_COUNT_MAX).unwrap_or(BITS);
        // The longitude 180 has a column of its own, after the last.
        let column_count = 1 << (BITS - shift);
        let columns = (west >> shift..=east >> shift).map(|it| it.rem_euclid(column_count));
        let columns =
            columns.flat_map(|it| [Some(it), (it == 0).then_some(column_count)]).flatten();
        let mut cells = Vec::from_iter(columns.flat_map(|column| {
            (south >> shift..=north >> shift).map(move |row| interleave(column, row))
        }));
        cells.sort_unstable();
        cells.dedup();
        let runs = cells.chunk_by(|one, next| one + 1 == *next);
        runs.map(|run| run[0] << (2 * shift)..(run[0] + run.len() as u64) << (2 * shift)).collect()
    }
}

fn cell(degrees: f64, max: f64) -> i64 {
    ((degrees + max) / (2.0 * max) * f64::from(1 << BITS)) as i64
}

fn interleave(column: i64, row: i64) -> u64 {
    (0..=BITS)
        .fold(0, |bits, at| bits | (column >> at & 1) << (2 * at + 1) | (row >> at & 1) << (2 * at))
        as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_cover_has_the_points_on_the_edge(
            longitude in -180.0..180.0, latitude in -85.0..85.0, east in -180.0..180.0, north in -170.0..170.0, zoom in 0..24,
        ) {
            let centre = Point { longitude, latitude };
            let scale = 0.5_f64.powi(zoom);
            let longitude = f64::rem_euclid(longitude + 180.0 + east * scale, 360.0) - 180.0;
            let score = Point { longitude, latitude: f64::clamp(latitude + north * scale, -85.05, 85.05) }.score();
            let point = Point::of_score(score);
            let [width, height] = [point, centre].map(|it| 2.0 * Point { longitude: centre.longitude, ..point }.distance(it));
            for shape in [Shape::Circle { radius: centre.distance(point) }, Shape::Box { width, height }] {
                prop_assert!(shape.locate(centre, point).is_some());
                prop_assert!(shape.cover(centre).iter().any(|it| it.contains(&(score as u64))));
            }
        }
    }
}
