//! Writes the files in `docs/` that are generated from the code. `cargo xtask generate` runs it.

mod admin_api;
mod cli;

use std::path::{Path, PathBuf};

use trow_api_policy::declaration::{PolicyName, schema};

fn main() -> std::io::Result<()> {
    files().into_iter().try_for_each(|(path, text)| std::fs::write(path, text))
}

/// Returns each file with the content that it must have.
fn files() -> [(PathBuf, String); 8] {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let openapi = trow_admin::openapi();
    [
        (docs.join("reference/cli.md"), cli::page()),
        (docs.join("reference/admin-api.md"), admin_api::page(&openapi)),
        (docs.join("reference/openapi.json"), format!("{openapi:#}\n")),
        (docs.join("policy.schema.json"), format!("{:#}\n", schema::of_policy(PolicyName::Image))),
        (docs.join("access.schema.json"), format!("{:#}\n", schema::of_policy(PolicyName::Access))),
        (docs.join("retention.schema.json"), format!("{:#}\n", schema::of_policy(PolicyName::Retention))),
        (docs.join("replication.schema.json"), format!("{:#}\n", schema::of_policy(PolicyName::Replication))),
        (docs.join("declaration.schema.json"), format!("{:#}\n", schema::of_declaration())),
    ]
}

#[test]
fn the_generated_files_are_up_to_date() {
    for (path, text) in files() {
        let is_current = std::fs::read_to_string(&path).is_ok_and(|committed| committed == text);
        assert!(is_current, "{} is out of date: run `cargo xtask generate`", path.display());
    }
}
