//! Writes the Helm chart's generated files. `cargo xtask generate` runs it.

use anyhow::{Context, Result};
use chaos_tests::chart::helm::Helm;
use chaos_tests::chart::{self, Generated};

fn main() -> Result<()> {
    for files in [chart::version(), chart::value_tables(), chart::monitoring(), chart::policy_schema()] {
        write(files)?;
    }
    // Last, because the renderings include the other files.
    write(chart::renderings(&Helm::new().context("Helm is not installed: run `cargo xtask setup`")?))
}

fn write(files: Generated) -> Result<()> {
    for (path, text) in files {
        std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}
