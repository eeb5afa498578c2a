//! Checks the values that one connection reads of a counter.

/// Checks a value against the previous one and against the number of attempted increments.
pub(crate) fn verify(attempts: usize, value: usize, latest: usize) -> Result<(), String> {
    match value {
        _ if attempts < value => Err(format!("is {value} after only {attempts} increments")),
        _ if value < latest => Err(format!("is {value}, but an earlier read returned {latest}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_decreases_or_exceeds_the_increments_is_detected() {
        let is_right = |value| verify(3, value, 2).is_ok();
        assert_eq!([1, 2, 3, 4].map(is_right), [false, true, true, false]);
    }
}
