//! How values are stored in keys: strings, and the five types of collection. Handlers open a value
//! through their `Evaluation`, change it and save it.

pub(crate) mod bitmap;
pub(crate) mod collection;
pub(crate) mod detached;
pub(crate) mod geohash;
pub(crate) mod string;
