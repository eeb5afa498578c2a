//! A command that outlives its receive buffer, because it is queued by `MULTI` or forwarded to
//! another node.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::arguments::Arguments;

/// An owned copy of a command's arguments. Parse it with `command::parse(&owned.arguments())`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OwnedCommand {
    /// The arguments, starting with the command name.
    pub arguments: Vec<Bytes>,
}

impl OwnedCommand {
    /// Copies the arguments into one allocation.
    pub fn new(arguments: &Arguments<'_>) -> OwnedCommand {
        OwnedCommand { arguments: arguments.to_bytes() }
    }

    /// Builds a command from slices, for example `OwnedCommand::of(&[b"GET", key])`.
    pub fn of(arguments: &[&[u8]]) -> OwnedCommand {
        OwnedCommand::new(&Arguments::from_slices(arguments))
    }

    /// Converts `bytes` to `Bytes`. Avoids the copy if `bytes` is a subslice of one of the
    /// arguments.
    pub fn share(&self, bytes: &[u8]) -> Bytes {
        // Arguments that share one allocation are sorted by address. For other arguments the binary
        // search may miss, which only costs a copy.
        let after = self.arguments.partition_point(|argument| argument.as_ptr() <= bytes.as_ptr());
        let argument = after.checked_sub(1).map(|at| &self.arguments[at]);
        match argument {
            Some(argument) if bytes.as_ptr_range().end <= argument.as_ptr_range().end => {
                argument.slice_ref(bytes)
            }
            Some(_) | None => Bytes::copy_from_slice(bytes),
        }
    }

    /// Returns a view of the arguments for parsing.
    pub fn arguments(&self) -> Arguments<'_> {
        Arguments::from_bytes(&self.arguments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_copies_only_bytes_outside_the_arguments() {
        let command = OwnedCommand::of(&[b"SET", b"key", b"", b"value"]);
        for argument in &command.arguments {
            let shared = command.share(argument);
            assert!(
                shared == argument && (shared.is_empty() || shared.as_ptr() == argument.as_ptr())
            );
        }
        let part = &command.arguments[3][1..3];
        assert_eq!((command.share(part).as_ptr(), &command.share(part)[..]), (part.as_ptr(), part));
        let elsewhere = b"value".to_vec();
        let copy = command.share(&elsewhere);
        assert!(copy == elsewhere && copy.as_ptr() != elsewhere.as_ptr());
        let scattered = [b"2".to_vec(), b"1".to_vec(), b"3".to_vec()];
        let command = OwnedCommand { arguments: scattered.map(Bytes::from).to_vec() };
        command.arguments.iter().for_each(|argument| assert_eq!(command.share(argument), argument));
    }
}
