//! Tests of the `INCRBYFLOAT` arithmetic.

use proptest::prelude::*;

use super::*;

fn check(value: &str, delta: &str, expected: &str) {
    assert_eq!(
        add_float(value.as_bytes(), delta.as_bytes()).as_deref(),
        Ok(expected),
        "{value} + {delta}"
    );
}

#[test]
fn sums_are_exact_to_seventeen_places() {
    check("0.1", "0.2", "0.3");
    check("-0.1", "0.1", "0");
    check("-0.0", "0.0", "0");
    check("1.", "1.0", "2");
    check(".5", "0.25", "0.75");
    check("+1", "1.0", "2");
    check("3.14159265358979323846", "0.0", "3.14159265358979324");
    check("0.000000000000000005", "0.0", "0.00000000000000001");
    check("0.000000000000000004", "0.0", "0");
    check("1e-18", "1.0", "1");
    check("1E3", "0.5", "1000.5");
    check("0", "9007199254740993", "9007199254740993");
    check("123456789012345678901", "0.5", "123456789012345678901.5");
    check("0e999999999", "1.0", "1");
    check("0000000000000000000000000000000000000000000000000000000000001", "1.0", "2");
}

#[test]
fn numbers_beyond_the_fixed_point_range_are_added_as_floats() {
    check("1e300", "1.0", &format!("1{}", "0".repeat(300)));
    check("1", "-1e25", "-10000000000000000000000000");
    assert!(add_float(b"1e308", b"1e308").unwrap_err().contains("Infinity"));
}

#[test]
fn invalid_numbers_are_rejected() {
    for value in ["", " 1", "1 ", "nan", "inf", "-infinity", "0x10", "1e", "e5", ".", "--1", "1_0"]
    {
        assert!(add_float(value.as_bytes(), b"1").is_err(), "{value}");
    }
    assert!(add_float(b"1\0", b"1").is_err());
    assert!(add_float(b"\xff", b"1").is_err());
}

proptest! {
    /// For numbers with three decimal places, the sum matches integer addition of the thousandths.
    #[test]
    fn thousandths_add_up(a in -1_000_000_000i64..1_000_000_000, b in -1_000_000_000i64..1_000_000_000) {
        let text = |n: i64| {
            let sign = if n < 0 { "-" } else { "" };
            format!("{sign}{}.{:03}", n.abs() / 1000, n.abs() % 1000)
        };
        let sum = add_float(text(a).as_bytes(), text(b).as_bytes()).unwrap();
        prop_assert_eq!(parse_fixed(&sum), parse_fixed(&text(a + b)));
        prop_assert!(!sum.contains('.') || !sum.ends_with('0'));
    }

    #[test]
    fn arbitrary_bytes_give_a_valid_sum_or_an_error(
        value in prop_oneof!["[0-9.eE+-]{0,12}".prop_map(String::into_bytes), prop::collection::vec(any::<u8>(), 0..9)],
        delta in any::<f64>().prop_filter("finite", |delta| delta.is_finite()),
    ) {
        if let Ok(sum) = add_float(&value, delta.to_string().as_bytes()) {
            prop_assert!(parse_float(sum.as_bytes()).is_some(), "{}", sum);
        }
    }
}

#[test]
fn rounding_past_the_fixed_point_range_keeps_the_sign() {
    let sum = add_float(b"0", b"1701411834604692317316.873037158841057275").unwrap();
    assert!(sum.starts_with("1701411834604692"), "{sum}");
}
