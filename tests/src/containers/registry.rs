//! Docker's registry on the loopback device, over plain HTTP.

use std::path::Path;

use anyhow::Result;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::cluster::PATIENCE;
use crate::http;
use crate::image::{self, Layer};
use crate::node::Node;
use crate::wait::wait_until;

/// The user of a [private](Registry::private) registry.
pub const USER: &str = "deployer";
/// The password of [`USER`].
pub const PASSWORD: &str = "secret-password";
/// [`PASSWORD`] hashed with bcrypt, the only algorithm that the registry accepts.
const PASSWORD_HASH: &str = "$2b$04$g3WFqr7kfSg/VU5oRLdz8eEa7YXFNuNYHTwNXqZMYLeqgOuQeev5G";

/// A running registry on a [`Host`](super::Host).
pub struct Registry {
    /// The process. Its log has a line for each request.
    pub node: Node,
    /// Its port on 127.0.0.1.
    pub port: u16,
}

impl Registry {
    /// Starts a registry that needs no credentials.
    pub fn open(folder: &Path) -> Result<Registry> {
        Registry::start(folder, json!({}))
    }

    /// Starts a registry that demands [`USER`] and [`PASSWORD`].
    pub fn private(folder: &Path) -> Result<Registry> {
        let path = folder.join("htpasswd");
        std::fs::write(&path, format!("{USER}:{PASSWORD_HASH}\n"))?;
        Registry::start(folder, json!({"auth": {"htpasswd": {"realm": "test", "path": path}}}))
    }

    fn start(folder: &Path, mut settings: Value) -> Result<Registry> {
        let port = local_cluster::ports::free_port();
        let data = folder.join(format!("registry-{port}"));
        settings["version"] = json!("0.1");
        settings["storage"] = json!({"filesystem": {"rootdirectory": data}});
        settings["http"] = json!({"addr": format!("127.0.0.1:{port}")});
        let file = data.with_extension("yml");
        std::fs::write(&file, settings.to_string())?;
        let arguments = vec!["serve".to_owned(), file.display().to_string()];
        let mut node = Node::new("registry", "docker-registry", arguments, data.with_extension("log"));
        node.start()?;
        wait_until("the registry responds", PATIENCE, || {
            http::get(port, "/v2/", http::TIMEOUT).map(|_| true)
        })?;
        let registry = Registry { node, port };
        registry.serve_as(&registry.address())?;
        Ok(registry)
    }

    /// Makes containerd pull the images of the registry `name` from this one only.
    pub fn serve_as(&self, name: &str) -> Result<()> {
        let (folder, url) = (
            Path::new("/run/registries").join(name),
            format!("http://{}", self.address()),
        );
        std::fs::create_dir_all(&folder)?;
        Ok(std::fs::write(
            folder.join("hosts.toml"),
            format!("server = \"{url}\"\n[host.\"{url}\"]\n"),
        )?)
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The full name of `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
    pub fn image(&self, name: &str) -> String {
        format!("{}/{name}", self.address())
    }

    /// Uploads `REPOSITORY:TAG` and returns the digest of its manifest. `config` has keys such as `Cmd` and `User`.
    pub fn push(&self, name: &str, layers: &[&Layer], config: &Value) -> Result<String> {
        let authorization = format!("Basic {}", encode(PASSWORD));
        image::push(self.port, &[("Authorization", &authorization)], name, layers, config)
    }

    /// The `config.json` that `docker login` writes for [`USER`] with this password.
    pub fn docker_config(&self, password: &str) -> Value {
        json!({"auths": {self.address(): {"auth": encode(password)}}})
    }
}

fn encode(password: &str) -> String {
    BASE64_STANDARD.encode(format!("{USER}:{password}"))
}
