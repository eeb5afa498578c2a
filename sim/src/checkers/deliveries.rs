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

    /// `remaining` are the jobs that the queues had after this state.
    pub(crate) fn check(mut self, remaining: &[u64]) -> Result<(), String> {
        if let Some(job) = remaining.iter().find(|job| !self.popped.insert(**job)) {
            return Err(format!("job {job} is in a queue twice, or although it was popped"));
        } else if let Some(job) = self.popped.iter().find(|job| !self.pushed.contains_key(job)) {
            return Err(format!("job {job} exists, although its push was refused"));
        }
        self.pushed.retain(|job, is_acknowledged| *is_acknowledged && !self.popped.contains(job));
        if self.pushed.len() <= self.unknown_pop_count {
            return Ok(());
        }
        Err(format!(
            "{} cannot be found, and only {} pops have no reply",
            Vec::from_iter(self.pushed.keys().map(|job| format!("job {job}"))).join(", "),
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
            cases.map(|it| jobs.clone().check(it).is_ok()),
            [true, true, false, false, false, false]
        );
        jobs.begin_pop();
        assert!(jobs.clone().check(&[]).is_ok() && jobs.end_pop(Some(popped)).is_err());
    }
}
