//! A stored command is its format in one byte, followed by its time, tag and payload in postcard.

use bytes::Bytes;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Command, CommandKind};
use crate::command::DecodeError;
use crate::timestamp::Timestamp;

const LAST_FORMAT: u8 = 2;

/// Why postcard cannot decode a slice.
pub(crate) type Unreadable = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;

impl Command {
    /// Its stored form.
    pub fn encode(&self) -> Bytes {
        self.encode_behind(&[])
    }

    /// The header and the command, in one allocation without spare capacity: the log keeps it for long.
    pub fn encode_behind(&self, header: &[u8]) -> Bytes {
        #[derive(Serialize)]
        struct Stored<'a>(
            Timestamp,
            #[serde(serialize_with = "CommandKind::write")] &'a CommandKind,
        );
        encode(header, self.kind.format(), &Stored(self.proposed_at, &self.kind))
    }

    /// Total: any bytes give a command or an error.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let format = bytes.first().map_or(1, |found| *found.clamp(&1, &LAST_FORMAT));
        decode(bytes, format, |from| {
            let proposed_at = Timestamp::deserialize(&mut *from)?;
            Ok(Command::new(proposed_at, from.deserialize_tuple(2, KindOf(format))?))
        })
    }
}

pub(crate) fn encode(header: &[u8], format: u8, command: &impl Serialize) -> Bytes {
    const ALWAYS: &str = "postcard encodes all integers, texts, bytes and lists of known length";
    let length = postcard::serialized_size(command).expect(ALWAYS);
    let mut bytes = Vec::with_capacity(header.len() + 1 + length);
    bytes.extend_from_slice(header);
    bytes.push(format);
    postcard::to_extend(command, &mut bytes).expect(ALWAYS);
    Bytes::from(bytes)
}

pub(crate) fn decode<'a, C>(
    bytes: &'a [u8],
    known: u8,
    read: impl FnOnce(&mut postcard::Deserializer<'a, postcard::de_flavors::Slice<'a>>) -> Result<C, Unreadable>,
) -> Result<C, DecodeError> {
    let (&found, rest) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if found != known {
        return Err(DecodeError::Version { found, known });
    }
    let (mut from, length) = (postcard::Deserializer::from_bytes(rest), bytes.len());
    match read(&mut from).and_then(|command| Ok((command, from.finalize()?.len()))) {
        Ok((command, 0)) => Ok(command),
        Ok((_, excess)) => Err(DecodeError::Excess { excess }),
        Err(source) => Err(DecodeError::Malformed { length, source }),
    }
}

/// Reads a tag and a payload of this format.
struct KindOf(u8);

impl<'de> Visitor<'de> for KindOf {
    type Value = CommandKind;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a tag and a payload")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, from: A) -> Result<CommandKind, A::Error> {
        CommandKind::read(self.0, from)
    }
}

/// A command inside another has format 1, none of which nests. That bounds the recursion.
pub(crate) mod nested {
    use super::{CommandKind, Deserializer, KindOf, Serializer};

    pub(crate) fn serialize<S: Serializer>(kind: &CommandKind, to: S) -> Result<S::Ok, S::Error> {
        assert_eq!(kind.format(), 1, "{} cannot be nested", kind.name());
        kind.write(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Box<CommandKind>, D::Error> {
        from.deserialize_tuple(2, KindOf(1)).map(Box::new)
    }
}
