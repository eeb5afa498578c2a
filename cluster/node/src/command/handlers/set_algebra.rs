//! Unions, intersections and differences of sets and sorted sets.

use crate::types::collection::{Collection, Element, Result, each};

/// What looking up or merging one member counts against the limit of a command, in bytes.
const MEMBER_COST: usize = 24;
/// A union of up to this many members is sorted by name.
const SORTED_LEN_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Union,
    Intersection,
    Difference,
}

/// A set or a sorted set, and the factor for its scores.
pub(super) type Operand<'v, 'a> = (Collection<'v, 'a>, f64);

/// Combines two scores of a member.
pub(super) type Aggregate = fn(f64, f64) -> f64;

pub(super) fn sum(one: f64, other: f64) -> f64 {
    zero_if_nan(one + other)
}

/// Returns the members of the result, in no particular order. There must be an operand.
pub(super) fn combine(
    operator: Operator,
    operands: &mut [Operand<'_, '_>],
    aggregate: Aggregate,
) -> Result<Vec<Element>> {
    if operator != Operator::Difference {
        operands.sort_by_key(|(set, _)| set.len());
    }
    if operator != Operator::Union {
        return filter(weighted(&mut operands[0])?, operator, &mut operands[1..], aggregate);
    }
    operands.iter().try_for_each(|(set, _)| set.charge(set.len() * MEMBER_COST))?;
    let mut members: Vec<Element> = each(operands, weighted)?.into_iter().flatten().collect();
    match members.len() <= SORTED_LEN_MAX {
        true => members.sort_by(|one, other| one.name.cmp(&other.name)),
        // Sets are stored in this order, so this merges them.
        false => members
            .sort_by(|one, other| (one.order(), &one.name).cmp(&(other.order(), &other.name))),
    }
    members.dedup_by(|later, first| {
        let is_equal = later.name == first.name;
        first.score = if is_equal { aggregate(first.score, later.score) } else { first.score };
        is_equal
    });
    Ok(members)
}

/// Counts the members of an intersection, up to `limit` unless that is 0.
pub(super) fn count_common(operands: &mut [Operand<'_, '_>], limit: usize) -> Result<usize> {
    operands.sort_by_key(|(set, _)| set.len());
    let len = operands[0].0.len();
    let mut count = 0;
    let mut examined = 0;
    let limit = if limit == 0 { len } else { limit.min(len) };
    while count < limit && examined < len {
        let members = operands[0].0.read(examined..len.min(2 * examined + limit))?;
        examined += members.len();
        count += filter(members, Operator::Intersection, &mut operands[1..], sum)?.len();
    }
    Ok(count.min(limit))
}

fn filter(
    mut members: Vec<Element>,
    operator: Operator,
    others: &mut [Operand<'_, '_>],
    aggregate: Aggregate,
) -> Result<Vec<Element>> {
    for (other, weight) in others.iter_mut().filter(|(it, _)| it.len() != 0) {
        other.charge(members.len() * MEMBER_COST)?;
        let mut scores = other.scores(members.iter().map(|member| &member.name[..]))?.into_iter();
        members.retain_mut(|it| {
            let score = scores.next().flatten();
            it.score = score.map_or(it.score, |score| aggregate(it.score, score * *weight));
            score.is_some() == (operator == Operator::Intersection)
        });
    }
    Ok(members)
}

fn weighted((set, weight): &mut Operand<'_, '_>) -> Result<Vec<Element>> {
    let mut members = set.all_by_name()?;
    members.iter_mut().for_each(|it| it.score = zero_if_nan(it.score * *weight));
    Ok(members)
}

/// The addition turns -0 into 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score + 0.0 }
}
