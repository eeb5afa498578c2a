//! The geospatial commands, on sorted sets whose scores are geohashes.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use self::Form::{ByMember, ByPoint, Options, Stored};
use super::arguments::{argument, integer, keyword, parse_score};
use super::collections::{End, at_most, count_reply, returns};
use super::{ADDS, Docs, READS, spec};
use crate::command::registry::{Action, DataCommand, Handler};
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::SortedSet;
use crate::types::collection::{Collection, Edit, Element, Result, each};
use crate::types::geohash::{Point, Shape};
use evenkeel_wire::table::permissions::{READ, WRITE};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("geoadd", -5, ADDS, ("3.2.0", "Sets the positions of members."), add),
    row("geodist", -4, READS, ("3.2.0", "Returns the distance between two members."), distance),
    row("geohash", -2, READS, ("3.2.0", "Returns the geohashes of members."), |evaluation, arguments| describe(evaluation, arguments, |it| it.map_or(Reply::Null, |it| Reply::bulk(it.text())))),
    row("geopos", -2, READS, ("3.2.0", "Returns the positions of members."), |evaluation, arguments| describe(evaluation, arguments, |it| it.map_or(Reply::NullArray, coordinates))),
    row("georadius", -6, ADDS, ("3.2.0", "Finds the members around a position."), |evaluation, arguments| search(evaluation, arguments, ByPoint, true)).returning(returns::all).needing(&[READ, WRITE]).with_key_option("STORE", |arguments| Search::parse(arguments, ByPoint, true).ok()?.target),
    row("georadius_ro", -6, READS, ("3.2.10", "GEORADIUS without STORE."), |evaluation, arguments| search(evaluation, arguments, ByPoint, false)).returning(returns::all),
    row("georadiusbymember", -5, ADDS, ("3.2.0", "Finds the members around a member."), |evaluation, arguments| search(evaluation, arguments, ByMember, true)).returning(returns::all).needing(&[READ, WRITE]).with_key_option("STORE", |arguments| Search::parse(arguments, ByMember, true).ok()?.target),
    row("georadiusbymember_ro", -5, READS, ("3.2.10", "GEORADIUSBYMEMBER without STORE."), |evaluation, arguments| search(evaluation, arguments, ByMember, false)).returning(returns::all),
    row("geosearch", -7, READS, ("6.2.0", "Finds the members in a circle or a box."), |evaluation, arguments| search(evaluation, arguments, Options, false)).returning(returns::all),
    row("geosearchstore", -8, ADDS, ("6.2.0", "Stores the members in a circle or a box."), |evaluation, arguments| search(evaluation, arguments, Stored, false)).keys(1, 2).storing(),
];

const KEYWORDS: &[&str] = &[
    "withdist",
    "withhash",
    "withcoord",
    "any",
    "asc",
    "desc",
    "count",
    "store",
    "storedist",
    "frommember",
    "fromlonlat",
    "byradius",
    "bybox",
];
/// A search reads this many members at a time.
const PAGE_LEN: usize = 4096;

/// The syntax of a search.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    ByPoint,
    ByMember,
    Options,
    /// Like `Options`, after the key of the target.
    Stored,
}

#[derive(Default)]
struct Search<'a> {
    point: Option<Point>,
    member: Option<&'a [u8]>,
    /// With the unit of distances, in metres.
    area: Option<(Shape, f64)>,
    /// The distance, the score and the coordinates.
    details: [bool; 3],
    order: Option<End>,
    count: Option<usize>,
    takes_any: bool,
    target: Option<&'a [u8]>,
    stores_distances: bool,
}

const fn row(
    name: &'static str,
    arity: i8,
    flags: u16,
    docs: Docs,
    handler: Handler,
) -> DataCommand {
    DataCommand::new(spec("geo", name, arity, flags, docs), Action::OnKeys(handler)).on(SortedSet)
}

fn add<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let options =
        Vec::from_iter((1..).map_while(|at| keyword(arguments, at, &["nx", "xx", "ch"]).ok()));
    let [only_new, only_existing, counts_changes] =
        ["nx", "xx", "ch"].map(|it| options.contains(&it));
    let rest = arguments.skip(1 + options.len() as u32);
    if rest.count() == 0 || !rest.count().is_multiple_of(3) || only_new && only_existing {
        return Err(CommandError::Syntax.into());
    }
    let scores = each((0..rest.count()).step_by(3), |at| point_at(rest, at).map(Point::score))?;
    let mut set = evaluation.open(argument(arguments, 0)?, SortedSet)?;
    let mut count = 0;
    set.edit(rest.iter().skip(2).step_by(3), |index, old| {
        if old.map_or(only_existing, |_| only_new) {
            return Ok(Edit::Keep);
        }
        count += usize::from(old.is_none() || counts_changes && old != Some(scores[index]));
        Ok(Edit::Put((&[][..], scores[index])))
    })?;
    evaluation.save(set, &[Event::SortedSet("zadd")]).map(|()| count_reply(count))
}

fn distance<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    at_most(arguments, 4)?;
    let unit = arguments.get(3).map_or(Ok(1.0), |_| unit_at(arguments, 3))?;
    let mut set = evaluation.open(argument(arguments, 0)?, SortedSet)?;
    Ok(match set.scores(arguments.skip(1).iter().take(2))?[..] {
        [Some(one), Some(other)] => {
            distance_reply(Point::of_score(one).distance(Point::of_score(other)) / unit)
        }
        _ => Reply::Null,
    })
}

fn describe<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    reply: fn(Option<Point>) -> Reply,
) -> EvalResult<'a> {
    let scores =
        evaluation.open(argument(arguments, 0)?, SortedSet)?.scores(arguments.skip(1).iter())?;
    Ok(Reply::Array(scores.into_iter().map(|it| reply(it.map(Point::of_score))).collect()))
}

fn search<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    form: Form,
    may_store: bool,
) -> EvalResult<'a> {
    let mut set = evaluation.open(argument(arguments, usize::from(form == Stored))?, SortedSet)?;
    let search = Search::parse(arguments, form, may_store)?;
    let found = search.find(&mut set)?.into_iter();
    let Some(target) = search.target else {
        return Ok(Reply::Array(found.map(|it| search.reply(it)).collect()));
    };
    let members =
        found.map(
            |(member, score)| {
                if search.stores_distances { Element { score, ..member } } else { member }
            },
        );
    let events: Events = if form == Stored {
        &[Event::SortedSet("geosearchstore")]
    } else {
        &[Event::SortedSet("georadiusstore")]
    };
    evaluation.store(target, SortedSet, &Vec::from_iter(members), events).map(count_reply)
}

impl<'a> Search<'a> {
    fn parse(arguments: List<'a>, form: Form, may_store: bool) -> Result<Search<'a>> {
        let mut it = Search::default();
        let mut at = 1;
        let has_area_options = matches!(form, Options | Stored);
        match form {
            ByPoint => {
                (it.point, it.area, at) =
                    (Some(point_at(arguments, 1)?), Some(circle_at(arguments, 3)?), 5)
            }
            ByMember => {
                (it.member, it.area, at) = (arguments.get(1), Some(circle_at(arguments, 2)?), 4)
            }
            Options => (),
            Stored => (it.target, at) = (arguments.get(0), 2),
        }
        while at < arguments.count() {
            let option = keyword(arguments, at, KEYWORDS)?;
            at += 1;
            match option {
                "withdist" => it.details[0] = true,
                "withhash" => it.details[1] = true,
                "withcoord" => it.details[2] = true,
                "any" => it.takes_any = true,
                "asc" => it.order = Some(End::First),
                "desc" => it.order = Some(End::Last),
                "count" if integer(arguments, at)? < 1 => {
                    return Err(rejected("ERR COUNT must be > 0"));
                }
                "count" => (it.count, at) = (Some(integer(arguments, at)? as usize), at + 1),
                "store" | "storedist" if may_store => {
                    (it.target, it.stores_distances, at) =
                        (Some(argument(arguments, at)?), option != "store", at + 1)
                }
                "storedist" if form == Stored => it.stores_distances = true,
                _ if has_area_options => at += it.parse_area(option, arguments, at)?,
                _ => return Err(CommandError::Syntax.into()),
            }
        }
        it.check(form).map(|()| it)
    }

    /// Returns the number of the option's arguments.
    fn parse_area(&mut self, option: &str, arguments: List<'a>, at: usize) -> Result<usize> {
        let count;
        match (option, self.area) {
            ("frommember", _) if self.point.is_none() => {
                (self.member, count) = (Some(argument(arguments, at)?), 1)
            }
            ("fromlonlat", _) if self.member.is_none() => {
                (self.point, count) = (Some(point_at(arguments, at)?), 2)
            }
            ("byradius", None | Some((Shape::Circle { .. }, _))) => {
                (self.area, count) = (Some(circle_at(arguments, at)?), 2)
            }
            ("bybox", None | Some((Shape::Box { .. }, _))) => {
                (self.area, count) = (Some(box_at(arguments, at)?), 3)
            }
            _ => return Err(CommandError::Syntax.into()),
        }
        Ok(count)
    }

    fn check(&self, form: Form) -> Result<()> {
        let (name, store) = if form == Stored {
            ("GEOSEARCHSTORE", "GEOSEARCHSTORE")
        } else {
            ("GEOSEARCH", "STORE option in GEORADIUS")
        };
        Err(rejected(if self.target.is_some() && self.details.contains(&true) {
            format!("ERR {store} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if self.point.is_none() && self.member.is_none() {
            format!("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
        } else if self.area.is_none() {
            format!("ERR exactly one of BYRADIUS and BYBOX can be specified for {name}")
        } else if self.takes_any && self.count.is_none() {
            "ERR the ANY argument requires COUNT argument".into()
        } else {
            return Ok(());
        }))
    }

    /// Returns the members with their distances.
    fn find(&self, set: &mut Collection<'_, '_>) -> Result<Vec<(Element, f64)>> {
        let Some((shape, unit)) = self.area.filter(|_| set.len() != 0) else {
            return Ok(Vec::new());
        };

        let centre = match self.member {
            Some(name) => set.score(name)?.map(Point::of_score),
            None => self.point,
        };
        let centre =
            centre.ok_or_else(|| rejected("ERR could not decode requested zset member"))?;

        let bounds =
            each(shape.cover(centre).into_iter().flat_map(|it| [it.start, it.end]), |score| {
                set.rank(score as f64, &[])
            })?;
        let pages = bounds.as_chunks().0.iter().flat_map(|&[start, end]| {
            (start..end).step_by(PAGE_LEN).map(move |it| it..end.min(it + PAGE_LEN))
        });

        let mut found = Vec::new();
        let count = self.count.unwrap_or(usize::MAX);
        let needed = if self.takes_any { count } else { usize::MAX };
        each(pages, |ranks| {
            let page = if found.len() < needed { set.read(ranks)? } else { Vec::new() };
            let locate = |it: Element| {
                shape.locate(centre, Point::of_score(it.score)).map(|metres| (it, metres / unit))
            };
            found.extend(page.into_iter().filter_map(locate).take(needed - found.len()));
            Ok(())
        })?;

        if let Some(end) = self.order.or((count < needed).then_some(End::First)) {
            found.sort_by(|one, other| one.1.total_cmp(&other.1));
            found = end.order(found);
        }
        found.truncate(count);
        Ok(found)
    }

    fn reply(&self, (Element { name, score, .. }, distance): (Element, f64)) -> Reply {
        let [has_distance, has_score, has_point] = self.details;
        if self.details == [false; 3] {
            return Reply::Bulk(name);
        }
        let parts = [
            Some(Reply::Bulk(name)),
            has_distance.then(|| distance_reply(distance)),
            has_score.then_some(Reply::Integer(score as i64)),
            has_point.then(|| coordinates(Point::of_score(score))),
        ];
        Reply::Array(parts.into_iter().flatten().collect())
    }
}

fn point_at(arguments: List<'_>, at: usize) -> Result<Point> {
    let [longitude, latitude] =
        [argument(arguments, at)?, argument(arguments, at + 1)?].map(parse_score);
    let (longitude, latitude) = longitude.zip(latitude).ok_or(CommandError::NotFloat)?;
    Some(Point { longitude, latitude }).filter(|it| it.is_valid()).ok_or_else(|| {
        rejected(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"))
    })
}

fn circle_at(arguments: List<'_>, at: usize) -> Result<(Shape, f64)> {
    argument(arguments, at + 1)?;
    let radius = length_at(arguments, at, "radius")?;
    if radius < 0.0 {
        return Err(rejected("ERR radius cannot be negative"));
    }
    unit_at(arguments, at + 1).map(|unit| (Shape::Circle { radius: radius * unit }, unit))
}

fn box_at(arguments: List<'_>, at: usize) -> Result<(Shape, f64)> {
    argument(arguments, at + 2)?;
    let width = length_at(arguments, at, "width")?;
    let height = length_at(arguments, at + 1, "height")?;
    if width.min(height) < 0.0 {
        return Err(rejected("ERR height or width cannot be negative"));
    }
    unit_at(arguments, at + 2)
        .map(|unit| (Shape::Box { width: width * unit, height: height * unit }, unit))
}

fn length_at(arguments: List<'_>, at: usize, name: &str) -> Result<f64> {
    parse_score(argument(arguments, at)?)
        .ok_or_else(|| rejected(format!("ERR need numeric {name}")))
}

/// Returns the unit in metres.
fn unit_at(arguments: List<'_>, at: usize) -> Result<f64> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = units.iter().find(|(name, _)| keyword(arguments, at, &[name]).is_ok());
    found
        .map(|it| it.1)
        .ok_or_else(|| rejected("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn distance_reply(distance: f64) -> Reply {
    Reply::bulk(format!("{distance:.4}"))
}

fn coordinates(point: Point) -> Reply {
    Reply::Array(vec![Reply::Double(point.longitude), Reply::Double(point.latitude)])
}
