//! Generates the table of chart values from the comments in `values.yaml`.

/// The values that most installations set.
const COMMON: [&str; 10] = [
    "image.repository",
    "image.tag",
    "persistence.size",
    "persistence.storageClass",
    "hostnames",
    "ingress.enabled",
    "auth.existingSecret",
    "mirror.enabled",
    "backup.enabled",
    "config",
];

const HEADER: &str = "| Value | Default | Description |\n|---|---|---|\n";

/// Returns the sections of the manual's reference page: the common values, and then the whole `table`.
///
/// # Panics
/// A common value is not in the table.
pub fn sections(table: &str) -> String {
    let row = |name| {
        let row = table.lines().find(|row| row.starts_with(&format!("| `{name}` |")));
        row.unwrap_or_else(|| panic!("the chart has no value {name}"))
    };
    format!("\n## Common values\n\n{HEADER}{}\n\n## All values\n\n{table}", COMMON.map(row).join("\n"))
}

/// Returns a table with one row per value, in file order.
///
/// # Panics
/// A value has no comment, or is not on one line.
pub fn table(values: &str) -> String {
    let mut table = HEADER.to_owned();
    let mut parents: Vec<&str> = Vec::new();
    for line in values.lines() {
        let depth = line.len() - line.trim_start().len();
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        let (setting, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let (key, default) = setting.trim().split_once(':').unwrap_or_else(|| panic!("{line:?} has no key"));
        parents.truncate(depth / 2);
        if default.is_empty() {
            assert!(comment.is_empty(), "{line:?} has a comment and no value");
            parents.push(key);
            continue;
        }
        assert!(!comment.is_empty(), "{line:?} has no comment that says what it is for");
        let name: String = parents.iter().flat_map(|parent| [parent, "."]).chain([key]).collect();
        let default = default.trim();
        let default = if default == "\"\"" { String::new() } else { format!("`{default}`") };
        table.push_str(&format!("| `{name}` | {default} | {} |\n", comment.trim()));
    }
    table
}

#[test]
fn a_value_within_others_has_their_names_before_its_own() {
    let table = table("a: 1 # one\nb:\n  c:\n    d: \"\"  # two\n  e: [x] # three\nf: {} # four\n");
    let rows: Vec<&str> = table.lines().skip(2).collect();
    assert_eq!(
        rows,
        ["| `a` | `1` | one |", "| `b.c.d` |  | two |", "| `b.e` | `[x]` | three |", "| `f` | `{}` | four |"]
    );
}
