//! Reserves loopback ports for nodes that start later, or start again. The black-box tests include this module too.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};

use socket2::{Domain, Socket, Type};

/// From here on, the kernel gives ports to connections and to listeners on port 0, whenever no node has them.
const EPHEMERAL_START: u16 = 32_768;
/// With `--test-threads 1`, all tests run on one thread, which must not keep every block.
const RESERVED_COUNT_MAX: usize = 32;

/// Returns the first port of a block in which the ports at `offsets` are free. In `range`, a block starts every `step`
/// ports. Until the calling thread ends, no other test gets the block, even in another process.
pub(crate) fn reserve(range: Range<u16>, step: u16, offsets: &[u16]) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    thread_local!(static RESERVED: RefCell<VecDeque<UdpSocket>> = RefCell::default());
    assert!(offsets.iter().all(|offset| range.end + offset <= EPHEMERAL_START));

    let block_count = (range.end - range.start) / step;
    let start = (std::process::id() % u32::from(block_count)) as u16;
    for _ in 0..block_count {
        let block = start.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % block_count;
        let first = range.start + block * step;
        // The UDP port with the same number is the block's lock. It is free again if the test dies.
        let Ok(lock) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) else { continue };
        if offsets.iter().all(|offset| is_free(first + offset)) {
            RESERVED.with_borrow_mut(|reserved| {
                reserved.push_front(lock);
                reserved.truncate(RESERVED_COUNT_MAX);
            });
            return first;
        }
    }
    panic!("no block of ports in {range:?} is free");
}

/// The probe must not listen: a child process that is starting has a copy of it, which would accept connections in
/// place of the node.
fn is_free(port: u16) -> bool {
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    probe.set_reuse_address(true).unwrap();
    probe.bind(&SocketAddrV4::new(Ipv4Addr::LOCALHOST, port).into()).is_ok()
}
