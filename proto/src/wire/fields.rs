//! The fields of an encoded message, read in place: for a look at a few of many, without building the message.

use prost::encoding::{WireType, encode_key, encode_varint};

/// What a field holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// An integer, an enum or a boolean.
    Varint(u64),
    /// A text, bytes, a message or a packed list.
    Delimited(&'a [u8]),
    /// Four or eight bytes.
    Fixed,
}

/// One occurrence of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    /// Its number in the `.proto` file.
    pub number: u32,
    /// What it holds.
    pub value: Value<'a>,
    /// All of it, with its key.
    pub encoded: &'a [u8],
}

/// The rest of a message is broken or begins with a group. [`decode`](super::decode) knows which.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;

/// The fields in the order in which they were written. Ends after an error.
#[inline]
pub fn fields(mut message: &[u8]) -> impl Iterator<Item = Result<Field<'_>, Unreadable>> {
    std::iter::from_fn(move || {
        let rest = std::mem::take(&mut message);
        (!rest.is_empty()).then(|| {
            let field = first_field(rest).ok_or(Unreadable)?;
            message = &rest[field.encoded.len()..];
            Ok(field)
        })
    })
}

/// Appends a field that holds a text, bytes or a message that is encoded already.
#[inline]
pub fn put_delimited(number: u32, content: &[u8], message: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, message);
    encode_varint(content.len() as u64, message);
    message.extend_from_slice(content);
}

#[inline]
fn first_field(bytes: &[u8]) -> Option<Field<'_>> {
    let (key, rest) = varint(bytes)?;
    let key = u32::try_from(key).ok().filter(|key| key >> 3 != 0)?;
    let (value, rest) = match key & 7 {
        0 => varint(rest).map(|(number, rest)| (Value::Varint(number), rest))?,
        1 => (Value::Fixed, rest.get(8..)?),
        2 => {
            let (length, rest) = varint(rest)?;
            let (content, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
            (Value::Delimited(content), rest)
        }
        5 => (Value::Fixed, rest.get(4..)?),
        _ => return None,
    };
    Some(Field {
        number: key >> 3,
        value,
        encoded: &bytes[..bytes.len() - rest.len()],
    })
}

#[inline]
fn varint(mut bytes: &[u8]) -> Option<(u64, &[u8])> {
    match bytes {
        [short @ ..0x80, rest @ ..] => Some((u64::from(*short), rest)),
        _ => Some((prost::encoding::decode_varint(&mut bytes).ok()?, bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: &[u8] = b"\x08\xac\x02\x12\x02hi\x19\0\0\0\0\0\0\0\0\xc5\x3e\0\0\0\0";

    #[test]
    fn every_wire_type_is_read_and_the_fields_make_up_the_message() {
        let read: Vec<Field<'_>> = fields(MESSAGE).map(Result::unwrap).collect();
        assert_eq!(
            Vec::from_iter(read.iter().map(|field| (field.number, field.value))),
            [
                (1, Value::Varint(300)),
                (2, Value::Delimited(b"hi")),
                (3, Value::Fixed),
                (1000, Value::Fixed)
            ]
        );
        assert_eq!(Vec::from_iter(read.iter().map(|field| field.encoded)).concat(), MESSAGE);
    }

    #[test]
    fn what_is_cut_off_or_no_field_ends_the_reading() {
        let cut = [1, 2, 4, 6, 10, 17, 21].map(|length| &MESSAGE[..length]);
        for broken in cut.into_iter().chain([&b"\x00\x01"[..], b"\x0b\x0c", b"\x0e\x01"]) {
            assert_eq!(fields(broken).last(), Some(Err(Unreadable)), "{broken:?}");
        }
    }
}
