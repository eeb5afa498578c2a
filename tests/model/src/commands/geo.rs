//! Commands on geospatial indexes. A search tests every member.

use super::collections::{keyword, load, replace};
use super::strings::float;
use super::{Failure, Model, Options, Outcome, Rejected, read, sorted_sets, write};
use crate::reply::Expected;
use crate::state::Evaluation;
use crate::value::{Score, SortedSet};

pub(super) const MODELS: &[Model] = &[
    write(
        "geoadd",
        -5,
        "key geoadd-flags located-place located-place | key invalid-point place",
        add,
    ),
    read("geodist", -4, "key place place | key place place length-unit", distance_between),
    read("geohash", -2, "key place place", |it, words| describe(it, words, Point::hash_reply)),
    read("geopos", -2, "key place place", |it, words| describe(it, words, Point::reply)),
    write("georadius", -6, "key point radius reply-or-store", around_point),
    read("georadius_ro", -6, "key point radius geo-reply", around_point),
    write("georadiusbymember", -5, "key place radius reply-or-store", around_member),
    read("georadiusbymember_ro", -5, "key place radius geo-reply", around_member),
    read("geosearch", -7, "key origin shape geo-reply", |it, words| {
        search(it, &words[0], &Options::parse(&words[1..], OPTIONS)?, None)
    }),
    write(
        "geosearchstore",
        -8,
        "key key origin shape geo-order | side-key key shape origin geo-order STOREDIST",
        |it, words| {
            let options = Options::parse(&words[2..], &[OPTIONS, &["STOREDIST"]].concat())?;
            search(it, &words[1], &options, Some(&words[0]))
        },
    )
    .keys(1, 2),
];

const OPTIONS: &[&str] = &[
    "FROMMEMBER member",
    "FROMLONLAT longitude latitude",
    "BYRADIUS radius unit",
    "BYBOX width height unit",
    "ASC",
    "DESC",
    "COUNT count",
    "ANY",
    "WITHDIST",
    "WITHHASH",
    "WITHCOORD",
];
const METRES_PER_UNIT: &[(&str, f64)] = &[("M", 1.0), ("KM", 1e3), ("FT", 0.3048), ("MI", 1609.34)];
const EARTH_RADIUS_METRES: f64 = 6_372_797.560_856;
const LATITUDE_MAX: f64 = 85.051_128_78;
/// Number of bits of each coordinate in a score.
const BIT_COUNT: u32 = 26;
const CELL_COUNT: f64 = (1 << BIT_COUNT) as f64;

/// A position in degrees.
#[derive(Clone, Copy)]
struct Point {
    longitude: f64,
    latitude: f64,
}

impl Point {
    fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Point, Failure> {
        let longitude = float(longitude)?;
        let latitude = float(latitude)?;
        let is_valid = longitude.abs() <= 180.0 && latitude.abs() <= LATITUDE_MAX;
        is_valid.then_some(Point { longitude, latitude }).ok_or(Rejected)
    }

    /// Returns the centre of the cell that a score names.
    fn of(score: &Score) -> Point {
        let centre = |bits: u64, max: f64| {
            let cell: u64 = (0..BIT_COUNT).map(|at| (bits >> (2 * at) & 1) << at).sum();
            ((2 * cell + 1) as f64 / CELL_COUNT - 1.0) * max
        };
        let bits = score.get() as u64;
        Point { longitude: centre(bits >> 1, 180.0), latitude: centre(bits, LATITUDE_MAX) }
    }

    fn hash(self, latitude_max: f64) -> u64 {
        let even_bits = |degrees: f64, max: f64| -> u64 {
            let cell = ((degrees / max + 1.0) / 2.0 * CELL_COUNT) as u64;
            (0..BIT_COUNT).map(|at| (cell >> at & 1) << (2 * at)).sum()
        };
        even_bits(self.longitude, 180.0) << 1 | even_bits(self.latitude, latitude_max)
    }

    /// Uses the haversine formula.
    fn metres_to(self, other: Point) -> f64 {
        let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
        let scale = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        let sum = haversine(self.latitude - other.latitude)
            + scale * haversine(self.longitude - other.longitude);
        2.0 * EARTH_RADIUS_METRES * sum.sqrt().asin()
    }

    fn reply(self) -> Expected {
        Expected::Array(vec![Expected::Near(self.longitude), Expected::Near(self.latitude)])
    }

    /// Ten digits of the standard geohash, and a zero.
    fn hash_reply(self) -> Expected {
        let digits = (0..10).map(|at| self.hash(90.0) >> (47 - 5 * at) & 31).chain([0]);
        let text = digits.map(|digit| b"0123456789bcdefghjkmnpqrstuvwxyz"[digit as usize]);
        Expected::bulk(Vec::from_iter(text))
    }
}

fn add(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let is_flag = |word: &&[Vec<u8>]| Options::parse(word, &["NX", "XX", "CH"]).is_ok();
    let (start, rest) = words.split_at(1 + words[1..].chunks(1).take_while(is_flag).count());
    let mut arguments = start.to_vec();
    for triple in rest.chunks(3) {
        let [longitude, latitude, member] = triple else { return Err(Rejected) };
        let score = Point::parse(longitude, latitude)?.hash(LATITUDE_MAX);
        arguments.extend([score.to_string().into_bytes(), member.clone()]);
    }
    sorted_sets::add(it, &arguments)
}

fn describe(it: &mut Evaluation<'_>, words: &[Vec<u8>], reply: fn(Point) -> Expected) -> Outcome {
    let set: SortedSet = load(it, &words[0])?;
    let points = words[1..].iter().map(|member| set.get(member).map(Point::of));
    Ok(Expected::Array(points.map(|point| point.map_or(Expected::NULL, reply)).collect()))
}

fn distance_between(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let unit = match &words[3..] {
        [] => 1.0,
        [unit] => keyword(unit, METRES_PER_UNIT)?,
        _ => return Err(Rejected),
    };
    let set: SortedSet = load(it, &words[0])?;
    Ok(match [1, 2].map(|at| set.get(&words[at]).map(Point::of)) {
        [Some(one), Some(other)] => distance_reply(one.metres_to(other) / unit),
        _ => Expected::NULL,
    })
}

/// Rounding errors may change the last of the four decimals.
fn distance_reply(distance: f64) -> Expected {
    let bounds = [(distance - 1e-6).max(0.0), distance + 1e-6];
    Expected::OneOf(bounds.map(|bound| Expected::bulk(format!("{bound:.4}"))).to_vec())
}

fn around_point(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    around(it, words, &["FROMLONLAT", "FROMLONLAT", "BYRADIUS", "BYRADIUS"])
}

fn around_member(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    around(it, words, &["FROMMEMBER", "BYRADIUS", "BYRADIUS"])
}

/// `names` has the option of `GEOSEARCH` that each argument after the key belongs to.
fn around(it: &mut Evaluation<'_>, words: &[Vec<u8>], names: &[&'static str]) -> Outcome {
    let syntax = [OPTIONS, &["STORE key", "STOREDIST key"]].concat();
    let mut options = Options::parse(&words[1 + names.len()..], &syntax)?;
    options.0.extend(names.iter().copied().zip(words[1..].iter().map(Vec::as_slice)));
    search(it, &words[0], &options, options.value("STORE").or(options.value("STOREDIST")))
}

fn search(
    it: &mut Evaluation<'_>,
    key: &[u8],
    options: &Options<'_>,
    target: Option<&[u8]>,
) -> Outcome {
    let count = options.integers("COUNT")?.pop();
    let is_any = options.has("ANY");
    let has_details = options.last_of(&["WITHDIST", "WITHHASH", "WITHCOORD"]).is_some();
    if count.map_or(is_any, |count| count < 1) || has_details && target.is_some() {
        return Err(Rejected);
    }
    let set: SortedSet = load(it, key)?;
    let mut found = nearest_first(&set, options)?;
    let order = options.last_of(&["ASC", "DESC"]);
    if order == Some("DESC") {
        found.reverse();
    }
    let is_sorted = !is_any && (order.is_some() || count.is_some());
    let count = found.len().min(count.unwrap_or(i64::MAX) as usize);
    if let Some(target) = target {
        let stored = found.into_iter().take(count).map(|(member, distance)| {
            let score = if options.has("STOREDIST") { Score::new(distance) } else { set[&member] };
            (member, score)
        });
        replace(it, target, SortedSet::from_iter(stored));
        return Ok(Expected::count(count));
    }
    let replies = found.into_iter().map(|(member, distance)| {
        let score = set[&member];
        let mut parts = vec![Expected::bulk(member)];
        parts.extend(options.has("WITHDIST").then(|| distance_reply(distance)));
        parts.extend(options.has("WITHHASH").then(|| Expected::integer(score.get() as i64)));
        parts.extend(options.has("WITHCOORD").then(|| Point::of(&score).reply()));
        if has_details { Expected::Array(parts) } else { parts.remove(0) }
    });
    if is_sorted {
        return Ok(Expected::Array(replies.take(count).collect()));
    }
    let groups = replies.map(|reply| vec![reply]).collect();
    Ok(Expected::Sample { groups, counts: count..=count, may_repeat: false })
}

/// Returns the members within the shape, with their distances in its unit.
fn nearest_first(set: &SortedSet, options: &Options<'_>) -> Result<Vec<(Vec<u8>, f64)>, Failure> {
    let mut shape = options.values(options.one_of(&["BYRADIUS", "BYBOX"])?.ok_or(Rejected)?);
    let unit = keyword(shape.pop().ok_or(Rejected)?, METRES_PER_UNIT)?;
    let sizes = shape.into_iter().map(float).collect::<Result<Vec<_>, _>>()?;
    let origin = options.one_of(&["FROMLONLAT", "FROMMEMBER"])?.ok_or(Rejected)?;
    let centre = match options.values(origin)[..] {
        [longitude, latitude] => Point::parse(longitude, latitude)?,
        [member] if !set.is_empty() => Point::of(set.get(member).ok_or(Rejected)?),
        _ => return Ok(Vec::new()),
    };
    let mut found = Vec::new();
    for (member, score) in set {
        let point = Point::of(score);
        let distance = centre.metres_to(point) / unit;
        // The width of a box is measured at the latitude of the member.
        let corner = Point { longitude: centre.longitude, ..point };
        let fits = |end: Point, size: f64| corner.metres_to(end) / unit <= size / 2.0;
        let is_inside = match sizes[..] {
            [width, height] => fits(point, width) && fits(centre, height),
            _ => distance <= sizes[0],
        };
        found.extend(is_inside.then(|| (member.clone(), distance)));
    }
    found.sort_by(|one, other| one.1.total_cmp(&other.1));
    Ok(found)
}
