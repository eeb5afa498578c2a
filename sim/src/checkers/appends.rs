//! Checks keys to which clients append distinct elements. Unlike a register, such a value shows each
//! write that has run twice, out of order or not at all.
//!
//! A cache may lose a key, which then starts again with another first element.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Appends {
    /// By element.
    writes: Vec<Write>,
    keys: BTreeMap<String, Key>,
}

#[derive(Debug)]
struct Write {
    sent_ns: u64,
    acknowledged_ns: Option<u64>,
    is_refused: bool,
    is_seen: bool,
}

#[derive(Debug, Default)]
struct Key {
    elements: Vec<usize>,
    /// By its first element, the longest value so far, with the time at which each element was first read.
    values: BTreeMap<usize, Vec<(usize, u64)>>,
}

impl Appends {
    /// Returns the element to append.
    pub(crate) fn begin(&mut self, key: &str, sent_ns: u64) -> usize {
        self.keys.entry(key.to_owned()).or_default().elements.push(self.writes.len());
        self.writes.push(Write {
            sent_ns,
            acknowledged_ns: None,
            is_refused: false,
            is_seen: false,
        });
        self.writes.len() - 1
    }

    pub(crate) fn acknowledge(&mut self, element: usize, now_ns: u64) {
        self.writes[element].acknowledged_ns = Some(now_ns);
    }

    pub(crate) fn refuse(&mut self, element: usize) {
        self.writes[element].is_refused = true;
    }

    /// Checks a read. An error continues a sentence about the key.
    pub(crate) fn read(
        &mut self,
        key: &str,
        value: &[usize],
        (sent_ns, now_ns): (u64, u64),
        is_cache: bool,
    ) -> Result<(), String> {
        let Key { elements, values } = self.keys.entry(key.to_owned()).or_default();
        let Some(first) = (if is_cache { value.first() } else { Some(&0) }) else { return Ok(()) };
        let (known, mut latest) = (values.entry(*first).or_default(), (0, 0));
        for (position, &element) in value.iter().enumerate() {
            let write = elements.binary_search(&element).ok().map(|_| &mut self.writes[element]);
            let Some(write) = write.filter(|it| !it.is_refused) else {
                return Err(format!(
                    "has element {element}, which was refused or never sent to it"
                ));
            };
            match known.get(position) {
                Some((other, _)) if *other != element => {
                    return Err(format!("has element {element} in place of element {other}"));
                }
                Some(_) => (),
                None if std::mem::replace(&mut write.is_seen, true) => {
                    return Err(format!("has got element {element} twice"));
                }
                None => known.push((element, now_ns)),
            }
            if write.acknowledged_ns.is_some_and(|at_ns| at_ns < latest.0) {
                return Err(format!("has element {element} after the later element {}", latest.1));
            }
            latest = latest.max((write.sent_ns, element));
        }
        if let Some((element, _)) = known.get(value.len()).filter(|(_, at_ns)| *at_ns < sent_ns) {
            return Err(format!("lacks element {element}, which an earlier read had"));
        }
        let since_ns = if is_cache { known[0].1 } else { 0 };
        let mut present = value.to_vec();
        present.sort_unstable();
        let is_lost = |it: &&usize| {
            let write = &self.writes[**it];
            since_ns <= write.sent_ns
                && write.acknowledged_ns.is_some_and(|at_ns| at_ns < sent_ns)
                && present.binary_search(it).is_err()
        };
        elements
            .iter()
            .find(is_lost)
            .map_or(Ok(()), |it| Err(format!("lacks the acknowledged element {it}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Elements 0 and 1 are acknowledged, 2 is refused, and the outcome of 3 and 4 is unknown.
    fn accepts(is_cache: bool, reads: &[&[usize]]) -> bool {
        let mut all = Appends::default();
        (0..5).for_each(|it| _ = all.begin("key", 10 * it));
        all.acknowledge(0, 5);
        all.read("key", &[0], (6, 7), is_cache).unwrap();
        all.acknowledge(1, 15);
        all.refuse(2);
        reads.iter().zip(50..).all(|(value, at)| all.read("key", value, (at, at), is_cache).is_ok())
    }

    #[test]
    fn a_doubled_a_lost_a_refused_and_a_reordered_element_are_found() {
        for is_cache in [false, true] {
            assert!(accepts(is_cache, &[&[0, 1], &[0, 1, 4], &[0, 1, 4, 3]]));
            for wrong in [&[0, 1, 1][..], &[0], &[0, 1, 2], &[0, 3, 1], &[0, 1, 9]] {
                assert!(!accepts(is_cache, &[wrong]), "{wrong:?}");
            }
            assert!(!accepts(is_cache, &[&[0, 1, 3], &[0, 1]]));
            assert!(!accepts(is_cache, &[&[0, 1, 3], &[0, 1, 4]]));
            assert_eq!(accepts(is_cache, &[&[], &[3, 4]]), is_cache);
        }
    }
}
