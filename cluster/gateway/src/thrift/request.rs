//! Decodes a call with the Apache codec. The field numbers are those of `evenkeel.thrift`.
//!
//! Unknown fields are skipped. A known field of another type is an error, because skipping a
//! condition would make a write unconditional.
//!
//! **Invariant.** No string is allocated that is larger than the message, and the work per message
//! is bounded by `READ_COUNT_MAX`.

use std::io::{self, Read};

use bytes::Bytes;
use evenkeel_node::api::Consistency;
use thrift::TConfiguration;
use thrift::protocol::{
    TBinaryInputProtocol, TCompactInputProtocol, TInputProtocol, TMessageType, TType,
};

use super::frame::Protocol;
use crate::api::kv::{BatchOperation, Check, Condition, Put, check_batch_count, check_txn_count};
use crate::api::scan::Scan;
use crate::api::{ApiError, Code};

/// Maximum nesting of structs, and of the containers in an unknown field. A batch needs 5 levels.
const DEPTH_MAX: i8 = 16;
/// Maximum size of a method's name, in bytes.
const NAME_SIZE_MAX: usize = 256;
/// Maximum number of reads that the codec may make for one message. The largest batch needs less
/// than half. Skipping millions of one-byte elements would stall the node's thread.
const READ_COUNT_MAX: usize = 200_000;

const KEY: i16 = 1;
const VALUE: i16 = 2;
const TTL_MS: i16 = 3;
const CONDITION: i16 = 4;
const KEYSPACE: i16 = 5;
const CONSISTENCY: i16 = 6;
const EXPECTED_VERSION: i16 = 7;

/// What a response repeats of its call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) protocol: Protocol,
    pub(super) name: String,
    pub(super) sequence_number: i32,
}

/// A decoded call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) keyspace: String,
    pub(super) consistency: Option<Consistency>,
}

/// A method with its arguments. `compare_and_set` is a `Put` with a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Method {
    Authenticate(Bytes),
    Get(Bytes),
    Put(Put),
    Remove(Bytes, Condition),
    Batch(Vec<BatchOperation>),
    Txn(Vec<Check>, Vec<BatchOperation>),
    Scan(Scan),
}

/// The reason why a call has no result. All but `Request` are sent as a `TApplicationException`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    Malformed(String),
    UnknownMethod,
    /// The message is a reply, an exception or a one-way call.
    NotACall,
    Request(ApiError),
}

type Result<T> = std::result::Result<T, Failure>;

/// Refuses a list that is too long.
type CheckCount = fn(usize) -> crate::api::Result<()>;

/// The unread part of a message.
struct Input<'a> {
    rest: &'a [u8],
    read_count: usize,
}

struct Decoder<'a> {
    codec: &'a mut dyn TInputProtocol,
    /// The type of the field that is being read.
    field_type: TType,
    keyspace: String,
    consistency: Option<Consistency>,
}

/// The fields of a request or an operation on one key.
#[derive(Default)]
struct KeyFields {
    key: Option<Bytes>,
    value: Option<Bytes>,
    ttl_ms: Option<u64>,
    condition: Option<Condition>,
}

/// Decodes the message of a frame.
pub(super) fn decode(message: &[u8]) -> (Header, Result<Request>) {
    let mut input = Input { rest: message, read_count: 0 };
    let (header, is_call) = match Header::read_from(&mut input) {
        Ok(read) => read,
        Err(failure) => return (Header::unknown(message), Err(failure)),
    };
    if !is_call {
        return (header, Err(Failure::NotACall));
    }
    let request = input.with_codec(header.protocol, message.len(), |codec| {
        let mut decoder =
            Decoder { codec, field_type: TType::Stop, keyspace: String::new(), consistency: None };
        let method = decoder.arguments(&header.name)?;
        Ok(Request { method, keyspace: decoder.keyspace, consistency: decoder.consistency })
    });
    let request = match request {
        Err(_) if READ_COUNT_MAX < input.read_count => Err(malformed("it has too many fields")),
        Ok(_) if !input.rest.is_empty() => Err(malformed("the frame continues after its end")),
        request => request,
    };
    (header, request)
}

impl Header {
    /// Reads the header at the start of a message. If there is none, the error is a substitute.
    pub(super) fn read(message: &[u8]) -> std::result::Result<Header, Header> {
        let read = Header::read_from(&mut Input { rest: message, read_count: 0 });
        read.map(|(header, _)| header).map_err(|_| Header::unknown(message))
    }

    /// Also returns whether the message is a call.
    fn read_from(input: &mut Input<'_>) -> Result<(Header, bool)> {
        let protocol = Protocol::of(input.rest).ok_or_else(|| malformed("unknown protocol"))?;
        let read = input.with_codec(protocol, NAME_SIZE_MAX, |codec| codec.read_message_begin())?;
        let header = Header { protocol, name: read.name, sequence_number: read.sequence_number };
        Ok((header, read.message_type == TMessageType::Call))
    }

    fn unknown(message: &[u8]) -> Header {
        let protocol = Protocol::of(message).unwrap_or(Protocol::Binary);
        Header { protocol, name: String::new(), sequence_number: 0 }
    }
}

impl Input<'_> {
    /// Runs `read` with a codec that accepts strings and containers of up to `size_max` bytes.
    fn with_codec<T>(
        &mut self,
        protocol: Protocol,
        size_max: usize,
        read: impl FnOnce(&mut dyn TInputProtocol) -> T,
    ) -> T {
        let limits = TConfiguration::builder()
            .max_message_size(Some(size_max))
            .max_frame_size(Some(size_max))
            .max_string_size(Some(size_max))
            .max_container_size(Some(size_max))
            .max_recursion_depth(Some(DEPTH_MAX as usize))
            .build()
            .expect("the frame size does not exceed the message size");
        match protocol {
            Protocol::Binary => read(&mut TBinaryInputProtocol::with_config(self, true, limits)),
            Protocol::Compact => read(&mut TCompactInputProtocol::with_config(self, limits)),
        }
    }
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_count += 1;
        if READ_COUNT_MAX < self.read_count { Ok(0) } else { self.rest.read(buffer) }
    }
}

impl Decoder<'_> {
    /// Reads the arguments of a method. Each has one.
    fn arguments(&mut self, name: &str) -> Result<Method> {
        let read: fn(&mut Self) -> Result<Method> = match name {
            "authenticate" => |it| it.bytes().map(Method::Authenticate),
            "get" => |it| it.key_fields(&[KEYSPACE, CONSISTENCY])?.key().map(Method::Get),
            "put" => |it| {
                let fields = it.key_fields(&[VALUE, TTL_MS, CONDITION, KEYSPACE, CONSISTENCY])?;
                fields.into_put(Condition::Always).map(Method::Put)
            },
            "remove" => |it| {
                let mut fields = it.key_fields(&[CONDITION, KEYSPACE, CONSISTENCY])?;
                Ok(Method::Remove(fields.key()?, fields.condition.unwrap_or_default()))
            },
            "compare_and_set" => |it| {
                let fields = it.key_fields(&[VALUE, TTL_MS, KEYSPACE, EXPECTED_VERSION])?;
                fields.into_put(Condition::Absent).map(Method::Put)
            },
            "batch" => |it| it.batch().map(Method::Batch),
            "txn" => Self::txn,
            "scan" => |it| it.scan().map(Method::Scan),
            _ => return Err(Failure::UnknownMethod),
        };
        let mut method = None;
        self.field_type = TType::Struct;
        self.fields(|it, id| match id {
            1 => read(it).map(|read| method = Some(read)),
            _ => it.skip(),
        })?;
        method.ok_or_else(|| malformed("the method's argument is missing"))
    }

    /// Reads a struct that has a key and the fields in `known`.
    fn key_fields(&mut self, known: &[i16]) -> Result<KeyFields> {
        let mut fields = KeyFields::default();
        self.fields(|it, id| {
            match id {
                KEY => fields.key = Some(it.bytes()?),
                _ if !known.contains(&id) => it.skip()?,
                VALUE => fields.value = Some(it.bytes()?),
                // The API rejects 0, and its message has the valid range.
                TTL_MS => fields.ttl_ms = Some(u64::try_from(it.i64()?).unwrap_or(0)),
                CONDITION => fields.condition = Some(it.condition()?),
                EXPECTED_VERSION => fields.condition = Some(it.version()?),
                _ => it.option(id)?,
            }
            Ok(())
        })?;
        Ok(fields)
    }

    fn condition(&mut self) -> Result<Condition> {
        self.union("Condition", |it, id| match id {
            1 => it.version(),
            2 => Ok(if it.bool()? { Condition::Present } else { Condition::Absent }),
            _ => it.string().map(Condition::Context),
        })
    }

    fn version(&mut self) -> Result<Condition> {
        Ok(Condition::Version(self.i64()?.cast_unsigned()))
    }

    fn batch(&mut self) -> Result<Vec<BatchOperation>> {
        let mut operations = None;
        self.fields(|it, id| match id {
            1 => it.operations(check_batch_count).map(|read| operations = Some(read)),
            _ => it.option(id),
        })?;
        operations.ok_or_else(|| malformed("the field `operations` is missing"))
    }

    fn txn(&mut self) -> Result<Method> {
        let mut checks = Vec::new();
        let mut operations = None;
        let check = |it: &mut Self| {
            let mut fields = it.key_fields(&[CONDITION])?;
            Ok((fields.key()?, fields.condition.unwrap_or_default()))
        };
        self.fields(|it, id| match id {
            1 => it.operations(check_txn_count).map(|read| operations = Some(read)),
            2 => it.list(check_txn_count, check).map(|read| checks = read),
            _ => it.option(id),
        })?;
        Ok(Method::Txn(
            checks,
            operations.ok_or_else(|| malformed("the field `operations` is missing"))?,
        ))
    }

    fn operations(&mut self, check_count: CheckCount) -> Result<Vec<BatchOperation>> {
        self.list(check_count, |it| it.union("Operation", Decoder::operation))
    }

    fn list<T>(
        &mut self,
        check_count: CheckCount,
        read: impl Fn(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        let list = self.codec_for(TType::List)?.read_list_begin()?;
        check_count(list.size as usize).map_err(Failure::Request)?;
        let mut elements = Vec::new();
        for _ in 0..list.size {
            self.field_type = list.element_type;
            elements.push(read(self)?);
        }
        self.codec.read_list_end()?;
        Ok(elements)
    }

    fn operation(&mut self, id: i16) -> Result<BatchOperation> {
        match id {
            1 => Ok(BatchOperation::Get { key: self.key_fields(&[])?.key()? }),
            2 => {
                let fields = self.key_fields(&[VALUE, TTL_MS, CONDITION])?;
                fields.into_put(Condition::Always).map(BatchOperation::Put)
            }
            _ => {
                let mut fields = self.key_fields(&[CONDITION])?;
                let key = fields.key()?;
                Ok(BatchOperation::Delete { key, condition: fields.condition.unwrap_or_default() })
            }
        }
    }

    fn scan(&mut self) -> Result<Scan> {
        let mut scan = Scan::default();
        self.fields(|it, id| {
            match id {
                1 => scan.prefix = it.bytes()?,
                2 => {
                    let limit = usize::try_from(it.i32()?);
                    scan.limit = limit.map_err(|_| invalid("`limit` must not be negative"))?;
                }
                3 => scan.page_token = it.string()?,
                4 => scan.with_values = it.bool()?,
                _ => it.option(id)?,
            }
            Ok(())
        })?;
        Ok(scan)
    }

    /// Reads the keyspace or the consistency level of a request, and skips any other field.
    fn option(&mut self, id: i16) -> Result<()> {
        match id {
            KEYSPACE => self.keyspace = self.string()?,
            CONSISTENCY => {
                self.consistency = Some(match self.i32()? {
                    1 => Consistency::One,
                    2 => Consistency::Quorum,
                    3 => Consistency::All,
                    _ => return Err(invalid("`consistency` must be ONE, QUORUM or ALL")),
                });
            }
            _ => self.skip()?,
        }
        Ok(())
    }

    /// Reads a union whose members are numbered 1 to 3.
    fn union<T>(&mut self, name: &str, read: fn(&mut Self, i16) -> Result<T>) -> Result<T> {
        let mut member = None;
        let mut count = 0;
        self.fields(|it, id| match id {
            1..=3 => {
                count += 1;
                read(it, id).map(|read| member = Some(read))
            }
            _ => it.skip(),
        })?;
        let member = member.filter(|_| count == 1);
        member.ok_or_else(|| invalid(&format!("set exactly one field of `{name}`")))
    }

    /// Reads a struct. `read` gets the number of each field, and must read or skip its value.
    fn fields(&mut self, mut read: impl FnMut(&mut Self, i16) -> Result<()>) -> Result<()> {
        self.codec_for(TType::Struct)?.read_struct_begin()?;
        loop {
            let field = self.codec.read_field_begin()?;
            if field.field_type == TType::Stop {
                return Ok(self.codec.read_struct_end()?);
            }
            self.field_type = field.field_type;
            read(self, field.id.unwrap_or_default())?;
            self.codec.read_field_end()?;
        }
    }

    fn skip(&mut self) -> Result<()> {
        Ok(self.codec.skip_till_depth(self.field_type, DEPTH_MAX)?)
    }

    fn bytes(&mut self) -> Result<Bytes> {
        Ok(self.codec_for(TType::String)?.read_bytes()?.into())
    }

    fn string(&mut self) -> Result<String> {
        Ok(self.codec_for(TType::String)?.read_string()?)
    }

    fn bool(&mut self) -> Result<bool> {
        Ok(self.codec_for(TType::Bool)?.read_bool()?)
    }

    fn i32(&mut self) -> Result<i32> {
        Ok(self.codec_for(TType::I32)?.read_i32()?)
    }

    fn i64(&mut self) -> Result<i64> {
        Ok(self.codec_for(TType::I64)?.read_i64()?)
    }

    /// Returns the codec if the current field has the expected type.
    fn codec_for(&mut self, expected: TType) -> Result<&mut dyn TInputProtocol> {
        if self.field_type != expected {
            let found = self.field_type;
            return Err(malformed(&format!("a field of type {expected} has type {found}")));
        }
        Ok(&mut *self.codec)
    }
}

impl KeyFields {
    fn key(&mut self) -> Result<Bytes> {
        self.key.take().ok_or_else(|| malformed("the field `key` is missing"))
    }

    fn into_put(mut self, default: Condition) -> Result<Put> {
        Ok(Put {
            key: self.key()?,
            value: self.value.ok_or_else(|| malformed("the field `value` is missing"))?,
            ttl_ms: self.ttl_ms,
            condition: self.condition.unwrap_or(default),
        })
    }
}

impl From<thrift::Error> for Failure {
    fn from(error: thrift::Error) -> Failure {
        match error {
            thrift::Error::Protocol(error) => malformed(&error.message),
            _ => malformed("it continues past the end of its frame"),
        }
    }
}

fn malformed(reason: &str) -> Failure {
    Failure::Malformed(format!("the message is malformed: {reason}"))
}

fn invalid(reason: &str) -> Failure {
    Failure::Request(Code::InvalidArgument.error(reason))
}
