//! The metrics and the probes.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `table`, `figure`, `samples` | declare every figure of `INFO` and `/metrics` |
//! | `exposition` | writes the metrics in the Prometheus text format |
//! | `collect`, `info` | gather the figures, and write the text of `INFO` |
//! | `stats` | the summary of each node's load |
//! | `probes` | liveness and readiness |

pub(crate) mod collect;
pub(crate) mod exposition;
pub(crate) mod figure;
pub(crate) mod info;
pub(crate) mod members;
pub(crate) mod probes;
mod samples;
pub(crate) mod stats;
pub(crate) mod table;
