//! Runs a node under a memory limit, as a container would.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::binary::{Process, evenkeel};
use crate::cluster::LONG_REQUEST_TIMEOUT;

/// A node that the kernel kills beyond its limit. Without permission to create a cgroup, the node only gets the
/// limit as a setting.
pub(super) struct Container {
    process: Process,
    cgroup: Option<PathBuf>,
}

impl Container {
    pub(super) fn start(config: &Path, limit_mib: u64) -> Container {
        let cgroup = create_cgroup(limit_mib);
        let members = cgroup.as_ref().map_or("/dev/null".into(), |it| it.join("cgroup.procs"));
        let limit = if cgroup.is_some() { "100%".to_owned() } else { format!("{limit_mib}MiB") };

        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(members).arg(evenkeel());
        command.args(["serve", "--until-stdin-ends", "--config"]).arg(config);
        command.arg(format!("--set=node.memory_max={limit}")).envs([LONG_REQUEST_TIMEOUT]);
        let log = fs::File::options().create(true).append(true).open(config.with_file_name("log"));
        command.stdin(Stdio::piped()).stderr(log.unwrap());
        Container { process: Process::spawn(&mut command), cgroup }
    }

    pub(super) fn has_cgroup(&self) -> bool {
        self.cgroup.is_some()
    }

    /// Returns the memory that the kernel cannot reclaim, or how the node has ended.
    pub(super) fn anonymous_mib(&mut self) -> Result<u64, String> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()));
        if let Some(exit) = self.process.try_wait().unwrap() {
            return Err(exit.to_string());
        }

        let status = status.unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        Ok(kib.unwrap_or(0) >> 10)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
        self.cgroup.iter().for_each(|cgroup| _ = fs::remove_dir(cgroup));
    }
}

/// Creates a cgroup below that of this process, in version 1 or 2.
fn create_cgroup(limit_mib: u64) -> Option<PathBuf> {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let name = format!("evenkeel-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path_after = |marker| own.lines().find_map(|line| Some(line.split_once(marker)?.1));

    let (parent, limit_file) = match path_after(":memory:") {
        Some(path) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
        None => (format!("/sys/fs/cgroup{}", path_after("0::")?), "memory.max"),
    };
    let cgroup = Path::new(&parent).join(name);
    fs::create_dir(&cgroup).ok()?;

    let limit_file = cgroup.join(limit_file);
    if !limit_file.exists() || fs::write(limit_file, (limit_mib << 20).to_string()).is_err() {
        fs::remove_dir(&cgroup).ok();
        return None;
    }
    Some(cgroup)
}
