//! Checks a register whose writes all have distinct values. Each read identifies the write that it
//! saw, so sorting decides linearizability (Gibbons and Korach, "Testing shared memories", 1997).
//!
//! The write of a value and its reads are adjacent in every valid order and form a *cluster*. A
//! cluster must precede another if one of its operations ends before one of the other's begins.
//!
//! ```text
//! cluster of a   |--set a--|     |-get a-|        ended: the first end      begun: the last begin
//! cluster of b        |--set b--|     |-get b-|   a before b:  a.ended < b.begun
//! ```
//!
//! **Invariant.** A valid order exists unless a read precedes its write or two clusters must each
//! precede the other. Any longer cycle contains such a pair. Let `a` be the cluster in the cycle
//! that ends first. Each cluster begins after its predecessor ends, so all of them begin after
//! `a.ended`. Then `a` must precede each of them, and one of them must precede `a`.

/// A read or a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// Invocation time.
    pub invoked: u64,
    /// The time by which it had certainly taken effect; `u64::MAX` if that is known only from a
    /// read of its value.
    pub returned: u64,
    /// The value: 0 is the initial value, and written values are numbered from 1.
    pub value: usize,
    /// True for a write, false for a read.
    pub is_write: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Cluster {
    write: Option<usize>,
    /// The operation that ends first.
    ended: Option<usize>,
    /// The operation that begins last.
    begun: Option<usize>,
}

/// Returns the indexes in `accesses` of operations that cannot be ordered, or `None` if a valid
/// order exists. The caller must omit writes with unknown outcome that were never read. Costs one
/// sort of the values.
///
/// # Panics
/// If a value is written twice, or the initial value is written.
pub(crate) fn contradiction(accesses: &[Access]) -> Option<Vec<usize>> {
    let value_count = accesses.iter().map(|access| access.value + 1).max().unwrap_or(1);
    let mut clusters = vec![Cluster::default(); value_count];
    for (index, access) in accesses.iter().enumerate() {
        let cluster = &mut clusters[access.value];
        if access.is_write {
            assert!(access.value > 0 && cluster.write.is_none(), "each value is written once");
            cluster.write = Some(index);
        }
        if cluster.ended.is_none_or(|other| access.returned < accesses[other].returned) {
            cluster.ended = Some(index);
        }
        if cluster.begun.is_none_or(|other| access.invoked > accesses[other].invoked) {
            cluster.begun = Some(index);
        }
    }
    misread(accesses, &clusters).or_else(|| crossed(accesses, &clusters))
}

/// Finds a read of a value that was never written, or written only later.
fn misread(accesses: &[Access], clusters: &[Cluster]) -> Option<Vec<usize>> {
    accesses.iter().enumerate().find_map(|(index, access)| match clusters[access.value].write {
        _ if access.is_write || access.value == 0 => None,
        None => Some(vec![index]),
        Some(write) if access.returned < accesses[write].invoked => Some(vec![write, index]),
        Some(_) => None,
    })
}

/// Finds two clusters that must each precede the other.
fn crossed(accesses: &[Access], clusters: &[Cluster]) -> Option<Vec<usize>> {
    // Shift all times by one, so that the implicit write of the initial value ends at zero.
    let ended = |cluster: &Cluster, is_first: bool| match cluster.ended {
        Some(index) if !is_first => accesses[index].returned.saturating_add(1),
        _ => 0,
    };
    let begun = |cluster: &Cluster| cluster.begun.map_or(0, |index| accesses[index].invoked + 1);
    let known = |&(value, cluster): &(usize, &Cluster)| value == 0 || cluster.ended.is_some();
    let mut sorted: Vec<(u64, u64, usize)> = clusters
        .iter()
        .enumerate()
        .filter(known)
        .map(|(value, cluster)| (ended(cluster, value == 0), begun(cluster), value))
        .collect();
    sorted.sort_unstable();
    // For each prefix of the list, the two clusters that begin last.
    let mut latest: Vec<[Option<usize>; 2]> = Vec::with_capacity(sorted.len());
    let mut best: [Option<usize>; 2] = [None, None];
    for index in 0..sorted.len() {
        let begins_later =
            |than: Option<usize>| than.is_none_or(|than| sorted[index].1 > sorted[than].1);
        if begins_later(best[0]) {
            best = [Some(index), best[0]];
        } else if begins_later(best[1]) {
            best[1] = Some(index);
        }
        latest.push(best);
    }
    for (index, &(ended, begun, value)) in sorted.iter().enumerate() {
        let earlier = sorted.partition_point(|other| other.0 < begun);
        let Some(last) = earlier.checked_sub(1) else { continue };
        let other = latest[last].into_iter().flatten().find(|&other| other != index);
        if let Some(other) = other.filter(|&other| ended < sorted[other].1) {
            return Some(witnesses(clusters, [value, sorted[other].2]));
        }
    }
    None
}

/// Returns the operations that show the conflict between two clusters: at most three of each.
fn witnesses(clusters: &[Cluster], values: [usize; 2]) -> Vec<usize> {
    let of_value = |value: usize| {
        let Cluster { write, ended, begun } = clusters[value];
        // The initial value existed before any operation ended.
        [write, ended.filter(|_| value > 0), begun].into_iter().flatten()
    };
    let mut all: Vec<usize> = values.into_iter().flat_map(of_value).collect();
    all.sort_unstable();
    all.dedup();
    all
}
