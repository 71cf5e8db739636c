//! Random requests on a tree that is small enough for them to collide.

use cluster_tests::zookeeper::wire::mode;
use cluster_tests::zookeeper::{Acl, Request, SUPERUSER};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The identity of `alice:secret`.
const ALICE: &str = "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=";

/// Long enough that no node expires during a run.
const TTL_MS: i64 = 3_600_000;

pub(super) struct Generator {
    rng: StdRng,
    root: String,
    /// Nodes that have been created, and may still exist.
    pub(super) created: Vec<String>,
}

impl Generator {
    pub(super) fn new(seed: u64, root: &str) -> Self {
        Generator {
            rng: StdRng::seed_from_u64(seed),
            root: root.to_owned(),
            created: Vec::new(),
        }
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.rng.random_range(0..end)
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn valid_path(&mut self) -> String {
        let mut path = self.root.clone();
        for _ in 0..self.pick(&[1, 1, 1, 2, 2, 3]) {
            path += self.pick(&["/a", "/a", "/ab", "/é b"]);
        }
        path
    }

    fn path(&mut self) -> String {
        if !self.created.is_empty() && self.one_in(3) {
            let index = self.below(self.created.len());
            return self.created[index].clone();
        }
        self.valid_path()
    }

    /// The root is only read, so that a run cannot lock itself out.
    fn read_path(&mut self) -> String {
        if self.one_in(6) { self.root.clone() } else { self.path() }
    }

    fn version(&mut self) -> i32 {
        self.pick(&[-1, -1, -1, -1, -1, 0, 0, 1, 2, -2])
    }

    fn data(&mut self) -> Option<Vec<u8>> {
        let length = self.pick(&[None, Some(0), Some(1), Some(5)])?;
        Some((0..length).map(|_| self.rng.random()).collect())
    }

    fn acl(&mut self) -> Vec<Acl> {
        if !self.one_in(4) {
            return Acl::open();
        }
        (0..self.pick(&[0, 1, 1, 2, 2, 2, 3, 3]))
            .map(|_| self.acl_entry())
            .collect()
    }

    fn acl_entry(&mut self) -> Acl {
        let valid = [
            ("world", "anyone"),
            ("auth", ""),
            ("digest", ALICE),
            ("ip", "127.0.0.1"),
            ("ip", "127.0.0.0/8"),
            ("ip", "127.1.0.0/16"),
        ];
        let invalid = [
            ("world", "all"),
            ("digest", "alice"),
            ("digest", "a:b:c"),
            ("ip", "host"),
            ("ip", "127.0.0.1/33"),
            ("other", "x"),
        ];
        let identities = if self.one_in(12) { invalid } else { valid };
        let (scheme, id) = self.pick(&identities);
        Acl::new(if self.one_in(2) { 31 } else { self.below(32) as i32 }, scheme, id)
    }

    fn create(&mut self) -> Request {
        let mode = self.pick(&[0, 0, 0, 0, 0, 0, 1, 1, 2, 3, 4, 5, 6]);
        let mut path = self.valid_path();
        let opcode = match mode {
            mode::CONTAINER => {
                // No child is created under this name, because an emptied container is deleted at an arbitrary time.
                path += "-container";
                19
            }
            mode::TTL | mode::SEQUENTIAL_TTL => 21,
            _ => self.pick(&[1, 15]),
        };
        if self.one_in(25) {
            path += self.pick(&["/", "/.", "/..", "/...", "\u{1}", "\0", "\u{fff0}"]);
        }
        Request::Create {
            opcode,
            path,
            data: self.data(),
            acl: self.acl(),
            mode,
            ttl: TTL_MS,
        }
    }

    fn write(&mut self) -> Request {
        match self.below(4) {
            0 => Request::Delete(self.path(), self.version()),
            1 => Request::SetData(self.path(), self.data(), self.version()),
            _ => self.create(),
        }
    }

    fn multi_part(&mut self) -> Request {
        if self.one_in(5) {
            Request::Check(self.read_path(), self.version())
        } else {
            self.write()
        }
    }

    fn multi_read_part(&mut self) -> Request {
        self.pick(&[Request::GetData, Request::GetChildren])(self.read_path(), false)
    }

    /// Requests to send at once. A `setACL` is the last: ZooKeeper checks writes against the old ACL until it commits.
    pub(super) fn pipeline(&mut self) -> Vec<Request> {
        let (length, mut requests) = (1 + self.below(8), Vec::new());
        while requests.len() < length && !matches!(requests.last(), Some(Request::SetAcl(..))) {
            requests.push(self.request());
        }
        requests
    }

    fn request(&mut self) -> Request {
        let (path, flag, kind) = (self.read_path(), self.one_in(2), self.pick(&[1, 2, 3, 4, 5]));
        match self.below(40) {
            0..14 => self.write(),
            14..19 => Request::Multi((0..self.below(5)).map(|_| self.multi_part()).collect()),
            19..21 => Request::SetAcl(self.path(), self.acl(), self.version()),
            21..24 => Request::Exists(path, flag),
            24..27 => Request::GetData(path, flag),
            27 => Request::GetChildren(path, flag),
            28..30 => Request::GetChildren2(path, flag),
            30..32 => Request::GetAcl(path),
            32 => Request::MultiRead((0..self.below(4)).map(|_| self.multi_read_part()).collect()),
            33 => Request::GetEphemerals(path),
            34 => Request::GetAllChildrenNumber(path),
            35 => Request::AddWatch { path, recursive: flag },
            36 => Request::CheckWatches { path, kind },
            37 => Request::RemoveWatches { path, kind },
            38 => Request::Sync(path),
            _ => Request::WhoAmI,
        }
    }

    pub(super) fn auth(&mut self) -> Request {
        let credential = self.pick(&["alice:secret", "alice:secret", "alice:wrong", "bob:secret", SUPERUSER]);
        Request::Auth {
            scheme: "digest".to_owned(),
            credential: credential.to_owned(),
        }
    }

    /// The lists of a `setWatches` or `setWatches2` request.
    pub(super) fn watches(&mut self) -> Vec<Vec<String>> {
        let lists = 0..self.pick(&[3, 5]);
        lists
            .map(|_| (0..self.below(2)).map(|_| self.read_path()).collect())
            .collect()
    }
}
