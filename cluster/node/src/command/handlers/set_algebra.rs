//! Unions, intersections and differences of sets and sorted sets.

use std::collections::BTreeMap;

use crate::types::collection::{Collection, Element, Result, each};

/// What looking up or merging one member counts against the limit of a command, in bytes.
const MEMBER_COST: usize = 64;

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
    let mut scores = BTreeMap::new();
    for Element { name, score, .. } in each(operands, weighted)?.into_iter().flatten() {
        scores.entry(name).and_modify(|it| *it = aggregate(*it, score)).or_insert(score);
    }
    Ok(scores
        .into_iter()
        .map(|(name, score)| Element { name, score, ..Element::default() })
        .collect())
}

/// Counts the members of an intersection, up to `limit` unless that is 0.
pub(super) fn count_common(operands: &mut [Operand<'_, '_>], limit: usize) -> Result<usize> {
    operands.sort_by_key(|(set, _)| set.len());
    let (len, mut count, mut examined) = (operands[0].0.len(), 0, 0);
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
        let mut scores = each(&members, |it| other.score(&it.name))?.into_iter();
        members.retain_mut(|it| {
            let score = scores.next().flatten();
            it.score = score.map_or(it.score, |score| aggregate(it.score, score * *weight));
            score.is_some() == (operator == Operator::Intersection)
        });
    }
    Ok(members)
}

fn weighted((set, weight): &mut Operand<'_, '_>) -> Result<Vec<Element>> {
    let mut members = set.all()?;
    members.iter_mut().for_each(|it| it.score = zero_if_nan(it.score * *weight));
    Ok(members)
}

/// The addition turns -0 into 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score + 0.0 }
}
