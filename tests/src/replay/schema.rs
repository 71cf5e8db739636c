//! Messages by their published descriptions, read from the `.proto` files: no type of the product takes part.

use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value as Field};
use serde_json::{Map, Number, Value};

use super::names::Names;

const FILES: [&str; 6] = [
    "mesos/v1/agent/agent.proto",
    "mesos/v1/executor/executor.proto",
    "mesos/v1/master/master.proto",
    "mesos/v1/scheduler/scheduler.proto",
    "mesos/scheduler/scheduler.proto",
    "mesos/internal/messages.proto",
];

/// The description of a message by its full name, such as `mesos.internal.PingSlaveMessage`.
pub fn message(name: &str) -> Result<MessageDescriptor> {
    static POOL: OnceLock<Result<DescriptorPool, String>> = OnceLock::new();
    let pool = POOL.get_or_init(|| compile().map_err(|error| format!("{error:#}")));
    let pool = pool.as_ref().map_err(|error| anyhow::anyhow!("{error}"))?;
    let found = pool.get_message_by_name(name);
    found.with_context(|| format!("no .proto file describes {name}"))
}

fn compile() -> Result<DescriptorPool> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/protos");
    let mut compiler = protox::Compiler::new([&root])?;
    compiler.include_imports(true);
    for file in FILES {
        compiler.open_file(root.join(file))?;
    }
    Ok(compiler.descriptor_pool())
}

/// The message as JSON: fields by their names, enumerations by theirs, bytes as base64, what is unknown by its number.
pub fn to_json(message: &MessageDescriptor, bytes: &[u8]) -> Result<Value> {
    let decoded = DynamicMessage::decode(message.clone(), bytes);
    Ok(object(
        &decoded.with_context(|| format!("not a {}", message.full_name()))?,
    ))
}

/// The reverse of [`to_json`], for the field types that agents send.
pub fn from_json(message: MessageDescriptor, json: &Value) -> Result<Vec<u8>> {
    Ok(dynamic(message, json)?.encode_to_vec())
}

fn dynamic(descriptor: MessageDescriptor, json: &Value) -> Result<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, value) in json.as_object().context("not an object")? {
        let field = descriptor
            .get_field_by_name(name)
            .with_context(|| format!("no field {name}"))?;
        message.set_field(&field, field_value(&field.kind(), value)?);
    }
    Ok(message)
}

fn field_value(kind: &Kind, json: &Value) -> Result<Field> {
    Ok(match (kind, json) {
        (_, Value::Array(items)) => Field::List(items.iter().map(|it| field_value(kind, it)).collect::<Result<_>>()?),
        (Kind::Message(descriptor), _) => Field::Message(dynamic(descriptor.clone(), json)?),
        (Kind::Enum(names), Value::String(name)) => {
            Field::EnumNumber(names.get_value_by_name(name).context("no such value")?.number())
        }
        (Kind::Bytes, Value::String(text)) => Field::Bytes(BASE64.decode(text)?.into()),
        (Kind::String, Value::String(text)) => Field::String(text.clone()),
        (Kind::Bool, Value::Bool(flag)) => Field::Bool(*flag),
        (Kind::Double, Value::Number(number)) => Field::F64(number.as_f64().context("not a number")?),
        (Kind::Int32, Value::Number(number)) => Field::I32(number.as_i64().context("not an integer")?.try_into()?),
        _ => bail!("{json} is no {kind:?}"),
    })
}

fn object(message: &DynamicMessage) -> Value {
    let mut fields: Map<String, Value> = message
        .fields()
        .map(|(field, value)| (field.name().to_owned(), json(&field, value)))
        .collect();
    for unknown in message.unknown_fields() {
        fields.insert(format!("#{}", unknown.number()), Value::Null);
    }
    Value::Object(fields)
}

fn json(field: &FieldDescriptor, value: &Field) -> Value {
    match value {
        Field::Bool(value) => Value::Bool(*value),
        Field::I32(value) => Value::from(*value),
        Field::I64(value) => Value::from(*value),
        Field::U32(value) => Value::from(*value),
        Field::U64(value) => Value::from(*value),
        Field::F32(value) => Number::from_f64(f64::from(*value)).map_or(Value::Null, Value::Number),
        Field::F64(value) => Number::from_f64(*value).map_or(Value::Null, Value::Number),
        Field::String(value) => Value::from(value.as_str()),
        Field::Bytes(value) => Value::from(BASE64.encode(value)),
        Field::EnumNumber(number) => match field.kind() {
            Kind::Enum(kind) => match kind.get_value(*number) {
                Some(value) => Value::from(value.name()),
                None => Value::from(*number),
            },
            _ => Value::from(*number),
        },
        Field::Message(message) => object(message),
        Field::List(values) => values.iter().map(|value| json(field, value)).collect(),
        Field::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| (key_text(key), json(field, value)));
            Value::Object(entries.collect())
        }
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}

/// The message byte for byte, but for ids and ports, which become ours. Order of the fields, and those that nobody
/// knows, stay as the peer sent them.
pub fn rewrite(message: &MessageDescriptor, mut bytes: &[u8], names: &Names) -> Result<Vec<u8>> {
    let mut result = Vec::with_capacity(bytes.len());
    while !bytes.is_empty() {
        let tag = take_number(&mut bytes)?;
        put_number(&mut result, tag);
        let field = u32::try_from(tag >> 3)
            .ok()
            .and_then(|number| message.get_field(number));
        match tag & 7 {
            0 => {
                let value = take_number(&mut bytes)?;
                let is_port = field.is_some_and(|field| field.name() == "port");
                put_number(&mut result, if is_port { names.port(value) } else { value });
            }
            1 => result.extend_from_slice(take(&mut bytes, 8)?),
            5 => result.extend_from_slice(take(&mut bytes, 4)?),
            2 => {
                let length = usize::try_from(take_number(&mut bytes)?)?;
                let body = take(&mut bytes, length)?;
                let body = match field.map(|field| field.kind()) {
                    Some(Kind::Message(inner)) => rewrite(&inner, body, names)?,
                    Some(Kind::String) => names.ours(std::str::from_utf8(body)?).into_bytes(),
                    Some(Kind::Bytes) => BASE64.decode(names.ours(&BASE64.encode(body)))?,
                    _ => body.to_vec(),
                };
                put_number(&mut result, body.len() as u64);
                result.extend_from_slice(&body);
            }
            other => bail!("wire type {other} in a {}", message.full_name()),
        }
    }
    Ok(result)
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    ensure!(bytes.len() >= count, "a message ends too early");
    let (taken, rest) = bytes.split_at(count);
    *bytes = rest;
    Ok(taken)
}

fn take_number(bytes: &mut &[u8]) -> Result<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(bytes, 1)?[0];
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    bail!("a number of more than 64 bits")
}

fn put_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}
