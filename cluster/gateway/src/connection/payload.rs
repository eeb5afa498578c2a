//! Receives a `RESTORE` whose payload exceeds the limit on an argument. It gets a buffer of its own size, which counts
//! as a command in flight, so the input of other clients does not wait for it.

use std::time::Duration;

use bytes::BytesMut;
use evenkeel_runtime::net::TcpReader;
use evenkeel_runtime::{clock, timeout};
use evenkeel_wire::limits::{BULK_SIZE_MAX, KEY_SIZE_MAX};
use evenkeel_wire::resp::{self, Parse, ProtocolError};

use super::{Connection, ReadState};
use crate::limits::Limits;
use crate::service::Service;

const NAME: &[u8] = b"$7\r\nRESTORE\r\n";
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
        let name = query
            .iter()
            .position(|byte| *byte == b'\n')
            .and_then(|end| query[end + 1..].get(..NAME.len()));
        // An operator may have lowered the limit, and so has a client that must log in first.
        let is_allowed = name.is_some_and(|name| name.eq_ignore_ascii_case(NAME))
            && limits.bulk_size_max == BULK_SIZE_MAX
            && self.shared.service.node().is_some();
        let max = limits.payload_size_max();
        match *error {
            ProtocolError::BulkTooLarge { size, .. } if is_allowed && size as u64 <= max as u64 => {
                Ok(size as usize)
            }
            ProtocolError::BulkTooLarge { size, .. } if is_allowed => Err(format!(
                "{} (three eighths of `limits.client_memory_max`): use `evenkeel import`",
                ProtocolError::BulkTooLarge { size, max }
            )),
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
        self.wait_for_reply_memory(capacity).await;
        self.counted_payload.update(capacity, &self.shared.metrics.pending_bytes);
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
                Ok(Ok(count @ 1..)) => self.count_input(count),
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
        true
    }
}
