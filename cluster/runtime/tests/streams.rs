//! The semantics of an accepted stream, with and without TLS and I/O threads.
#![cfg(not(madsim))]
#![expect(clippy::unwrap_used, reason = "tests and their helper functions fail by panicking")]

use std::time::Duration;

use bytes::BytesMut;
use evenkeel_runtime::io_threads::IoThreads;
use evenkeel_runtime::net::{TcpListener, TcpReader, TcpStream};
use evenkeel_runtime::tls::{Accepted, Acceptor, ClientAuth, Connector, Identity};
use evenkeel_runtime::{Either, block_on, either, sleep, spawn, timeout, yield_now};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PATIENCE: Duration = Duration::from_secs(120);
const MOMENT: Duration = Duration::from_millis(100);

fn tls() -> (Acceptor, Connector) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let chain = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let identity = Identity::from_pem(chain.as_bytes(), key.as_bytes()).unwrap();
    (
        Acceptor::new(&identity, ClientAuth::Off, &[]),
        Connector::from_pem(Some(chain.as_bytes()), None).unwrap(),
    )
}

/// The test gets the server's end, and then the client's.
fn with_and_without_threads(test: impl AsyncFn(&IoThreads, TcpStream, TcpStream)) {
    for count in [0, 2] {
        block_on(async {
            let threads = IoThreads::start(count).unwrap();
            let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
            let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let server = listener.accept().await.unwrap().0;
            timeout(PATIENCE, Box::pin(test(&threads, server, client))).await.unwrap();
            timeout(PATIENCE / 4, threads.wait_until_closed(PATIENCE))
                .await
                .expect("no socket is left");
        });
    }
}

fn on_every_transport(test: impl AsyncFn(TcpStream, TcpStream)) {
    with_and_without_threads(async |threads, server, client| {
        test(threads.adopt(server).unwrap(), client).await
    });
    with_and_without_threads(async |threads, server, client| {
        let (acceptor, connector) = tls();
        let client = spawn(async move { connector.connect("localhost", client).await.unwrap() });
        let Ok(Accepted::Tls(server)) = threads.accept(acceptor, server).await else { panic!() };
        test(server, client.await.unwrap()).await;
    });
}

fn pattern(size: usize) -> Vec<u8> {
    (0..size).map(|index| (index % 251) as u8).collect()
}

/// Cancels each read that has to wait.
async fn read_to_end(reader: &mut TcpReader) -> BytesMut {
    let mut all = BytesMut::new();
    loop {
        if let Either::Left(size) = either(reader.read(&mut all), yield_now()).await
            && size.unwrap() == 0
        {
            return all;
        }
    }
}

#[test]
fn halves_pass_all_bytes_and_end_separately() {
    on_every_transport(async |server, mut client| {
        assert_eq!(server.local_addr().unwrap(), client.peer_addr());
        assert_eq!(server.peer_addr(), client.local_addr().unwrap());
        let (mut reader, mut writer) = server.into_split();
        let server = spawn(async move {
            writer.write_all(&read_to_end(&mut reader).await).await.unwrap();
            reader
        });
        let sent = pattern(3_000_000);
        let mut received = Vec::new();
        client.write_all(&sent).await.unwrap();
        client.shutdown().await.unwrap();
        client.read_to_end(&mut received).await.unwrap();
        assert!(received == sent && server.await.is_some());
    });
}

#[test]
fn a_whole_stream_reads_and_writes_at_once() {
    on_every_transport(async |server, client| {
        spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(server);
            tokio::io::copy(&mut reader, &mut writer).await.unwrap();
            writer.shutdown().await.unwrap();
        });
        let (mut reader, mut writer) = client.into_split();
        spawn(async move { writer.write_all(&pattern(3_000_000)).await.unwrap() });
        assert!(read_to_end(&mut reader).await == pattern(3_000_000));
    });
}

#[test]
fn read_is_limited_to_spare_capacity() {
    on_every_transport(async |server, client| {
        let (mut reader, _writer) = server.into_split();
        let (_reader, mut writer) = client.into_split();
        writer.write_all(&[7; 100]).await.unwrap();
        let mut buffer = BytesMut::with_capacity(10);
        assert_eq!((reader.read(&mut buffer).await.unwrap(), buffer.capacity()), (10, 10));
    });
}

#[test]
fn a_side_that_does_not_read_stops_the_writer_and_its_end_fails_the_write() {
    for server_writes in [false, true] {
        on_every_transport(async |server, client| {
            let (writing, idle) = if server_writes { (server, client) } else { (client, server) };
            let (_reader, mut writer) = writing.into_split();
            let bytes = vec![0; 8192];
            let mut count = 0;
            while let Ok(result) = timeout(MOMENT, writer.write_all(&bytes)).await {
                count += 1;
                assert!(result.is_ok() && count < 16_384, "{count} writes");
            }
            drop(idle);
            while writer.write_all(&bytes).await.is_ok() {}
        });
    }
}

#[test]
fn completed_writes_reach_a_slow_client_after_a_drop() {
    on_every_transport(async |server, mut client| {
        spawn(async move {
            let (_reader, mut writer) = server.into_split();
            for chunk in pattern(8_000_000).chunks(5000) {
                writer.write_all(chunk).await.unwrap();
            }
        });
        sleep(MOMENT).await;
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert!(received == pattern(8_000_000));
    });
}

#[test]
fn a_drop_during_a_stalled_write_closes_the_socket() {
    on_every_transport(async |server, client| {
        let (reader, mut writer) = server.into_split();
        let bytes = vec![0; 8192];
        while timeout(MOMENT, writer.write_all(&bytes)).await.is_ok() {}
        drop((reader, writer));
        let (_reader, mut writer) = client.into_split();
        timeout(PATIENCE / 4, async { while writer.write_all(&bytes).await.is_ok() {} })
            .await
            .unwrap();
    });
}

#[test]
fn a_handshake_returns_plain_input_and_can_be_cancelled() {
    with_and_without_threads(async |threads, server, mut client| {
        client.write_all(b"PING").await.unwrap();
        let Ok(Accepted::Plain(mut server, first)) = threads.accept(tls().0, server).await else {
            panic!()
        };
        server.write_all(&first).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'P');
    });
    with_and_without_threads(async |threads, server, mut client| {
        assert!(timeout(MOMENT, threads.accept(tls().0, server)).await.is_err());
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    });
}

#[test]
fn address_can_be_rebound_only_after_close() {
    block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let _client = TcpStream::connect(address).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        let taken = TcpListener::bind(address).await.unwrap_err();
        assert_eq!(taken.kind(), std::io::ErrorKind::AddrInUse);
        drop((listener, server));
        TcpListener::bind(address).await.unwrap();
    });
}

#[test]
fn connect_to_closed_port_is_refused() {
    block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let error = TcpStream::connect(address).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    });
}
