//! Receives a `RESTORE` or a `SET` whose value exceeds the limit on an argument. It gets a buffer of its own size, which
//! counts as a command in flight, so the input of other clients does not wait for it. The keyspaces give that memory.

use std::time::Duration;

use bytes::BytesMut;
use evenkeel_node::command::Invocation;
use evenkeel_runtime::net::TcpReader;
use evenkeel_runtime::{clock, timeout};
use evenkeel_wire::limits::{BULK_SIZE_MAX, KEY_SIZE_MAX};
use evenkeel_wire::resp::{self, Parse, ProtocolError};

use super::{Connection, ReadState};
use crate::limits::Limits;
use crate::service::Service;

/// Bounds the bytes of the command besides its payload.
const REST_SIZE_MAX: usize = KEY_SIZE_MAX + 1024;
/// The client holds memory that others may need, so it must send this many bytes per second, after a pause of at
/// most `PAUSE_MAX`.
const RATE_MIN: usize = 256 * 1024;
const PAUSE_MAX: Duration = Duration::from_secs(10);

impl<S: Service> Connection<S> {
    /// Handles an error of the parser for the command at the start of `query`. Returns the size of a payload that
    /// may follow, or the error's text.
    #[cold]
    pub(super) fn payload_size(
        &self,
        error: &ProtocolError,
        query: &[u8],
        limits: &Limits,
    ) -> Result<usize, String> {
        // The lines before the name have the number of arguments, and its size.
        let name = query.split(|byte| *byte == b'\n').nth(2).unwrap_or_default().trim_ascii_end();
        let (max, advice) = if name.eq_ignore_ascii_case(b"RESTORE") {
            (limits.payload_size_max(), "use `evenkeel import`")
        } else if Invocation::value_index_of(name).is_some() {
            (limits.string_size_max(), "write the value in parts, with APPEND")
        } else {
            return Err(error.to_string());
        };

        // An operator may have lowered the limit, and so has a client that must log in first.
        let is_allowed = limits.bulk_size_max == BULK_SIZE_MAX
            && self.shared.service.node().is_some()
            && !self.client.is_on_sentinel_port.get();
        match *error {
            ProtocolError::BulkTooLarge { size, .. } if is_allowed && size as u64 <= max as u64 => {
                Ok(size as usize)
            }
            ProtocolError::BulkTooLarge { size, .. } if is_allowed => {
                Err(format!("{}: {advice}", ProtocolError::BulkTooLarge { size, max }))
            }
            _ => Err(error.to_string()),
        }
    }

    /// Reads until the command is complete or invalid. Returns false if the connection must end.
    pub(super) async fn receive_payload(
        &self,
        reader: &mut TcpReader,
        input: &mut ReadState,
        size: usize,
    ) -> bool {
        let capacity = size + REST_SIZE_MAX;
        let counted_size = capacity.min(self.shared.limits().payload_share());
        self.wait_for_reply_memory(counted_size).await;
        self.counted_payload.update(counted_size, &self.shared.metrics.pending_bytes);

        // The command is copied when it starts.
        let node = self.shared.service.node().expect("only a node takes a payload");
        let mut claim = match node.reserve_memory(2 * capacity).await {
            Ok(claim) => claim,
            Err(text) => {
                self.close_with_error(text);
                return false;
            }
        };

        let buffered = std::mem::replace(&mut input.query, BytesMut::with_capacity(capacity));
        input.query.extend_from_slice(&buffered);
        drop(buffered);
        self.count_query(0);
        let limits = resp::Limits {
            bulk_size_max: size,
            command_size_max: capacity,
            ..self.shared.limits().parser_limits()
        };
        input.payload_limits = Some(limits);
        let start_us = clock::monotonic_us();
        while matches!(resp::parse(&input.query, &limits), Parse::Incomplete) {
            let allowed = PAUSE_MAX + Duration::from_secs((input.query.len() / RATE_MIN) as u64);
            let left =
                allowed.saturating_sub(Duration::from_micros(clock::monotonic_us() - start_us));
            match timeout(left.min(PAUSE_MAX), reader.read(&mut input.query)).await {
                Ok(Ok(count @ 1..)) => {
                    self.count_input(count);
                    claim.spend(count);
                }
                Ok(_) => return false,
                Err(_) => {
                    self.close_with_error(&format!(
                        "ERR a payload must arrive with at least {RATE_MIN} bytes per second"
                    ));
                    return false;
                }
            }
            self.client.active_us.set(clock::monotonic_us());
        }
        input.payload_claim = Some(claim);
        true
    }
}
