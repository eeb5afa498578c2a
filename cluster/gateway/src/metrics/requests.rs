//! Counts and times requests by protocol, class and keyspace.
//!
//! **Invariant.** Recording a successful request reads no clock, and allocates only for the first
//! request to a keyspace.

use std::cell::RefCell;
use std::collections::BTreeMap;

use evenkeel_node::api::LatencyHistogram;

use crate::error::Code;
use crate::protocol::FrontEnd;

/// The recent latencies cover the current second and the seconds before it, this many in total.
const RECENT_SECOND_COUNT: usize = 5;

/// The protocols and the classes, in the order of their discriminants.
const FRONT_ENDS: [FrontEnd; 4] =
    [FrontEnd::Resp, FrontEnd::Rest, FrontEnd::Grpc, FrontEnd::Thrift];
const CLASSES: [Class; 6] =
    [Class::Read, Class::Write, Class::Scan, Class::Monitor, Class::Admin, Class::Other];

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Read,
    Write,
    Scan,
    /// Reads the state of the cluster.
    Monitor,
    /// Changes the cluster.
    Admin,
    /// Concerns only the connection, or is unknown.
    Other,
}

/// A completed request of the typed API.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestRecord {
    pub(crate) front_end: FrontEnd,
    pub(crate) class: Class,
    pub(crate) keyspace: Option<u8>,
    pub(crate) duration_us: u64,
    pub(crate) error: Option<Code>,
}

/// Identifies a series. Only reads, writes and scans are told apart by their keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SeriesKey {
    pub(crate) front_end: FrontEnd,
    pub(crate) class: Class,
    pub(crate) keyspace: Option<u8>,
}

/// The requests with one `SeriesKey`.
#[derive(Debug, Default)]
pub(crate) struct Series {
    /// The durations of all requests, including those that failed.
    pub(crate) latency: LatencyHistogram,
    /// The number of failed requests, by error code.
    pub(crate) errors: BTreeMap<&'static str, u64>,
}

/// All requests but those of the class `Monitor`.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    /// The durations of the requests of the last few seconds.
    pub(crate) recent: LatencyHistogram,
}

/// The request metrics of a gateway.
#[derive(Debug, Default)]
pub(crate) struct RequestMetrics(RefCell<State>);

type Matrix = [[Series; CLASSES.len()]; FRONT_ENDS.len()];

#[derive(Debug, Default)]
struct State {
    without_keyspace: Matrix,
    /// Indexed by keyspace number.
    by_keyspace: Vec<Option<Box<Matrix>>>,
    /// The requests of each keyspace up to `current_second`.
    earlier_counts: BTreeMap<u8, u64>,
    requests: u64,
    errors: u64,
    /// One histogram for each second, the current one first.
    recent: [LatencyHistogram; RECENT_SECOND_COUNT],
    current_second: u64,
}

impl Class {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Class::Read => "read",
            Class::Write => "write",
            Class::Scan => "scan",
            Class::Monitor => "monitor",
            Class::Admin => "admin",
            Class::Other => "other",
        }
    }
}

impl RequestMetrics {
    /// Records a request of the typed API.
    pub(crate) fn record(&self, request: &RequestRecord) {
        let RequestRecord { front_end, class, keyspace, duration_us, error } = *request;
        let key = SeriesKey { front_end, class, keyspace };
        self.record_batch(key, 1, duration_us);
        if let Some(code) = error {
            self.record_error(key, code.name());
        }
    }

    /// Records `count` requests that took `total_us` together.
    #[inline]
    pub(crate) fn record_batch(&self, key: SeriesKey, count: u64, total_us: u64) {
        let mut state = self.0.borrow_mut();
        state.series(key).latency.record(count, total_us);
        if key.class != Class::Monitor {
            state.requests += count;
            state.recent[0].record(count, total_us);
        }
    }

    /// Records that a request failed. `record_batch` counts the request itself.
    pub(crate) fn record_error(&self, key: SeriesKey, code: &'static str) {
        let mut state = self.0.borrow_mut();
        *state.series(key).errors.entry(code).or_default() += 1;
        state.errors += u64::from(key.class != Class::Monitor);
    }

    /// Discards old latencies, and the series of dropped keyspaces, whose numbers may be reused. Once a second,
    /// returns the rate of each keyspace's requests.
    pub(crate) fn tick(
        &self,
        now_us: u64,
        has_keyspace: impl Fn(u8) -> bool,
    ) -> Option<BTreeMap<u8, u64>> {
        let mut state = self.0.borrow_mut();
        let second = now_us / 1_000_000;
        let elapsed = second.saturating_sub(std::mem::replace(&mut state.current_second, second));
        for _ in 0..elapsed.min(RECENT_SECOND_COUNT as u64) {
            state.recent.rotate_right(1);
            state.recent[0] = LatencyHistogram::default();
        }
        for (number, matrix) in (0..=u8::MAX).zip(&mut state.by_keyspace) {
            matrix.take_if(|_| !has_keyspace(number));
        }
        (elapsed != 0).then(|| state.take_rates(elapsed))
    }

    pub(crate) fn totals(&self) -> Totals {
        let state = self.0.borrow();
        let mut recent = LatencyHistogram::default();
        state.recent.iter().for_each(|second| recent.merge(second));
        Totals { requests: state.requests, errors: state.errors, recent }
    }

    /// Visits every series that has a request.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(SeriesKey, &Series)) {
        let state = self.0.borrow();
        let numbered = (0..=u8::MAX).zip(&state.by_keyspace);
        let numbered = numbered.filter_map(|(number, it)| Some((Some(number), it.as_deref()?)));
        for (keyspace, matrix) in numbered.chain([(None, &state.without_keyspace)]) {
            for (front_end, row) in FRONT_ENDS.into_iter().zip(matrix) {
                for (class, series) in CLASSES.into_iter().zip(row) {
                    if series.latency.count() != 0 {
                        visit(SeriesKey { front_end, class, keyspace }, series);
                    }
                }
            }
        }
    }
}

impl State {
    fn take_rates(&mut self, seconds: u64) -> BTreeMap<u8, u64> {
        let numbered = (0..=u8::MAX).zip(&self.by_keyspace);
        let counts = numbered.filter_map(|(number, matrix)| {
            let all = matrix.as_deref()?.as_flattened();
            Some((number, all.iter().map(|series| series.latency.count()).sum()))
        });
        let earlier = std::mem::replace(&mut self.earlier_counts, counts.collect());

        let rate = |(number, count): (&u8, &u64)| {
            (*number, count.saturating_sub(*earlier.get(number).unwrap_or(&0)) / seconds)
        };
        self.earlier_counts.iter().map(rate).collect()
    }

    #[inline]
    fn series(&mut self, key: SeriesKey) -> &mut Series {
        let matrix = match (key.class, key.keyspace.map(usize::from)) {
            (Class::Read | Class::Write | Class::Scan, Some(number)) => {
                if self.by_keyspace.len() <= number {
                    self.by_keyspace.resize_with(number + 1, || None);
                }
                self.by_keyspace[number].get_or_insert_with(Box::default)
            }
            _ => &mut self.without_keyspace,
        };
        &mut matrix[key.front_end as usize][key.class as usize]
    }
}

#[cfg(test)]
mod tests;
