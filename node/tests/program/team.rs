//! A registry with users of every kind, and a home directory for each of them.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use sha2::Digest as _;
use tempfile::TempDir;

use crate::run::{Node, Reply, Run, ask_with, command, finish};

/// The password of every user, and its hash.
pub const PASSWORD: &str = "wonderland";
const HASH: &str = "$2y$04$VvDsMnW0.oBqz.3G9rj.cuKX4PVTlKJJUH3EaYgHislgv61kOEmU.";
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";

const USERS: [&str; 8] = ["owner", "pusher", "creator", "deleter", "reader", "stranger", "viewer", "ops"];
pub const ACCESS: &str = "\
version: 1
groups: { team: [owner] }
rules:
  - { who: [group:team], can: [push, delete], repos: [team/**, trow.test/**] }
  - { who: [pusher], can: [push], repos: [team/**] }
  - { who: [creator], can: [create], repos: [team/**] }
  - { who: [deleter], can: [delete], repos: [team/**] }
  - { who: [reader], can: [pull], repos: [team/**] }
  - { who: [viewer], cluster: [view] }
  - { who: [ops], cluster: [admin] }
  - { who: [anyone], can: [create], repos: [public/**] }
immutable:
  - { repos: ['**'], tags: ['v*'] }
";

/// A node with [`ACCESS`] as its access policy.
pub struct Registry {
    pub node: Node,
    dir: TempDir,
}

/// The home and working directory of one user.
pub struct Home(pub PathBuf);

impl Registry {
    pub fn start() -> Registry {
        let dir = tempfile::tempdir().unwrap();
        let (users, config) = (dir.path().join("users"), dir.path().join("trow.toml"));
        std::fs::write(&users, USERS.map(|name| format!("{name}:{HASH}\n")).concat()).unwrap();
        let settings = format!(
            "[server]\nhostnames = [\"trow.test\"]\n[remote.old]\nendpoint = \"https://old.invalid\"\n[auth]\nanonymous_push = true\nhtpasswd = {users:?}\n"
        );
        std::fs::write(&config, settings).unwrap();
        let node = Node::serve(dir.path(), &["--config", config.to_str().unwrap()]);
        node.until_ready();
        let registry = Registry { node, dir };
        registry.set("access", ACCESS);
        registry
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.node.client())
    }

    pub fn set(&self, policy: &str, text: &str) {
        let reply = self.send("admin", "PUT", &format!("/-/trow/v1/{policy}"), "text/plain", text);
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    /// Returns an empty home directory.
    pub fn home(&self, name: &str) -> Home {
        let home = self.dir.path().join("home").join(name);
        std::fs::create_dir_all(&home).unwrap();
        Home(home)
    }

    /// Returns the home directory of a user who is logged in.
    pub fn logged_in(&self, user: &str) -> Home {
        let home = self.home(user);
        home.with_input(&format!("login {}", self.node.client()), &format!("{user}\n{PASSWORD}\n")).expect(0);
        home
    }

    /// Sends a request as `user`, which may also be `admin` or `anonymous`.
    pub fn send(&self, user: &str, method: &str, path: &str, media_type: &str, body: &str) -> Reply {
        let password = if user == "admin" { self.node.token() } else { PASSWORD };
        let login =
            format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{user}:{password}")));
        let headers =
            format!("{}Content-Type: {media_type}\r\n", if user == "anonymous" { "" } else { &login });
        ask_with(self.node.client(), method, path, &headers, body).unwrap()
    }

    pub fn api(&self, user: &str, method: &str, path: &str) -> Reply {
        self.send(user, method, &format!("/-/trow/v1/{path}"), "text/plain", "")
    }

    /// Pushes a blob as the administrator, and returns its descriptor.
    pub fn blob(&self, repo: &str, media_type: &str, content: &str) -> Value {
        let descriptor = descriptor(media_type, content);
        let path = format!("/v2/{repo}/blobs/uploads/?digest={}", digest(&descriptor));
        assert_eq!(self.send("admin", "POST", &path, "application/octet-stream", content).status, 201);
        descriptor
    }

    /// Pushes a manifest as the administrator, by digest if `tag` is empty. Returns its descriptor.
    pub fn manifest(&self, repo: &str, tag: &str, media_type: &str, mut fields: Value) -> Value {
        (fields["schemaVersion"], fields["mediaType"]) = (2.into(), media_type.into());
        let (body, descriptor) = (fields.to_string(), descriptor(media_type, &fields.to_string()));
        let path = format!("/v2/{repo}/manifests/{}", if tag.is_empty() { digest(&descriptor) } else { tag });
        let reply = self.send("admin", "PUT", &path, media_type, &body);
        assert_eq!(reply.status, 201, "{}", reply.body);
        descriptor
    }

    /// Pushes an image with one layer, and returns its descriptor.
    pub fn image(&self, repo: &str, tag: &str, layer: &str) -> Value {
        let config = json!({ "os": "linux", "architecture": "amd64", "config": { "Labels": { "note": "rôle\u{1b}[2J" } } });
        let config = self.blob(repo, "application/vnd.oci.image.config.v1+json", &config.to_string());
        let layer = self.blob(repo, "application/vnd.oci.image.layer.v1.tar", layer);
        self.manifest(repo, tag, MANIFEST, json!({ "config": config, "layers": [layer] }))
    }

    /// Returns the digest that `REPO:TAG` points to.
    pub fn digest_of(&self, image: &str) -> Option<String> {
        let path = format!("/v2/{}", image.replace(':', "/manifests/"));
        self.send("admin", "HEAD", &path, "text/plain", "").header("docker-content-digest")
    }
}

fn descriptor(media_type: &str, content: &str) -> Value {
    let digest = format!("sha256:{}", hex::encode(sha2::Sha256::digest(content)));
    json!({ "mediaType": media_type, "digest": digest, "size": content.len() })
}

pub fn digest(descriptor: &Value) -> &str {
    descriptor["digest"].as_str().unwrap()
}

impl Home {
    pub fn run(&self, line: &str) -> Run {
        self.with_input(line, "")
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json")).expect(0).out).unwrap()
    }

    /// Runs `trow`, with `~/bin` first on its path.
    pub fn with_input(&self, line: &str, input: &str) -> Run {
        let path = format!("{}:/usr/bin:/bin", self.0.join("bin").display());
        let mut command = command();
        command
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("DOCKER_CONFIG")
            .env("HOME", &self.0)
            .env("PATH", path);
        finish(command.current_dir(&self.0).args(line.split(' ')), input)
    }

    pub fn write(&self, file: impl AsRef<Path>, content: &str) -> PathBuf {
        let path = self.0.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }
}
