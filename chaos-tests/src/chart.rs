//! The Helm chart's generated files. The example `generate_chart` writes them, and the chart's tests compare them.

pub mod helm;
mod policy;
mod values;

use std::fs;
use std::path::{Path, PathBuf};

use helm::Helm;

/// Files and their expected contents.
pub type Generated = Vec<(PathBuf, String)>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

/// Returns the chart's directory.
pub fn chart() -> PathBuf {
    root().join("charts/trow")
}

/// Returns the values files in `ci/` and the one for production, each with its name.
pub fn examples() -> Vec<(String, PathBuf)> {
    let files = fs::read_dir(chart().join("ci")).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|extension| extension == "yaml"));
    let name = |path: &PathBuf| path.file_stem().unwrap().to_str().unwrap().to_owned();
    let mut examples: Vec<_> = files.map(|path| (name(&path), path)).collect();
    examples.push(("production".to_owned(), chart().join("values-production.yaml")));
    examples.sort();
    assert!(examples.len() > 5, "only {} files of values were found", examples.len());
    examples
}

/// Returns `Chart.yaml` with the version of the binary. The renderings depend on it.
pub fn version() -> Generated {
    let file = chart().join("Chart.yaml");
    let text = fs::read_to_string(&file).unwrap();
    let lines = text.lines().map(|line| match line.split_once(": ") {
        Some((key @ ("version" | "appVersion"), _)) => format!("{key}: {}\n", env!("CARGO_PKG_VERSION")),
        _ => format!("{line}\n"),
    });
    vec![(file, lines.collect())]
}

/// Returns the rendering of each values file in `ci/`.
pub fn renderings(helm: &Helm) -> Generated {
    let render = |(name, values): (String, PathBuf)| {
        (chart().join("ci/rendered").join(name).with_extension("yaml"), helm.template(&chart(), &values))
    };
    examples().into_iter().map(render).collect()
}

/// Returns the pages that have a table of the values.
pub fn value_tables() -> Generated {
    let table = values::table(&fs::read_to_string(chart().join("values.yaml")).unwrap());
    let (begin, end) = ("<!-- made from values.yaml -->\n", "<!-- up to here -->\n");
    let with_table = |page: PathBuf, table: &str| {
        let text = fs::read_to_string(&page).unwrap();
        let (head, rest) = text.split_once(begin).expect("the page marks the start of the table");
        let (_, tail) = rest.split_once(end).expect("the page marks the end of the table");
        (page, format!("{head}{begin}{table}{end}{tail}"))
    };
    vec![
        with_table(chart().join("README.md"), &table),
        with_table(root().join("docs/reference/chart-values.md"), &values::sections(&table)),
    ]
}

/// Returns the chart's copies of the alerts and the dashboard.
pub fn monitoring() -> Generated {
    let original = |name| fs::read_to_string(root().join("docs/operations").join(name)).unwrap();
    ["alerts.yml", "grafana-dashboard.json"]
        .map(|name| (chart().join("files").join(name), original(name)))
        .into()
}

/// Returns the schema of the `ImagePolicy` resource.
pub fn policy_schema() -> Generated {
    let schema = fs::read_to_string(root().join("docs/policy.schema.json")).unwrap();
    let schema = policy::structural(&serde_json::from_str(&schema).unwrap());
    vec![(chart().join("files/policy.json"), format!("{schema:#}\n"))]
}
