//! Builds inputs, and has a sample of every value type with its expected events.

use evenkeel_rdb::{Element, Event, Key, Kind, Skip, StreamId};

/// Concatenates byte strings of different types.
macro_rules! join {
    ($($part:expr),* $(,)?) => { [$(&$part[..]),*].concat() };
}
pub(crate) use join;

pub(crate) struct Sample {
    pub(crate) code: u8,
    pub(crate) value: Vec<u8>,
    pub(crate) events: Vec<Event>,
}

impl Sample {
    pub(crate) fn new(code: u8, value: &[u8], kind: Kind, elements: &[Element]) -> Self {
        let mut events = vec![Event::Begin(key(), kind)];
        events.extend(elements.iter().cloned().map(Event::Element));
        events.push(Event::End);
        Self { code, value: value.to_vec(), events }
    }

    pub(crate) fn skipped(mut self, reason: Skip) -> Self {
        self.events.pop();
        self.events.push(Event::Skipped(reason));
        self
    }

    pub(crate) fn record(&self) -> Vec<u8> {
        join![[self.code], string(b"k"), self.value]
    }

    pub(crate) fn dump(&self, version: u8) -> Vec<u8> {
        with_checksum(&join![[self.code], self.value, [version, 0]])
    }
}

pub(crate) fn key() -> Key {
    Key::new(0, b"k".to_vec(), None)
}

pub(crate) fn file(records: &[u8]) -> Vec<u8> {
    with_checksum(&join![b"REDIS0015", records, [0xff]])
}

pub(crate) fn with_checksum(bytes: &[u8]) -> Vec<u8> {
    static CRC: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_REDIS);
    join![bytes, CRC.checksum(bytes).to_le_bytes()]
}

pub(crate) fn length(value: u64) -> Vec<u8> {
    match value {
        0..64 => vec![value as u8],
        64..16384 => vec![0x40 | (value >> 8) as u8, value as u8],
        16384..=0xffff_ffff => join![[0x80], (value as u32).swap_bytes().to_le_bytes()],
        _ => join![[0x81], value.swap_bytes().to_le_bytes()],
    }
}

pub(crate) fn string(bytes: &[u8]) -> Vec<u8> {
    join![length(bytes.len() as u64), bytes]
}

pub(crate) fn time(ms: i64) -> [u8; 8] {
    ms.to_le_bytes()
}

/// Builds a listpack from encoded items that are separated by spaces.
pub(crate) fn listpack(items: &[u8]) -> Vec<u8> {
    let items = items.split(|byte| *byte == b' ');
    let items: Vec<_> = items.map(|item| join![item, [item.len() as u8]]).collect();
    raw_listpack(items.len() as u16, &items.concat())
}

pub(crate) fn raw_listpack(count: u16, body: &[u8]) -> Vec<u8> {
    string(&join![(body.len() as u32 + 7).to_le_bytes(), count.to_le_bytes(), body, [0xff]])
}

/// Builds a ziplist from encoded items that are separated by spaces.
fn ziplist(items: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    let mut previous = 0;
    let mut count = 0;
    for item in items.split(|byte| *byte == b' ') {
        body.extend(join![[previous], item]);
        (previous, count) = (item.len() as u8 + 1, count + 1);
    }
    let size = body.len() as u8 + 11;
    string(&join![[size, 0, 0, 0, size - 1 - previous, 0, 0, 0, count, 0], body, [0xff]])
}

pub(crate) fn words(text: &str) -> Vec<Element> {
    text.split(' ').map(|word| Element::Bytes(word.into())).collect()
}

pub(crate) fn expiring_fields() -> [Element; 2] {
    [field("a", Some(50)), field("b", None)]
}

pub(crate) fn field(name: &str, expires_at_ms: Option<u64>) -> Element {
    Element::Field { name: name.into(), value: b"v".to_vec(), expires_at_ms }
}

pub(crate) fn all() -> Vec<Sample> {
    use Kind::{Hash, List, Other, Set, SortedSet};
    let new = Sample::new;
    let scored = |member: &str, score| Element::Scored { member: member.into(), score };
    let scores = [scored("a", 2.0), scored("b", f64::NEG_INFINITY)];
    let fields = [field("a", None)];
    let expiring = expiring_fields();
    let triples = listpack(b"\x81a \x81v \x32 \x81b \x81v \0");
    let zipped = ziplist(
        b"\x01a \x40\x01b \x80\0\0\0\x01c \xfd \xfe\xff \xc0\0\x80 \xf0\0\0\x80 \xd0\0\0\0\x01 \
          \xe0\0\0\0\0\x01\0\0\0",
    );
    let packed = listpack(
        b"\x81a \xe0\x01b \xf0\x01\0\0\0c \x0c \xdf\xff \xf1\0\x80 \xf2\0\0\x80 \xf3\0\0\0\x01 \
          \xf4\0\0\0\0\x01\0\0\0",
    );
    let items = words("a b c 12 -1 -32768 -8388608 16777216 4294967296");
    let module = join![length(1 << 58 | 63 << 10), b"\x01\x07\x031234\x0412345678\x05\x01s\0"];
    let mut samples = vec![
        new(0, b"\x01a", Kind::String, &words("a")),
        new(0, b"\xc3\x08\x0f\x01ab\xe0\x01\x01\x20\0", Kind::String, &words("ababababababbbb")),
        new(1, b"\x03\xc0\xff\xc1\0\x01\xc2\0\0\0\x80", List, &words("-1 256 -2147483648")),
        new(2, b"\x02\x01a\0", Set, &words("a ")),
        new(3, b"\x02\x01a\x012\x01b\xff", SortedSet, &scores),
        new(4, b"\x01\x01a\x01v", Hash, &fields),
        new(5, &join![b"\x01\x01a", 2f64.to_le_bytes()], SortedSet, &scores[..1]),
        new(7, &module, Other, &[]).skipped(Skip::Module("BAAAAAAA_".into())),
        new(9, &string(b"\x01\x01a\xfe\x01\0\0\0\x02v..\xff"), Hash, &fields),
        new(10, &zipped, List, &items),
        new(11, &string(b"\x02\0\0\0\x02\0\0\0\xff\xff\x07\0"), Set, &words("-1 7")),
        new(12, &ziplist(b"\x01a \xf3 \x01b \x04-inf"), SortedSet, &scores),
        new(13, &ziplist(b"\x01a \x01v"), Hash, &fields),
        new(14, &join![[2], ziplist(b"\x01a"), ziplist(b"\x01b")], List, &words("a b")),
        new(16, &listpack(b"\x81a \x81v"), Hash, &fields),
        new(17, &listpack(b"\x81a \x02 \x81b \x84-inf"), SortedSet, &scores),
        new(18, &join![b"\x02\x01\x01a\x02", listpack(b"\x81b")], List, &words("a b")),
        new(20, &packed, Set, &items),
        new(24, &join![time(48), b"\x02\x03\x01a\x01v\0\x01b\x01v"], Hash, &expiring),
        new(25, &join![time(50), triples], Hash, &expiring),
        new(28, b"\x02\x01\0\0\x03\x01x\x05\x0112345678", Other, &[])
            .skipped(Skip::UnknownType(28)),
        new(29, &join![[0], listpack(b"\x81a"), listpack(b"\x07 \x81v")], Hash, &fields),
        new(29, &join![b"\x01\x01\x01a", listpack(b"\x07 \x81v")], Hash, &fields),
        new(31, &join![[0], listpack(b"\x81a"), b"\x01v"], Hash, &fields),
        new(31, b"\x01\x01\x01a\x01v", Hash, &fields),
    ];
    samples.extend([15, 19, 21, 26, 27].map(stream));
    samples
}

fn stream(code: u8) -> Sample {
    let id = StreamId::new;
    let raw = |ms: u8, sequence: u8| join![[0; 7], [ms], [0; 7], [sequence]];
    let since = |first: u8, bytes: &[u8]| if code >= first { bytes.to_vec() } else { Vec::new() };
    // The header, an entry with the shared name, a deleted entry, and an entry with its own name.
    let node = listpack(
        b"\x02 \x01 \x01 \x81f \0 \x02 \0 \0 \x81a \x04 \x03 \0 \x01 \x81b \x04 \
          \0 \x01 \xdf\xff \x01 \x81g \x81c \x06",
    );
    let value = join![
        join![[1], string(&raw(5, 1)), node, [2, 6, 0], since(19, &[5, 1, 5, 2, 3])],
        join![b"\x01\x01G\x06\0", since(19, &[3]), [1 + u8::from(code >= 27)]],
        join![raw(5, 1), time(70), [4], since(27, &join![raw(6, 0), time(0), [1]])],
        join![b"\x01\x01C", time(90), since(21, &time(80)), [1], raw(5, 1)],
        since(27, &join![[1], raw(6, 0)]),
        since(26, b"\x09\x09\x01\x01P\x01\x01I\x05\x01\x01\0"),
    ];
    let (added_count, max_deleted_id) = if code >= 19 { (3, id(5, 2)) } else { (2, id(0, 0)) };
    let last_id = id(6, 0);
    let mut elements = vec![
        Element::Entry { id: id(5, 1), fields: vec!["f".into(), "a".into()] },
        Element::Entry { id: last_id, fields: vec!["g".into(), "c".into()] },
        Element::StreamState { last_id, added_count, max_deleted_id },
        Element::Group { name: "G".into(), last_id, read_count: (code >= 19).then_some(3) },
        Element::Consumer { name: "C".into(), seen_ms: 90, active_ms: (code >= 21).then_some(80) },
        Element::Pending { id: id(5, 1), delivered_ms: 70, delivery_count: 4 },
    ];
    if code >= 27 {
        elements.push(Element::Consumer { name: Vec::new(), seen_ms: 0, active_ms: None });
        elements.push(Element::Pending { id: last_id, delivered_ms: 0, delivery_count: 1 });
    }
    Sample::new(code, &value, Kind::Stream, &elements)
}
