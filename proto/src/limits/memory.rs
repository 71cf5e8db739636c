//! The memory that decoding a body will take, computed without allocating. The size of the body says little about it:
//! an empty message has two bytes on the wire and up to some kilobytes as a struct.

use prost::encoding::{DecodeContext, decode_key, skip_field};

use super::{Rejection, at_most};
use crate::json::Node;
use crate::table::{Allocation, Content, MAX_MESSAGE_DEPTH, MessageTable, Shape};
use crate::wire::{Value, fields};

/// A singular message is a part of its parent's struct, but it may be boxed, and the check for required fields keeps
/// a slice for each time it occurs.
const SINGULAR_BYTES: usize = 32;
/// The largest number, and the smallest allocation.
const WORD_BYTES: usize = 8;
/// A member of a JSON object in the tree.
const MEMBER_BYTES: usize = size_of::<(std::borrow::Cow<'_, str>, Node<'_>)>();

impl Allocation {
    /// The memory of one more value of this field, without what the value points to.
    fn of_value(&self, is_first: bool) -> usize {
        let size = match self.content {
            Content::Message(table) => table.size,
            Content::Text => size_of::<bytes::Bytes>(),
            Content::Number => WORD_BYTES,
        };
        match self.shape {
            Shape::Single => SINGULAR_BYTES,
            // A `Vec` of small elements begins with room for four, a `BTreeMap` with a node of eleven.
            Shape::Repeated if is_first && size <= 1024 => 4 * size,
            Shape::Map if is_first => 11 * size,
            Shape::Repeated => size,
            Shape::Map => 2 * size,
        }
    }
}

/// The memory of a protobuf message, up to the place where decoding will fail. The root is on level 1.
///
/// Errors: messages are nested too deeply.
pub(super) fn of_protobuf(table: &MessageTable, mut body: &[u8], level: usize) -> Result<usize, Rejection> {
    at_most("The nesting of messages", level, "levels or more", MAX_MESSAGE_DEPTH)?;
    let (mut bytes, mut previous) = (0, 0);
    while let Some(field) = fields(body).next() {
        let Ok(field) = field else {
            // prost skips unknown groups and decodes what follows.
            match behind_group(body) {
                Some(rest) => body = rest,
                None => break,
            }
            continue;
        };
        body = &body[field.encoded.len()..];
        let Some(allocation) = table.allocations.iter().find(|it| it.number == field.number) else {
            continue;
        };
        bytes += allocation.of_value(field.number != previous);
        previous = field.number;
        if let Value::Delimited(content) = field.value {
            bytes += match allocation.content {
                Content::Message(nested) => of_protobuf(nested, content, level + 1)?,
                Content::Text => content.len(),
                Content::Number => content.len() * WORD_BYTES,
            };
        }
    }
    Ok(bytes)
}

fn behind_group(mut body: &[u8]) -> Option<&[u8]> {
    let (number, wire_type) = decode_key(&mut body).ok()?;
    skip_field(wire_type, number, &mut body, DecodeContext::default()).ok()?;
    Some(body)
}

/// The memory of the tree that [`crate::json::parse`] makes of a text.
pub(super) fn of_tree(text: &[u8]) -> usize {
    // No byte takes more than a node, so a short text is not worth a pass.
    if text.len() <= 4096 {
        return text.len() * size_of::<Node<'_>>();
    }
    // An invalid byte becomes a replacement character of three.
    let is_utf8 = std::str::from_utf8(text).is_ok();
    let (mut bytes, mut at) = (if is_utf8 { 0 } else { 3 * text.len() }, 0);
    while at < text.len() {
        match text[at] {
            b':' => bytes += MEMBER_BYTES,
            b'[' | b',' => bytes += size_of::<Node<'_>>(),
            b'"' => {
                let (start, mut is_copied) = (at, false);
                at += 1;
                while at < text.len() && text[at] != b'"' {
                    if text[at] == b'\\' {
                        is_copied = true;
                        at += 1;
                    }
                    at += 1;
                }
                if is_copied {
                    bytes += at - start + WORD_BYTES;
                }
            }
            _ => {}
        }
        at += 1;
    }
    bytes
}

/// The memory of the message that is read from a JSON object.
pub(super) fn of_json(table: &MessageTable, node: &Node<'_>) -> usize {
    let Node::Object(object) = node else { return 0 };
    let of_member = |(name, node): (&str, &Node<'_>)| {
        let allocation = table.allocations.iter().find(|it| it.name == name)?;
        Some(of_json_field(allocation, node, true))
    };
    object.iter().filter_map(of_member).sum()
}

fn of_json_field(field: &Allocation, node: &Node<'_>, is_first: bool) -> usize {
    match (node, &field.content) {
        (Node::List(items), _) => {
            let items = items.iter().enumerate();
            items
                .map(|(index, item)| of_json_field(field, item, is_first && index == 0))
                .sum()
        }
        (Node::Object(members), Content::Message(entry)) if field.shape == Shape::Map => {
            let value = entry.allocations.iter().find(|it| it.name == "value");
            let of_entry = |(index, (key, node)): (usize, (&str, &Node<'_>))| {
                let of_value = value.map_or(0, |value| of_json_field(value, node, true));
                field.of_value(is_first && index == 0) + key.len() + of_value
            };
            members.iter().enumerate().map(of_entry).sum()
        }
        (Node::Object(_), Content::Message(nested)) => field.of_value(is_first) + of_json(nested, node),
        (Node::Text(text), _) => field.of_value(is_first) + text.len(),
        _ => field.of_value(is_first),
    }
}
