//! Formats what is inside a Helm chart, a model or an SBOM.

use trow_api_admin::types::contents::{ArtifactContents, Sbom, TextFile};

use crate::escape::escape;
use crate::table::{Table, fields};

/// Returns the sections of the output, some of which may be empty.
pub(super) fn sections(ArtifactContents { chart, model, sbom, problem }: &ArtifactContents) -> Vec<String> {
    let properties =
        chart.iter().flat_map(|it| it.properties()).chain(model.iter().flat_map(|it| it.properties()));
    let properties: Vec<_> = properties.map(|(label, value)| (label.to_lowercase(), value)).collect();
    let properties = properties.iter().map(|(label, value)| (label.as_str(), value.clone()));
    let mut sections = vec![fields(properties.chain([("problem", problem.clone())]))];
    if let Some(chart) = chart {
        sections.extend(chart.values.iter().map(|file| text_file("VALUES", file)));
        sections.extend(chart.readme.iter().map(|file| text_file("README", file)));
    }
    sections.extend(sbom.iter().map(packages));
    sections
}

/// Indents the file, so that it cannot imitate the output around it.
fn text_file(heading: &str, file: &TextFile) -> String {
    let escape_line =
        |line: &str| line.replace('\t', "    ").split('\\').map(escape).collect::<Vec<_>>().join("\\");
    let lines: String = file.text.lines().map(|line| format!("\n  {}", escape_line(line))).collect();
    format!("{heading}{}{lines}", if file.truncated { " (only the beginning)" } else { "" })
}

fn packages(sbom: &Sbom) -> String {
    let mut table = Table::new(["PACKAGE", "VERSION", "LICENSE"]);
    for package in &sbom.packages {
        table.optional_row([Some(package.name.clone()), package.version.clone(), package.license.clone()]);
    }
    let (shown, total) = (sbom.packages.len(), sbom.total);
    let hint = if (shown as u64) < sbom.matching { "; find others with --package" } else { "" };
    format!("{table}\n{shown} of {total} packages in this {} document{hint}", escape(&sbom.format))
}
