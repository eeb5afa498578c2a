//! Dots and version vectors.

/// Identifies one write. An actor must never use a counter twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dot {
    /// The writer.
    pub actor: u64,
    /// The number of the write, from 1. Numbers may be skipped.
    pub counter: u64,
}

/// A set of dots that contains, with each dot, all earlier ones of the same actor.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VersionVector {
    /// The latest dot of each actor, sorted by actor.
    latest: Vec<Dot>,
}

impl VersionVector {
    /// Returns the highest counter of an actor, or 0.
    pub fn get(&self, actor: u64) -> u64 {
        self.position(actor).map_or(0, |index| self.latest[index].counter)
    }

    /// Returns whether the vector contains a dot.
    pub fn contains(&self, dot: Dot) -> bool {
        dot.counter <= self.get(dot.actor)
    }

    /// Returns whether the vector contains every dot of `other`.
    pub fn covers(&self, other: &VersionVector) -> bool {
        other.dots().all(|dot| self.contains(dot))
    }

    /// Adds a dot and all earlier ones of its actor.
    pub fn insert(&mut self, dot: Dot) {
        match self.position(dot.actor) {
            Ok(index) => self.latest[index] = self.latest[index].max(dot),
            Err(index) if dot.counter != 0 => self.latest.insert(index, dot),
            Err(_) => (),
        }
    }

    /// Adds all dots of `other`.
    pub fn join(&mut self, other: &VersionVector) {
        other.dots().for_each(|dot| self.insert(dot));
    }

    /// Returns the dots that both vectors contain.
    #[must_use]
    pub fn meet(&self, other: &VersionVector) -> VersionVector {
        self.dots()
            .map(|dot| Dot { counter: dot.counter.min(other.get(dot.actor)), ..dot })
            .collect()
    }

    /// Iterates over the latest dot of each actor.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.latest.iter().copied()
    }

    fn position(&self, actor: u64) -> Result<usize, usize> {
        self.latest.binary_search_by_key(&actor, |dot| dot.actor)
    }
}

impl FromIterator<Dot> for VersionVector {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> VersionVector {
        let mut vector = VersionVector::default();
        dots.into_iter().for_each(|dot| vector.insert(dot));
        vector
    }
}
