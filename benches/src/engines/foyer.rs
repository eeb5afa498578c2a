//! foyer as a disk cache with almost no memory, and default settings otherwise.

use std::path::{Path, PathBuf};

use foyer::{
    BlockEngineConfig, DeviceBuilder as _, FsDeviceBuilder, HybridCache, HybridCacheBuilder,
    HybridCachePolicy, IoEngineConfig, UringIoEngineConfig,
};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::{DEPTH, failed};
use crate::block::TempDir;
use crate::error::BenchError;

/// Disk capacity in bytes, large enough that nothing is evicted.
const CAPACITY: usize = 4 << 30;
/// Memory capacity in bytes, small so that reads go to disk.
const MEMORY: usize = 1 << 20;

pub(super) struct Foyer {
    runtime: Runtime,
    cache: HybridCache<u64, Vec<u8>>,
    data_dir: TempDir,
}

impl Foyer {
    pub(super) fn open(dir: PathBuf) -> Result<Foyer, BenchError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| failed("tokio")(error.into()))?;
        let broken = |error: foyer::Error| failed("foyer")(error.into());
        let device = FsDeviceBuilder::new(&dir).with_capacity(CAPACITY).with_direct(true);
        let device = device.build().map_err(broken)?;
        let builder = HybridCacheBuilder::new()
            .with_policy(HybridCachePolicy::WriteOnInsertion)
            .memory(MEMORY)
            .with_weighter(|_, value: &Vec<u8>| 8 + value.len())
            .storage()
            .with_io_engine_config(Box::new(UringIoEngineConfig::new()) as Box<dyn IoEngineConfig>)
            .with_engine_config(BlockEngineConfig::new(device));
        let cache = runtime.block_on(builder.build()).map_err(broken)?;
        Ok(Foyer { runtime, cache, data_dir: TempDir(dir) })
    }
}

impl super::Engine for Foyer {
    /// Waits until the entries are written. A cache does not have to make them durable.
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError> {
        self.runtime.block_on(async {
            for &key in keys {
                self.cache.insert(key, value.to_vec());
            }
            self.cache.storage().wait().await;
        });
        Ok(())
    }

    fn read(&mut self, keys: &[u64]) -> Result<usize, BenchError> {
        self.runtime.block_on(async {
            let mut readers = JoinSet::new();
            for keys in keys.chunks(keys.len().div_ceil(DEPTH).max(1)) {
                let cache = self.cache.clone();
                let keys = keys.to_vec();
                readers.spawn(async move {
                    let mut found = 0;
                    for key in keys {
                        found += usize::from(cache.get(&key).await?.is_some());
                    }
                    Ok::<usize, foyer::Error>(found)
                });
            }
            let mut found = 0;
            for read in readers.join_all().await {
                found += read.map_err(|error| failed("foyer")(error.into()))?;
            }
            Ok(found)
        })
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir.0
    }
}
