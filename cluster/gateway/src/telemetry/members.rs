//! Merges the metrics of a server's members into one text, with the label `member`.

use std::collections::BTreeMap;
use std::fmt::Write;

/// Metrics with these prefixes describe the whole process, so only those of the first member are kept.
const PROCESS_PREFIXES: [&str; 3] = ["process_", "evenkeel_thread_", "evenkeel_logging_"];
/// These have a label `member` of their own, for the node that they describe. Only the first member's are kept.
const ABOUT_PEERS: [&str; 2] = ["evenkeel_member_up", "evenkeel_member_liveness"];

/// Returns the samples of the first member and of the numbered further ones. Those of one metric stay together, as the
/// format requires.
pub(crate) fn merge(first: &str, further: &[(u8, String)]) -> String {
    let further = further.iter().map(|(number, text)| (*number, &**text));
    let mut families = BTreeMap::<&str, String>::new();

    for (number, text) in [(0, first)].into_iter().chain(further) {
        for family in
            text.split_at_checked("# HELP ".len()).unwrap_or_default().1.split("\n# HELP ")
        {
            let name = family.split(' ').next().unwrap_or_default();
            let is_about_peers = ABOUT_PEERS.contains(&name);
            let is_about_process = PROCESS_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            if number != 0 && (is_about_peers || is_about_process) {
                continue;
            }

            let mut lines = family.lines();
            let Some((help, kind)) = lines.next().zip(lines.next()) else { continue };
            let merged = families.entry(name).or_insert_with(|| format!("# HELP {help}\n{kind}\n"));
            match is_about_peers {
                true => merged.extend(lines.flat_map(|sample| [sample, "\n"])),
                false => lines.for_each(|sample| add_sample(merged, sample, number)),
            }
        }
    }
    families.into_values().collect()
}

fn add_sample(text: &mut String, sample: &str, member: u8) {
    let (name, rest) = sample.split_at(sample.find(['{', ' ']).expect("a sample has a value"));
    let _infallible = match rest.strip_prefix('{') {
        Some(labels) => writeln!(text, "{name}{{member=\"{member}\",{labels}"),
        None => writeln!(text, "{name}{{member=\"{member}\"}}{rest}"),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_metric_has_one_header_and_the_process_is_counted_once() {
        let keys = "# HELP keys Keys.\n# TYPE keys gauge\n";
        let cpu = "# HELP process_cpu CPU.\n# TYPE process_cpu counter\n";
        let first = format!("{cpu}process_cpu 7\n");
        let second = format!("{keys}keys{{in=\"a b\"}} 2\n{cpu}process_cpu 7\n");
        let third = format!("{keys}keys 3\n");

        let expected = format!(
            "{keys}keys{{member=\"1\",in=\"a b\"}} 2\nkeys{{member=\"2\"}} 3\n\
             {cpu}process_cpu{{member=\"0\"}} 7\n"
        );
        assert_eq!(merge(&first, &[(1, second), (2, third)]), expected);
    }
}
