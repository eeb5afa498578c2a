//! A three-node cluster whose nodes can be partitioned from each other, stopped and restarted.
//!
//! Each node advertises the address of a TCP proxy as its peer address.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::thread;

use crate::binary::{Process, command};
use crate::cluster::{free_ports, wait_until};
use crate::node_budget;
use crate::resp::{Reply, Resp};

const NODE_COUNT: u16 = 3;

/// The running cluster. Nodes are numbered from 1. Dropping it kills them.
pub(crate) struct ProxiedCluster {
    dir: PathBuf,
    /// The first client port. The peer ports and then the proxy ports follow the client ports.
    port: u16,
    processes: [Option<Process>; NODE_COUNT as usize],
    network: Arc<Mutex<Network>>,
}

/// The state that the proxies share.
#[derive(Default)]
struct Network {
    is_partitioned: bool,
    is_stopped: bool,
    connections: Vec<TcpStream>,
}

impl ProxiedCluster {
    /// Starts the nodes, and waits until each one is connected to the others.
    pub(crate) fn start(dir: &Path) -> ProxiedCluster {
        node_budget::reserve(NODE_COUNT);
        let mut cluster = ProxiedCluster {
            dir: dir.to_owned(),
            port: free_ports(3 * NODE_COUNT),
            processes: Default::default(),
            network: Arc::default(),
        };
        for node in 1..=NODE_COUNT {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, cluster.proxy_port(node)));
            let network = Arc::clone(&cluster.network);
            let target = cluster.peer_port(node);
            thread::spawn(move || run_proxy(&listener.unwrap(), target, &network));
            cluster.start_node(node);
        }
        cluster.wait_until_connected();
        cluster
    }

    pub(crate) fn port_of(&self, node: u16) -> u16 {
        self.port + node - 1
    }

    /// Starts a node without waiting for it.
    pub(crate) fn start_node(&mut self, node: u16) {
        let member = |node| {
            let peer = self.proxy_port(node);
            let client = self.port_of(node);
            format!(
                "{{ name: node-{node}, peer: '127.0.0.1:{peer}', client: '127.0.0.1:{client}' }}"
            )
        };
        let settings = [
            format!("node.name=node-{node}"),
            format!("node.dir={}", self.data_dir(node).display()),
            format!("listen.resp=127.0.0.1:{}", self.port_of(node)),
            format!("listen.peer=127.0.0.1:{}", self.peer_port(node)),
            format!("cluster.nodes=[{}]", Vec::from_iter((1..=NODE_COUNT).map(member)).join(", ")),
            "cluster.shards=2".to_owned(),
        ];
        let log =
            File::options().create(true).append(true).open(self.dir.join(format!("log-{node}")));
        let mut serve = command();
        serve.arg("serve").args(settings.iter().flat_map(|setting| ["--set", setting]));
        let process = Process::spawn(serve.stdin(Stdio::null()).stderr(log.unwrap()));
        self.processes[usize::from(node) - 1] = Some(process);
    }

    /// Kills a node with SIGKILL and waits until it has exited.
    pub(crate) fn kill_node(&mut self, node: u16) {
        self.processes[usize::from(node) - 1] = None;
    }

    /// Kills a node and deletes its data.
    pub(crate) fn wipe_node(&mut self, node: u16) {
        self.kill_node(node);
        fs::remove_dir_all(self.data_dir(node)).unwrap();
    }

    pub(crate) fn data_dir(&self, node: u16) -> PathBuf {
        self.dir.join(format!("node-{node}"))
    }

    /// Disconnects every node from the others. Clients still reach all nodes.
    pub(crate) fn partition(&self) {
        let mut network = self.network.lock().unwrap();
        network.is_partitioned = true;
        for connection in network.connections.drain(..) {
            connection.shutdown(Shutdown::Both).ok();
        }
    }

    pub(crate) fn heal(&self) {
        self.network.lock().unwrap().is_partitioned = false;
        self.wait_until_connected();
    }

    pub(crate) fn wait_until_connected(&self) {
        for node in 1..=NODE_COUNT {
            wait_until("the node is connected to the others", || {
                let info = Resp::connect(self.port_of(node)).and_then(|mut it| it.call(&[b"INFO"]));
                let Ok(Reply::Bulk(info)) = info else { return false };
                String::from_utf8_lossy(&info).contains(&format!("members_connected:{NODE_COUNT}"))
            });
        }
    }

    fn peer_port(&self, node: u16) -> u16 {
        self.port_of(node) + NODE_COUNT
    }

    fn proxy_port(&self, node: u16) -> u16 {
        self.port_of(node) + 2 * NODE_COUNT
    }
}

impl Drop for ProxiedCluster {
    fn drop(&mut self) {
        self.network.lock().unwrap().is_stopped = true;
        // A proxy notices the flag when it accepts a connection.
        for node in 1..=NODE_COUNT {
            TcpStream::connect((Ipv4Addr::LOCALHOST, self.proxy_port(node))).ok();
        }
    }
}

fn run_proxy(listener: &TcpListener, target_port: u16, network: &Mutex<Network>) {
    for source in listener.incoming().flatten() {
        let mut network = network.lock().unwrap();
        if network.is_stopped {
            return;
        }
        if !network.is_partitioned
            && let Ok(target) = TcpStream::connect((Ipv4Addr::LOCALHOST, target_port))
        {
            forward(&source, &target);
            forward(&target, &source);
            network.connections.extend([source, target]);
        }
    }
}

/// Copies bytes in a new thread until either connection ends.
fn forward(from: &TcpStream, to: &TcpStream) {
    let mut from = from.try_clone().unwrap();
    let mut to = to.try_clone().unwrap();
    to.set_nodelay(true).ok();
    thread::spawn(move || {
        io::copy(&mut from, &mut to).ok();
        to.shutdown(Shutdown::Both).ok();
    });
}
