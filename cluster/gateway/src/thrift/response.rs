//! Encodes a response with the Apache codec. The field numbers are those of `evenkeel.thrift`.

use evenkeel_wire::error::Outcome;
use thrift::protocol::{
    TBinaryOutputProtocol, TCompactOutputProtocol, TFieldIdentifier, TListIdentifier,
    TMessageIdentifier, TMessageType, TOutputProtocol, TStructIdentifier, TType,
};
use thrift::{ApplicationError, ApplicationErrorKind, Result};

use super::frame::{self, Protocol};
use super::request::{Failure, Header};
use crate::api::kv::{BatchResult, Item, Lookup};
use crate::api::scan::Page;
use crate::api::{self, ApiError, Code};
use crate::security::audit;

/// The field of a reply that holds the return value.
const SUCCESS: i16 = 0;
/// The field of a reply that holds a `RequestError`.
const ERROR: i16 = 1;

/// The return value of a method.
#[derive(Debug)]
pub(super) enum Response {
    Void,
    Get(Lookup),
    Put { version: Option<u64> },
    Remove { existed: bool },
    Batch(Vec<api::Result<BatchResult>>),
    Scan(Page),
}

/// Writes fields. A method whose value is `None` writes nothing.
pub(super) struct Encoder<'a>(&'a mut dyn TOutputProtocol);

/// Returns the frame that answers a call.
pub(super) fn encode(header: &Header, result: &std::result::Result<Response, Failure>) -> Vec<u8> {
    let reply = |write: &dyn Fn(&mut Encoder<'_>) -> Result<()>| {
        message(header, TMessageType::Reply, |it| it.fields(write))
    };
    let (kind, text) = match result {
        Ok(response) => return reply(&|it| it.response(response)),
        Err(Failure::Request(error)) => return reply(&|it| it.error(ERROR, error)),
        Err(Failure::Malformed(reason)) => (ApplicationErrorKind::ProtocolError, reason.clone()),
        Err(Failure::UnknownMethod) => (
            ApplicationErrorKind::UnknownMethod,
            format!("there is no method `{}`", audit::quote(header.name.as_bytes())),
        ),
        Err(Failure::NotACall) => (
            ApplicationErrorKind::InvalidMessageType,
            "the message is not a call, or is a one-way call".to_owned(),
        ),
    };
    let error = ApplicationError::new(kind, text);
    message(header, TMessageType::Exception, |it| {
        thrift::Error::write_application_error_to_out_protocol(&error, it.0)
    })
}

/// Returns a frame with a message whose body is written by `write`.
pub(super) fn message(
    header: &Header,
    message_type: TMessageType,
    write: impl FnOnce(&mut Encoder<'_>) -> Result<()>,
) -> Vec<u8> {
    let identifier = TMessageIdentifier::new(&header.name, message_type, header.sequence_number);
    let write = |codec: &mut dyn TOutputProtocol| {
        codec.write_message_begin(&identifier)?;
        write(&mut Encoder(codec))?;
        codec.write_message_end()
    };
    frame::build(|bytes| {
        let written = match header.protocol {
            Protocol::Binary => write(&mut TBinaryOutputProtocol::new(bytes, true)),
            Protocol::Compact => write(&mut TCompactOutputProtocol::new(bytes)),
        };
        written.expect("writing to memory does not fail");
    })
}

/// Returns the value of `ErrorCode`.
pub(super) fn code_number(code: Code) -> i32 {
    match code {
        Code::InvalidArgument => 1,
        Code::NotFound => 2,
        Code::KeyspaceNotFound => 3,
        Code::AlreadyExists => 4,
        Code::ConditionFailed => 5,
        Code::FailedPrecondition => 6,
        Code::Unauthenticated => 7,
        Code::PermissionDenied => 8,
        Code::TooLarge => 9,
        Code::RateLimited => 10,
        Code::OutOfCapacity => 11,
        Code::Unavailable => 12,
        Code::OutcomeUnknown => 13,
        Code::DeadlineExceeded => 14,
        Code::Internal => 15,
    }
}

impl Encoder<'_> {
    fn response(&mut self, response: &Response) -> Result<()> {
        match response {
            Response::Void => Ok(()),
            Response::Get(lookup) => self.lookup(SUCCESS, lookup),
            Response::Put { version } => self.nested(SUCCESS, |it| it.i64(1, *version)),
            Response::Remove { existed } => self.nested(SUCCESS, |it| it.bool(1, *existed)),
            Response::Batch(results) => {
                self.nested(SUCCESS, |it| it.list(1, results, Self::operation_result))
            }
            Response::Scan(page) => self.nested(SUCCESS, |it| {
                it.list(1, &page.entries, |it, entry| {
                    it.bytes(1, Some(&entry.key))?;
                    it.item(2, entry.item.as_ref())
                })?;
                it.bytes(2, page.next_page_token.as_ref())
            }),
        }
    }

    fn operation_result(&mut self, result: &api::Result<BatchResult>) -> Result<()> {
        match result {
            Ok(BatchResult::Get(lookup)) => self.lookup(1, lookup),
            Ok(BatchResult::Put { version }) => self.nested(2, |it| it.i64(1, *version)),
            Ok(BatchResult::Delete { existed }) => self.nested(3, |it| it.bool(1, *existed)),
            Err(error) => self.error(4, error),
        }
    }

    fn lookup(&mut self, id: i16, lookup: &Lookup) -> Result<()> {
        self.nested(id, |it| {
            it.item(1, lookup.item.as_ref())?;
            it.bytes(2, lookup.context.as_ref())?;
            it.list(3, &lookup.siblings, |it, sibling| {
                it.bytes(1, sibling.value.as_ref())?;
                it.i64(2, Some(sibling.timestamp_ms))?;
                it.i64(3, sibling.expires_at_ms)
            })
        })
    }

    fn item(&mut self, id: i16, item: Option<&Item>) -> Result<()> {
        let Some(item) = item else { return Ok(()) };
        self.nested(id, |it| {
            it.bytes(1, Some(&item.value))?;
            it.i64(2, item.version)?;
            it.i64(3, item.expires_at_ms)
        })
    }

    fn error(&mut self, id: i16, error: &ApiError) -> Result<()> {
        let outcome = match error.outcome {
            Outcome::NotApplied => 1,
            Outcome::Unknown => 2,
            Outcome::Applied => 3,
        };
        self.nested(id, |it| {
            it.i32(1, code_number(error.code))?;
            it.i32(2, outcome)?;
            it.bytes(3, Some(&error.message))
        })
    }

    /// Writes a struct.
    pub(super) fn fields(&mut self, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.0.write_struct_begin(&TStructIdentifier::new(""))?; // Neither protocol sends names.
        write(self)?;
        self.0.write_field_stop()?;
        self.0.write_struct_end()
    }

    /// Writes a field that is a struct.
    pub(super) fn nested(
        &mut self,
        id: i16,
        write: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.field(id, TType::Struct, |it| it.fields(write))
    }

    /// Writes a field that is a list of structs.
    pub(super) fn list<T>(
        &mut self,
        id: i16,
        elements: &[T],
        write: impl Fn(&mut Self, &T) -> Result<()>,
    ) -> Result<()> {
        self.field(id, TType::List, |it| {
            it.0.write_list_begin(&TListIdentifier::new(TType::Struct, elements.len() as i32))?;
            elements.iter().try_for_each(|element| it.fields(|it| write(it, element)))?;
            it.0.write_list_end()
        })
    }

    /// Writes a `binary` or a `string`, which have the same encoding.
    pub(super) fn bytes(&mut self, id: i16, value: Option<impl AsRef<[u8]>>) -> Result<()> {
        let Some(value) = value else { return Ok(()) };
        self.field(id, TType::String, |it| it.0.write_bytes(value.as_ref()))
    }

    /// Thrift has no unsigned integers, so the value is sent with the same bits.
    pub(super) fn i64(&mut self, id: i16, value: Option<u64>) -> Result<()> {
        let Some(value) = value else { return Ok(()) };
        self.field(id, TType::I64, |it| it.0.write_i64(value.cast_signed()))
    }

    pub(super) fn i32(&mut self, id: i16, value: i32) -> Result<()> {
        self.field(id, TType::I32, |it| it.0.write_i32(value))
    }

    pub(super) fn bool(&mut self, id: i16, value: bool) -> Result<()> {
        self.field(id, TType::Bool, |it| it.0.write_bool(value))
    }

    fn field(
        &mut self,
        id: i16,
        field_type: TType,
        write: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.0.write_field_begin(&TFieldIdentifier { name: None, field_type, id: Some(id) })?;
        write(self)?;
        self.0.write_field_end()
    }
}
