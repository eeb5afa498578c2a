//! The command line: simulated runs with `--cfg madsim`, runs with real processes without it.

#[cfg(not(madsim))]
mod real;
#[cfg(madsim)]
mod simulated;

#[cfg(not(madsim))]
pub(crate) use self::real::main;
#[cfg(madsim)]
pub(crate) use self::simulated::main;
