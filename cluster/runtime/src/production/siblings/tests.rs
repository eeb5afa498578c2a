use std::time::Duration;

use bytes::BytesMut;

use super::*;
use crate::{block_on, spawn, timeout};

#[test]
fn bytes_reach_another_thread_in_order_and_then_end() {
    let directory = Directory::default();
    let refused = directory.connect("a").unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);

    let listener = directory.listen("a");
    let reader = std::thread::spawn(move || {
        block_on(async {
            let (mut reader, _writer) = listener.accept().await.unwrap().0.into_split();
            let mut received = BytesMut::new();
            while reader.read(&mut received).await.unwrap() != 0 {}
            received
        })
    });

    let sent = Vec::from_iter((0..8 * QUEUE_SIZE_MAX).map(|index| (index % 251) as u8));
    let (_reader, mut writer) = directory.connect("a").unwrap().into_split();
    block_on(writer.write_all(&sent)).unwrap();
    drop(writer);
    assert!(reader.join().unwrap() == sent);
}

#[test]
fn a_write_of_the_watchdog_to_a_full_queue_does_not_strand_the_waiting_task() {
    let directory = Directory::default();
    let listener = directory.listen("a");
    let writer = Arc::new(Mutex::new(directory.connect("a").unwrap().into_split().1));

    block_on(async {
        let shared = Arc::clone(&writer);
        let bytes = vec![0; 2 * QUEUE_SIZE_MAX];
        let mut written = 0;
        let task = spawn(std::future::poll_fn(move |context| {
            lock(&shared).poll_write_rest(context, &bytes, &mut written)
        }));
        crate::yield_now().await;
        let refused = lock(&writer).write_now(b"x", &mut 0).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);

        let (mut reader, _writer) = listener.accept().await.unwrap().0.into_split();
        reader.read(&mut BytesMut::with_capacity(QUEUE_SIZE_MAX)).await.unwrap();
        timeout(Duration::from_secs(60), task).await.unwrap().unwrap().unwrap();
    });
}

#[test]
fn a_shared_port_serves_its_listeners_in_turn_and_admits_no_second_one() {
    let port = SharedPort::bind(ADDRESS, 1 << 16).unwrap();
    let listeners = [port.listen(), port.listen()];
    drop(port.listen());
    let address = listeners[0].local_addr().unwrap();
    assert_eq!(SharedPort::bind(address, 1 << 16).unwrap_err().kind(), io::ErrorKind::AddrInUse);

    let _clients = [(); 6].map(|()| std::net::TcpStream::connect(address).unwrap());
    block_on(async {
        for listener in listeners.iter().cycle().take(6) {
            timeout(Duration::from_secs(60), listener.accept()).await.unwrap().unwrap();
        }
    });
}
