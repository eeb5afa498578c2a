//! Starts the node in a directory, also if the first open of that directory was interrupted.
//!
//! **Invariant.** The file `CREATING` exists from before the first file of the log until the node has started. No
//! write is accepted meanwhile, so a directory with that file and an unfinished log has never held data.
//! The file alone shows nothing, because `evenkeel serve` does not remove it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::rc::Rc;

use evenkeel_engine::disk::{DirectoryState, Disk, directory_state, open_disk_limited};
use evenkeel_engine::{AreaName, EngineError};
use evenkeel_node::config::{NodeConfig, ONE_SHARD_FILE, StartOptions};
use evenkeel_node::error::NodeError;
use evenkeel_node::node::Node;

use crate::{Error, ErrorKind, Result};

const CREATING: &str = "CREATING";

pub(crate) async fn start_node(
    dir: &Path,
    config: NodeConfig,
    file_count_max: usize,
) -> Result<Rc<Node>> {
    let marker = dir.join(CREATING);
    let io_error = |source| io_error(dir, source);
    let mut started = start_on(dir, lock(dir, file_count_max)?, config.clone()).await;
    if matches!(started, Err(NodeError::Abandoned)) {
        let mut disk = lock(dir, file_count_max)?;
        // With the lock held, because another process may have created the database meanwhile.
        if marker.exists() {
            // In the reverse order of creation, so that another interruption leaves an unfinished log again.
            for (area, _) in disk.areas().map_err(io_error)?.into_iter().rev() {
                let removed = fs::remove_file(dir.join(AreaName(area).to_string()));
                removed.and_then(|()| flush_entries(dir)).map_err(io_error)?;
            }
            drop(disk);
            started = start_on(dir, lock(dir, file_count_max)?, config).await;
        }
    }
    let node = started.map_err(|error| Error::of_start(&error))?;
    if marker.exists() {
        fs::remove_file(marker).and_then(|()| flush_entries(dir)).map_err(io_error)?;
    }
    Ok(node)
}

/// Locks the directory, and marks it if it is empty.
fn lock(dir: &Path, file_count_max: usize) -> Result<Box<dyn Disk>> {
    let disk = open_disk_limited(dir, file_count_max).map_err(|error| Error::of_engine(&error))?;
    match directory_state(dir, &[CREATING, ONE_SHARD_FILE])
        .map_err(|error| Error::of_engine(&error))?
    {
        DirectoryState::Evenkeel => (),
        DirectoryState::Empty => {
            for name in [CREATING, ONE_SHARD_FILE] {
                let marked = File::create(dir.join(name)).and_then(|_| flush_entries(dir));
                marked.map_err(|source| io_error(dir, source))?;
            }
        }
        DirectoryState::Foreign => {
            let message =
                format!("the directory {} is not empty, and holds no database", dir.display());
            return Err(Error::new(ErrorKind::Incompatible, message));
        }
    }
    Ok(disk)
}

async fn start_on(
    dir: &Path,
    disk: Box<dyn Disk>,
    mut config: NodeConfig,
) -> std::result::Result<Rc<Node>, NodeError> {
    // In one shard, a batch is one log entry. Earlier releases and the server create more.
    if dir.join(ONE_SHARD_FILE).exists() {
        config.cluster.shard_count = 1;
    }

    let mut options = StartOptions::default();
    (options.is_alone, options.without_rebalancer) = (true, true);
    Box::pin(Node::start_with_options(config, disk, options)).await
}

fn flush_entries(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn io_error(dir: &Path, source: io::Error) -> Error {
    Error::of_engine(&EngineError::Folder { path: dir.to_owned(), source })
}
