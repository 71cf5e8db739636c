//! Compound fields that requests and responses share.

use bytes::{BufMut, Bytes, BytesMut};
use zookeeper_tree::{Acl, Stat};

use crate::codec::{Malformed, Reader, code, put_buffer};

impl Reader<'_> {
    pub(super) fn string(&mut self) -> Result<String, Malformed> {
        self.text().map(str::to_owned)
    }

    pub(super) fn data(&mut self) -> Result<Option<Bytes>, Malformed> {
        let is_null = self.rest().starts_with(&[0xff; 4]);
        let data = self.buffer()?;
        Ok((!is_null).then(|| Bytes::copy_from_slice(data)))
    }

    /// The null list is empty.
    pub(super) fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Malformed>) -> Result<Vec<T>, Malformed> {
        (0..self.int()?).map(|_| item(self)).collect()
    }

    pub(super) fn acl(&mut self) -> Result<Vec<Acl>, Malformed> {
        self.list(|reader| {
            Ok(Acl {
                permissions: reader.int()?,
                scheme: reader.string()?,
                id: reader.string()?,
            })
        })
    }

    pub(super) fn stat(&mut self) -> Result<Stat, Malformed> {
        Ok(Stat {
            czxid: self.long()?,
            mzxid: self.long()?,
            ctime: self.long()?,
            mtime: self.long()?,
            version: self.int()?,
            cversion: self.int()?,
            aversion: self.int()?,
            ephemeral_owner: self.long()?,
            data_length: self.int()?,
            num_children: self.int()?,
            pzxid: self.long()?,
        })
    }

    /// The parts of a multi; `part` gets the opcode of each.
    pub(super) fn parts<T>(
        &mut self,
        part: impl Fn(i32, &mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let mut parts = Vec::new();
        loop {
            let (opcode, is_end, _error) = (self.int()?, self.flag()?, self.int()?);
            if is_end {
                return Ok(parts);
            }
            parts.push(part(opcode, self)?);
        }
    }
}

pub(super) fn put_text(out: &mut BytesMut, text: &str) {
    put_buffer(out, text.as_bytes());
}

pub(super) fn put_data(out: &mut BytesMut, data: Option<&[u8]>) {
    match data {
        Some(data) => put_buffer(out, data),
        None => out.put_i32(-1),
    }
}

pub(super) fn put_list<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    out.put_i32(i32::try_from(items.len()).unwrap_or(i32::MAX));
    items.iter().for_each(|item| put(out, item));
}

pub(super) fn put_strings(out: &mut BytesMut, texts: &[String]) {
    put_list(out, texts, |out, text| put_text(out, text));
}

pub(crate) fn put_acl(out: &mut BytesMut, acl: &[Acl]) {
    put_list(out, acl, |out, entry| {
        out.put_i32(entry.permissions);
        put_text(out, &entry.scheme);
        put_text(out, &entry.id);
    });
}

pub(crate) fn put_stat(out: &mut BytesMut, stat: &Stat) {
    for long in [stat.czxid, stat.mzxid, stat.ctime, stat.mtime] {
        out.put_i64(long);
    }
    for int in [stat.version, stat.cversion, stat.aversion] {
        out.put_i32(int);
    }
    out.put_i64(stat.ephemeral_owner);
    out.put_i32(stat.data_length);
    out.put_i32(stat.num_children);
    out.put_i64(stat.pzxid);
}

pub(super) fn put_part_header(out: &mut BytesMut, opcode: i32, error: i32) {
    out.put_i32(opcode);
    out.put_u8(0);
    out.put_i32(error);
}

pub(super) fn put_end_of_parts(out: &mut BytesMut) {
    out.put_i32(code::ERROR);
    out.put_u8(1);
    out.put_i32(-1);
}
