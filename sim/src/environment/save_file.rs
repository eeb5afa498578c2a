//! The save file of a simulated machine. Until the cluster is healed, some files are cut short or corrupt.

use std::cell::RefCell;
use std::io::{self, Cursor, Read, Write};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::config::{SaveFile, WarmRestartOptions};
use evenkeel_runtime::simulated;

use super::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{World, world};

/// One file in this many is damaged.
const FILES_PER_DAMAGE: u64 = 4;

/// The place of the file.
#[derive(Clone, Default)]
pub(crate) struct SavedKeys(Rc<RefCell<Option<File>>>);

#[derive(Clone)]
struct File {
    content: Vec<u8>,
    id: u64,
}

/// Returns the options for one start of a node.
pub(crate) fn options(world: &World, index: NodeIndex) -> WarmRestartOptions {
    let file = Box::new(world.disks_in(index).saved_keys.clone());
    WarmRestartOptions { file, is_enabled: true, shutdown_timeout: Duration::from_secs(14) }
}

impl SavedKeys {
    pub(crate) fn wipe(&self) {
        self.0.take();
    }
}

impl SaveFile for SavedKeys {
    fn open(&self) -> io::Result<Option<(Box<dyn Read>, u64)>> {
        let Some(File { mut content, id }) = self.0.borrow().clone() else { return Ok(None) };
        let world = world();
        let mut random = Random::new(world.plan.seed, &format!("save file {id}"));
        let is_spared =
            world.is_healed.get() || world.plan.knobs.has_workload(NamedWorkload::OneFailure);
        if !is_spared && !content.is_empty() && random.below(FILES_PER_DAMAGE) == 0 {
            let at = random.below(content.len() as u64) as usize;
            if random.coin() { content.truncate(at) } else { content[at] ^= 1 }
        }
        Ok(Some((Box::new(Cursor::new(content)), id)))
    }

    fn create(&self) -> io::Result<(Box<dyn Write>, u64)> {
        let id = simulated::now_ns();
        self.0.replace(Some(File { content: Vec::new(), id }));
        Ok((Box::new(self.clone()), id))
    }

    fn remove(&self) -> io::Result<()> {
        self.wipe();
        Ok(())
    }
}

impl Write for SavedKeys {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().as_mut().ok_or(io::ErrorKind::NotFound)?.content.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
