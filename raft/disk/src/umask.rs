//! Keeps other users of the host out of the files that this process creates.

use rustix::fs::Mode;
use rustix::process::umask;

/// Adds the permissions of other users to the process's umask. The group keeps its own, which Kubernetes' `fsGroup` needs.
pub fn exclude_other_users() {
    // The mask can be read only by replacing it.
    let inherited = umask(Mode::RWXG | Mode::RWXO);
    umask(inherited | Mode::RWXO);
}
