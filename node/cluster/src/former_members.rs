//! The members of this node's previous clusters, persisted in `former-members.json`.
//!
//! A recovery removes the lost members from the metadata. A second recovery would appear at their addresses.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use trow_raft_disk::atomic_file;
use trow_raft_types::Member;

const FILE: &str = "former-members.json";
/// How long an entry is kept. After that, its address has probably been reused.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

#[derive(Serialize, Deserialize)]
struct FormerMember {
    member: Member,
    until: SystemTime,
}

/// Reads the unexpired entries. They are only hints, so an unreadable file counts as empty.
fn read(data_dir: &Path) -> Vec<FormerMember> {
    let text = std::fs::read(data_dir.join(FILE)).unwrap_or_default();
    let mut all: Vec<FormerMember> = serde_json::from_slice(&text).unwrap_or_default();
    all.retain(|former| former.until > SystemTime::now());
    all
}

/// Loads the former members.
pub fn load(data_dir: &Path) -> Vec<Member> {
    read(data_dir).into_iter().map(|former| former.member).collect()
}

/// Adds `members`, durably.
///
/// # Errors
/// The disk failed.
pub fn add(data_dir: &Path, members: Vec<Member>) -> io::Result<()> {
    let (mut all, until) = (read(data_dir), SystemTime::now() + RETENTION);
    all.retain(|former| members.iter().all(|member| member.peer != former.member.peer));
    all.extend(members.into_iter().map(|member| FormerMember { member, until }));
    atomic_file::write(data_dir, FILE, &serde_json::to_vec_pretty(&all)?)
}
