//! The kinds of work that take much memory, each as one round of a client.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

use evenkeel_model::Random;

use crate::binary::incompressible;
use crate::resp::{Reply, Resp, encoded};

const MIB: usize = 1 << 20;

/// Returns the first error of a round.
pub(super) type Round = fn(&mut Client) -> Result<(), Failure>;

/// Requests that any node has room for.
pub(super) const ORDINARY: &[(&str, Round)] = &[("values", values)];
pub(super) const LARGE_VALUES: &[(&str, Round)] = &[("large value", large_value)];
/// Requests that a small node may refuse.
pub(super) const LARGE_WORK: &[(&str, Round)] = &[
    ("bitmap", bitmap),
    ("keys", keys),
    ("restore", restore),
    ("script", script),
    ("sets", sets),
    ("transaction", transaction),
];
pub(super) const STALLS: &[(&str, Round)] =
    &[("connections", connections), ("stalled readers", readers), ("subscribers", subscribers)];

#[derive(Debug)]
pub(super) enum Failure {
    Connection(io::Error),
    Reply(String),
}

pub(super) struct Client {
    pub(super) number: u64,
    pub(super) port: u16,
    pub(super) resp: Resp,
    pub(super) random: Random,
    pub(super) limit_mib: u64,
    /// Changes every few seconds.
    pub(super) phase: u64,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Connection(error)
    }
}

impl Client {
    fn call(&mut self, arguments: &[&[u8]]) -> Result<Reply, Failure> {
        checked(self.resp.call(arguments)?)
    }

    fn ask(&mut self, line: &str) -> Result<Reply, Failure> {
        self.call(&Vec::from_iter(line.split(' ').map(str::as_bytes)))
    }

    fn pipeline(&mut self, commands: &[Vec<Vec<u8>>]) -> Result<(), Failure> {
        self.resp.pipeline(commands)?.into_iter().try_for_each(|reply| checked(reply).map(drop))
    }

    fn between(&mut self, least: usize, most: usize) -> usize {
        least + self.random.below((most - least + 1) as u64) as usize
    }

    /// Returns a size in MiB for one large value: up to a fifth of the limit, and within the limits of commands.
    fn large_mib(&mut self) -> usize {
        self.between(9, (self.limit_mib as usize / 5).min(110))
    }

    /// Opens connections that send `bytes` and read nothing. The node may close them.
    fn stall(&self, count: usize, bytes: &[u8]) -> io::Result<Vec<TcpStream>> {
        let connect = |_| {
            let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
            stream.write_all(bytes).map(|()| stream)
        };
        (0..count).map(connect).collect()
    }
}

fn checked(reply: Reply) -> Result<Reply, Failure> {
    if let Reply::Error(text) = reply { Err(Failure::Reply(text)) } else { Ok(reply) }
}

/// Returns bytes that cannot be compressed, without the time to make new ones.
fn noise(size: usize) -> &'static [u8] {
    static NOISE: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    &NOISE.get_or_init(|| incompressible(1, 8 * MIB))[..size]
}

/// Writes and reads values whose size changes with the phase. Each size alone can fill half of the limit.
fn values(client: &mut Client) -> Result<(), Failure> {
    const SIZES: [usize; 6] = [60_000, 2_000, 12_000, 250_000, 28_000, 900_000];
    let size = SIZES[client.phase as usize % SIZES.len()];
    let key_count = client.limit_mib as usize * MIB / 2 / size;

    let command = |index| {
        let key = format!("page:{size}:{}", client.between(0, key_count)).into_bytes();
        match index % 4 {
            3 => vec![b"STRLEN".to_vec(), key],
            _ => vec![b"SET".to_vec(), key, noise(size).to_vec()],
        }
    };
    let commands = Vec::from_iter((0..(MIB / size).min(200)).map(command));
    client.pipeline(&commands)
}

fn large_value(client: &mut Client) -> Result<(), Failure> {
    let key = format!("artifact:{}", client.between(0, 7));
    let size = client.between(MIB, 8 * MIB);
    client.call(&[b"SET", key.as_bytes(), noise(size)])?;
    client.call(&[b"GET", key.as_bytes()])?;
    std::thread::sleep(Duration::from_millis(300));
    Ok(())
}

fn bitmap(client: &mut Client) -> Result<(), Failure> {
    let key = format!("{{bits:{}}}", client.number);
    client.ask(&format!("DEL {key} {key}:not"))?;
    for _ in 0..client.large_mib() {
        client.call(&[b"APPEND", key.as_bytes(), noise(MIB)])?;
    }
    client.ask(&format!("BITOP NOT {key}:not {key}"))?;
    client.ask(&format!("DUMP {key}:not"))?;
    if let Reply::Bulk(value) = client.ask(&format!("GET {key}:not"))? {
        client.call(&[b"SET", key.as_bytes(), &value])?;
    }
    client.ask(&format!("DEL {key} {key}:not")).map(drop)
}

/// Several clients list 8 MiB of keys at once.
fn keys(client: &mut Client) -> Result<(), Failure> {
    for batch in 0..20 {
        let set =
            |index| ["SET", &format!("url:{batch}:{index:0>1000}"), "1"].map(Vec::from).to_vec();
        client.pipeline(&Vec::from_iter((0..400).map(set)))?;
    }
    let _others = client.stall(8, b"KEYS url:*\r\n")?;
    client.ask("KEYS url:*").map(drop)
}

/// Restores a list that expands sixty times.
#[expect(clippy::big_endian_bytes, reason = "RDB has big-endian lengths")]
fn restore(client: &mut Client) -> Result<(), Failure> {
    // 1,057 equal bytes, compressed with LZF.
    const ELEMENT: &[u8] = b"\xc3\x0e\x44\x21\0x\xe0\xff\0\xe0\xff\0\xe0\xff\0\xe0\xff\0";
    let count = client.large_mib() * 1024;
    let mut payload =
        [&b"\x01\x80"[..], &(count as u32).to_be_bytes(), &ELEMENT.repeat(count), b"\x0b\0"]
            .concat();
    payload.extend(crc64(&payload).to_le_bytes());

    let key = format!("log:{}", client.number);
    client.call(&[b"RESTORE", key.as_bytes(), b"0", &payload, b"REPLACE"])?;
    client.ask(&format!("LRANGE {key} 0 10000"))?;
    client.ask(&format!("DEL {key}")).map(drop)
}

fn crc64(bytes: &[u8]) -> u64 {
    let step = |crc: u64, _| (crc >> 1) ^ (0x95ac_9329_ac4b_c9b5 * (crc & 1));
    let table = Vec::from_iter((0..256).map(|byte| (0..8).fold(byte, step)));
    bytes.iter().fold(0, |crc, byte| table[usize::from(crc as u8 ^ byte)] ^ crc >> 8)
}

/// Takes up to seven eighths of what a script may.
fn script(client: &mut Client) -> Result<(), Failure> {
    let text = b"local all = {} for i = 1, ARGV[1] do all[i] = string.rep('x', 65536) .. i end return #all";
    let count = client.between(16, 14 * (client.limit_mib as usize / 16).clamp(32, 128) * 3 / 4);
    client.call(&[b"EVAL", text, b"1", b"script", count.to_string().as_bytes()]).map(drop)
}

fn sets(client: &mut Client) -> Result<(), Failure> {
    let key = format!("{{tags:{}}}", client.number);
    for batch in 0..client.between(5, 30) {
        let mut command = vec![b"SADD".to_vec(), format!("{key}:{}", batch % 2).into_bytes()];
        command.extend((0..4_000).map(|index| format!("{batch:02}:{index:0>100}").into_bytes()));
        client.pipeline(&[command])?;
    }
    client.ask(&format!("ZUNIONSTORE {key} 2 {key}:0 {key}:1"))?;
    client.ask(&format!("SUNION {key}:0 {key}:1"))?;
    client.ask(&format!("DEL {key} {key}:0 {key}:1")).map(drop)
}

fn transaction(client: &mut Client) -> Result<(), Failure> {
    let mut commands = vec![vec![b"MULTI".to_vec()]];
    for index in 0..client.between(10, 100) {
        commands.push(vec![
            b"SET".to_vec(),
            format!("cart:{index}").into(),
            noise(100_000).to_vec(),
        ]);
    }
    commands.push(vec![b"EXEC".to_vec()]);
    client.pipeline(&commands)
}

/// Many connections stop within a command.
fn connections(client: &mut Client) -> Result<(), Failure> {
    let command = encoded(&[b"SET", &b"partial"[..], noise(15_000)]);
    let _stalled = client.stall(800, &command[..14_000])?;
    std::thread::sleep(Duration::from_secs(2));
    Ok(())
}

fn readers(client: &mut Client) -> Result<(), Failure> {
    client.call(&[b"SET", b"popular", noise(500_000)])?;
    let _stalled = client.stall(300, &b"GET popular\r\n".repeat(6))?;
    std::thread::sleep(Duration::from_secs(2));
    Ok(())
}

fn subscribers(client: &mut Client) -> Result<(), Failure> {
    let subscribe = |index| client.stall(1, format!("SUBSCRIBE news:{index}\r\n").as_bytes());
    let _stalled = (0..8).map(subscribe).collect::<io::Result<Vec<_>>>()?;
    for index in 0..client.between(20, 160) {
        client.call(&[b"PUBLISH", format!("news:{}", index % 8).as_bytes(), noise(MIB)])?;
    }
    Ok(())
}
