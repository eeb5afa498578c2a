//! Subcommands without an effect. Most let existing clients and tools proceed. The others return an
//! error that explains what is not supported.

use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::Spec;

use super::registry::{AccessRule, Row, Run};
use super::{CommandContext, Outcome, is};
use crate::security::rules::{admin, any_user, monitor};
use crate::service::Service;

/// Default number of bits for `ACL GENPASS`, as in Redis.
const PASSWORD_BITS_DEFAULT: usize = 256;
/// Maximum number of bits for `ACL GENPASS`, as in Redis.
const PASSWORD_BITS_MAX: usize = 4096;

const NO_REWRITE: &str =
    "ERR CONFIG REWRITE is not supported: change the node's configuration file instead";
const LATENCY_ADVICE: &str =
    "The latency monitor is off. Latencies are in INFO commandstats and in SLOWLOG GET.";
const MEMORY_ADVICE: &str = "See INFO memory and INFO evenkeel for memory usage and limits.";

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    vec![
        stub("acl|genpass", -2, any_user, |ctx| Outcome::Reply(password(ctx.arguments))),
        stub("client|pause", -2, admin, |_| {
            Outcome::error("ERR CLIENT PAUSE is not supported: one node cannot pause a cluster")
        }),
        stub("client|unpause", 2, admin, |_| Outcome::Reply(Reply::OK)),
        stub("config|rewrite", 2, admin, |_| Outcome::error(NO_REWRITE)),
        stub("debug|set-active-expire", -3, admin, |ctx| accept(ctx, &["0", "1"])),
        stub("latency|doctor", -2, monitor, |_| Outcome::Reply(Reply::text(LATENCY_ADVICE))),
        stub("latency|graph", -2, monitor, |_| Outcome::Reply(Reply::text(LATENCY_ADVICE))),
        stub("memory|doctor", 2, monitor, |_| Outcome::Reply(Reply::text(MEMORY_ADVICE))),
        stub("memory|purge", 2, admin, |_| Outcome::Reply(Reply::OK)),
        // Test suites and tools use this for cleanup. There is nothing to delete.
        stub("function|flush", -2, admin, |ctx| accept(ctx, &["sync", "async"])),
    ]
}

pub(super) fn stub<S>(name: &'static str, arity: i8, access: AccessRule<S>, run: Run<S>) -> Row<S> {
    Row::new(Spec::new(name, arity, 0, ""), access, run).stub()
}

/// Replies `OK` if the subcommand has no argument, or one of these.
pub(super) fn accept<S>(ctx: &CommandContext<'_, S>, options: &[&str]) -> Outcome {
    match ctx.arguments.count() == 2 || options.iter().any(|it| is(ctx.arguments, 2, it)) {
        true => Outcome::Reply(Reply::OK),
        false => Outcome::error(CommandError::Syntax.to_string()),
    }
}

/// `ACL GENPASS [bits]`: returns that many random bits in hexadecimal, rounded up to whole digits.
fn password(arguments: &Arguments<'_>) -> Reply {
    let bits = match (arguments.count(), arguments.get(2)) {
        (2, _) => Some(PASSWORD_BITS_DEFAULT),
        (3, Some(bits)) => std::str::from_utf8(bits).ok().and_then(|bits| bits.parse().ok()),
        _ => return Reply::error("ERR wrong number of arguments for 'acl|genpass' command"),
    };
    let Some(bits @ 1..=PASSWORD_BITS_MAX) = bits else {
        return Reply::error(format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a \
             positive number up to {PASSWORD_BITS_MAX}"
        ));
    };
    let mut digits = String::new();
    while digits.len() < bits.div_ceil(4) {
        digits += &format!("{:016x}", evenkeel_runtime::random_u64());
    }
    digits.truncate(bits.div_ceil(4));
    Reply::bulk(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_length_matches_the_requested_bits() {
        let generate = |words: &[&[u8]]| password(&Arguments::from_slices(words));
        for (bits, digits) in [("1", 1), ("4", 1), ("5", 2), ("256", 64), ("4096", 1024)] {
            let Reply::Bulk(password) = generate(&[b"ACL", b"GENPASS", bits.as_bytes()]) else {
                panic!("a password of {bits} bits")
            };
            assert_eq!(password.len(), digits);
            assert!(password.iter().all(u8::is_ascii_hexdigit));
        }
        assert_ne!(generate(&[b"ACL", b"GENPASS"]), generate(&[b"ACL", b"GENPASS"]));
        for bits in ["0", "4097", "-1", "x", ""] {
            assert!(generate(&[b"ACL", b"GENPASS", bits.as_bytes()]).is_error(), "{bits}");
        }
        assert!(generate(&[b"ACL", b"GENPASS", b"1", b"2"]).is_error());
    }
}
