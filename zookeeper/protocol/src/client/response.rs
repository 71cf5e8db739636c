//! The result of a call.

use super::{Acl, Code, Stat};
use crate::protocol::{self, Written};

/// The result of a request. Fields that the operation does not return are empty. A multi returns each field of the last
/// operation that has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "ZooKeeper's fields")]
pub struct Response {
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub children: Vec<String>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
}

impl Response {
    /// Errors: that of the operation at which a multi has failed.
    pub(super) fn with(mut self, response: protocol::Response) -> Result<Response, Code> {
        use protocol::Response as R;
        match response {
            R::Error(code) if code != Code::OK => return Err(code),
            R::Multi(parts) => return parts.into_iter().try_fold(self, Response::with),
            R::Written(Written::Created(path, stat)) => (self.path, self.stat) = (path, stat.unwrap_or(self.stat)),
            R::Written(Written::Set(stat)) => self.stat = stat,
            R::Data(data, stat) => (self.data, self.stat) = (data.map(Vec::from), stat),
            R::Children(children, stat) => (self.children, self.stat) = (children, stat.unwrap_or_default()),
            R::Acl(acl, stat) => (self.acl, self.stat) = (acl, stat),
            _ => {}
        }
        Ok(self)
    }
}
