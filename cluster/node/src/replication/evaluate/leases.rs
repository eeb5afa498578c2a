//! Evaluates the commands on leases. `leader::leases` then changes the leases.

use bytes::Bytes;
use evenkeel_wire::reply::Reply;

use super::Draft;
use crate::command::Invocation;
use crate::evaluation::EvalError;
use crate::leases::{Lookup, to_set};
use crate::replication::group::Group;
use crate::state_machine::{GroupView, Missing};

impl Draft<'_> {
    pub(super) fn run_on_lease(
        &mut self,
        group: &Group,
        command: &Invocation<'_>,
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        if command.returns_values() {
            let mapping = self.time_mapping;
            return match Lookup::of(&mapping.view(view), command, mapping.wall_ms()) {
                Ok(found) => {
                    self.lookup = Some(Box::new(found));
                    Ok(Reply::Null)
                }
                Err(EvalError::Rejected(text) | EvalError::PastLimit(text)) => {
                    Ok(Reply::error(text))
                }
                Err(EvalError::NeedValues(keys)) => Err(Missing::Values(
                    keys.iter().map(|key| Bytes::copy_from_slice(key)).collect(),
                )),
            };
        }
        let holds = group.fill_leases.holds(command);
        if holds && command.is_write() {
            let reply = self.run(&to_set(command), view)?;
            if reply.is_error() {
                return Ok(reply);
            }
        }
        Ok(Reply::Integer(holds.into()))
    }
}
