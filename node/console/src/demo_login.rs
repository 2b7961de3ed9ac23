//! The login link of `trow dev --demo`.
//!
//! A file that the nodes share has the hash of the link's code. A link is valid while that file is new, and the request
//! that deletes it gets the session.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::{Method, StatusCode};
use maud::html;
use trow_api_oci::AdminToken;
use trow_raft_types::Digest;

use super::links::BASE;
use super::markup::{self, State};
use super::{Failure, PageRequest, Reply, login};

/// How long a link is valid.
pub const VALID_MINUTES: u64 = 10;
/// The path under `/ui/`.
pub(crate) const PATH: &str = "demo";

/// The files that a node needs to accept the link.
#[derive(Clone, Debug, PartialEq)]
pub struct DemoLogin {
    /// The file that [`create`] writes.
    pub file: PathBuf,
    /// The cluster's `admin.token`.
    pub admin_token: PathBuf,
}

/// Creates a link that replaces any earlier one, and returns its path and query.
///
/// # Errors
/// Fails if `file` cannot be written.
pub fn create(file: &Path) -> io::Result<String> {
    let code = BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 18]>());
    std::fs::write(file, hash(&code))?;
    Ok(format!("{BASE}{PATH}?code={code}"))
}

fn hash(code: &str) -> String {
    Digest::sha256(code.as_bytes()).to_string()
}

/// Returns whether `code` is valid, and makes it invalid.
fn redeem(file: &Path, code: &str) -> bool {
    let age = std::fs::metadata(file).and_then(|it| it.modified()).ok().and_then(|at| at.elapsed().ok());
    age.is_some_and(|age| age < Duration::from_secs(VALID_MINUTES * 60))
        && std::fs::read_to_string(file).is_ok_and(|stored| stored == hash(code))
        && std::fs::remove_file(file).is_ok()
}

pub(crate) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    let node = &visit.console().node;
    // A link checker's HEAD request must not use up the link.
    let demo = node.demo_login.as_ref().filter(|_| visit.head().method == Method::GET);
    let demo = demo.ok_or_else(Failure::no_such_page)?;
    if !redeem(&demo.file, visit.field("code").unwrap_or_default()) {
        if visit.is_logged_in() {
            return Ok(Reply::SeeOther(visit.link("", &[])));
        }
        let why = "this link has been used or has expired. Run `trow dev --demo` again for a new one";
        let said = html! { div role="alert" { (markup::remark(State::Warn, why)) } };
        return Ok(login::page(visit, "", said).status(StatusCode::FORBIDDEN).into());
    }
    let tokens = std::fs::read_to_string(&demo.admin_token).unwrap_or_default();
    let token = AdminToken::parse(&tokens).map(|tokens| tokens[0]).unwrap_or_default();
    let (session, life) = node.auth.begin_session("admin", token, visit.client()).await?;
    Ok(Reply::Raw(login::with_cookie(visit, "./", &session, life)))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_the_newest_link_works_and_only_once_within_ten_minutes() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("login");
        let code = |minutes_ago: u64| {
            let link = create(&file).unwrap();
            let created = SystemTime::now() - Duration::from_secs(minutes_ago * 60);
            std::fs::File::open(&file).unwrap().set_modified(created).unwrap();
            link.split_once("code=").unwrap().1.to_owned()
        };
        assert!(!redeem(&file, &code(10)));
        let (earlier, newest) = (code(0), code(9));
        assert!(!std::fs::read_to_string(&file).unwrap().contains(&newest));
        assert_eq!(
            ["", &earlier, &newest, &newest].map(|code| redeem(&file, code)),
            [false, false, true, false]
        );
    }
}
