//! Checks that a queue delivers each job once, given the replies that its clients got.

use std::collections::{BTreeMap, BTreeSet};

/// The jobs of all queues. Each has a number of its own.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deliveries {
    job_count: u64,
    /// The jobs that may have been pushed, each with whether that was acknowledged.
    pushed: BTreeMap<u64, bool>,
    popped: BTreeSet<u64>,
    /// The jobs that a consumer group has delivered as new.
    delivered: BTreeSet<u64>,
    /// The pops whose outcome no client knows. Each may have taken one job.
    unknown_pop_count: usize,
}

impl Deliveries {
    pub(crate) fn begin_push(&mut self) -> u64 {
        self.job_count += 1;
        self.pushed.insert(self.job_count, false);
        self.job_count
    }

    pub(crate) fn end_push(&mut self, job: u64, is_applied: bool) {
        if is_applied {
            self.pushed.insert(job, true)
        } else {
            self.pushed.remove(&job)
        };
    }

    /// Returns whether this is the first delivery.
    pub(crate) fn deliver(&mut self, job: u64) -> bool {
        self.delivered.insert(job)
    }

    pub(crate) fn begin_pop(&mut self) {
        self.unknown_pop_count += 1;
    }

    pub(crate) fn end_pop(&mut self, job: Option<u64>) -> Result<(), String> {
        self.unknown_pop_count -= 1;
        job.filter(|it| !self.popped.insert(*it))
            .map_or(Ok(()), |job| Err(format!("job {job} was popped twice")))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.job_count == 0
    }

    /// Checks the jobs that a read has found in the queues. Clients may push and pop during the read:
    /// `before` is the state at its start, and `self` the state at its end.
    pub(crate) fn check(&self, before: &Deliveries, remaining: &[u64]) -> Result<(), String> {
        let mut seen = before.popped.clone();
        if let Some(job) = remaining.iter().find(|job| !seen.insert(**job)) {
            return Err(format!("job {job} is in a queue twice, or although it was popped"));
        }
        seen.extend(&self.popped);
        if let Some(job) = seen.iter().find(|job| !self.pushed.contains_key(job)) {
            return Err(format!("job {job} exists, although its push was refused"));
        }
        let acknowledged = before.pushed.iter().filter(|(_, is_acknowledged)| **is_acknowledged);
        let missing = acknowledged.filter(|(job, _)| !seen.contains(job));
        let missing = Vec::from_iter(missing.map(|(job, _)| format!("job {job}")));
        if missing.len() <= self.unknown_pop_count {
            return Ok(());
        }
        Err(format!(
            "{} cannot be found, and only {} pops have no reply",
            missing.join(", "),
            self.unknown_pop_count
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_a_doubled_and_a_refused_job_are_found() {
        let mut jobs = Deliveries::default();
        assert!(jobs.is_empty());
        let [popped, kept, refused, unknown] = [(); 4].map(|()| jobs.begin_push());
        [popped, kept, refused].into_iter().for_each(|job| jobs.end_push(job, job != refused));
        assert!(jobs.deliver(popped) && !jobs.deliver(popped));
        jobs.begin_pop();
        jobs.end_pop(Some(popped)).unwrap();
        let cases: [&[u64]; 6] =
            [&[kept], &[kept, unknown], &[], &[kept, kept], &[kept, popped], &[kept, refused]];
        assert_eq!(
            cases.map(|it| jobs.check(&jobs, it).is_ok()),
            [true, true, false, false, false, false]
        );
        jobs.begin_pop();
        assert!(jobs.check(&jobs, &[]).is_ok() && jobs.end_pop(Some(popped)).is_err());
    }

    #[test]
    fn a_push_or_pop_during_the_read_may_precede_or_follow_it() {
        let mut jobs = Deliveries::default();
        let [popped, kept] = [(); 2].map(|()| jobs.begin_push());
        [popped, kept].into_iter().for_each(|job| jobs.end_push(job, true));
        let before = jobs.clone();
        let pushed = jobs.begin_push();
        jobs.end_push(pushed, true);
        jobs.begin_pop();
        assert!(jobs.check(&before, &[kept]).is_ok() && jobs.check(&before, &[]).is_err());
        jobs.end_pop(Some(popped)).unwrap();
        let cases: [&[u64]; 4] = [&[kept], &[kept, popped], &[kept, pushed], &[popped, pushed]];
        assert_eq!(cases.map(|it| jobs.check(&before, it).is_ok()), [true, true, true, false]);
    }
}
