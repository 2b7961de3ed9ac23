//! Reads the README and the values from the archive of a Helm chart.

use std::io::{self, Read};

use flate2::read::GzDecoder;
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::contents::{ArtifactContents, Chart, TextFile};

use super::{first_text, parse_config};

/// The maximum number of bytes that are decompressed. The tar reader keeps a long file name in memory.
const UNPACKED_MAX: u64 = 32 << 20;
/// The maximum number of bytes of one text file.
const TEXT_MAX: usize = 256 << 10;

pub(super) fn read(config: Result<Vec<u8>, String>, archive: Result<Vec<u8>, String>) -> ArtifactContents {
    let config = parse_config(config);
    let text = |pointer| first_text(config.as_ref().ok()?, &[pointer]);
    let mut chart = Chart {
        name: text("/name"),
        version: text("/version"),
        app_version: text("/appVersion"),
        ..Chart::default()
    };
    let unpacked = archive.and_then(|archive| unpack(&archive, &mut chart));
    ArtifactContents {
        chart: Some(chart),
        problem: unpacked.err().or(config.err()),
        ..ArtifactContents::default()
    }
}

fn unpack(archive: &[u8], chart: &mut Chart) -> Result<(), String> {
    let mut unpacked = GzDecoder::new(archive).take(UNPACKED_MAX);
    let result = find_files(&mut unpacked, chart);
    match result {
        _ if unpacked.limit() == 0 => Err(format!(
            "only the first {} of the unpacked chart were read: pull it for the rest",
            human_bytes(UNPACKED_MAX)
        )),
        Ok(()) => Ok(()),
        Err(_) => Err("the chart is not a valid gzipped tar archive".to_owned()),
    }
}

/// Finds the files in the chart's top directory. Those of subcharts are deeper.
fn find_files(unpacked: impl Read, chart: &mut Chart) -> io::Result<()> {
    let mut archive = tar::Archive::new(unpacked);
    for entry in archive.entries()? {
        let entry = entry?;
        let path = entry.path_bytes();
        let name = path.splitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default();
        let is_readme =
            ["readme.md", "readme.txt", "readme"].iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
        let slot = match name {
            _ if !entry.header().entry_type().is_file() => continue,
            b"values.yaml" => &mut chart.values,
            _ if is_readme => &mut chart.readme,
            _ => continue,
        };
        if slot.is_none() {
            *slot = Some(text_file(entry)?);
        }
        if chart.values.is_some() && chart.readme.is_some() {
            break;
        }
    }
    Ok(())
}

fn text_file(entry: tar::Entry<'_, impl Read>) -> io::Result<TextFile> {
    let (size, mut bytes) = (entry.size(), Vec::new());
    entry.take(TEXT_MAX as u64).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').replace("\r\n", "\n");
    Ok(TextFile { text, truncated: size > bytes.len() as u64 })
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn read_files(files: &[(&str, &[u8])]) -> ArtifactContents {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, path, *content).unwrap();
        }
        read(
            Ok(br#"{"name":"web","appVersion":2}"#.to_vec()),
            Ok(archive.into_inner().unwrap().finish().unwrap()),
        )
    }

    #[test]
    fn the_files_are_those_of_the_chart_and_not_of_a_subchart() {
        let contents = read_files(&[
            ("web/charts/db/README.md", b"db"),
            ("web/values.yaml", &vec![b'#'; TEXT_MAX + 1]),
            ("web/Readme.md", b"\xef\xbb\xbf# Web\r\n"),
        ]);
        let Chart { readme, values, app_version, .. } = contents.chart.unwrap();
        assert_eq!((readme.unwrap().text, app_version.unwrap()), ("# Web\n".to_owned(), "2".to_owned()));
        assert_eq!(values.map(|file| (file.text.len(), file.truncated)), Some((TEXT_MAX, true)));
        assert_eq!(contents.problem, None);
    }

    #[test]
    fn decompression_stops_at_the_limit_and_says_so() {
        let contents =
            read_files(&[("web/zeros", &vec![0; UNPACKED_MAX as usize]), ("web/README.md", b"late")]);
        assert!(contents.problem.unwrap().contains("32.0 MiB") && contents.chart.unwrap().readme.is_none());
    }

    #[test]
    fn a_broken_archive_is_reported_and_leaves_the_config_readable() {
        let contents = read(Ok(br#"{"name":"web"}"#.to_vec()), Ok(b"not gzip".to_vec()));
        assert!(contents.problem.unwrap().contains("not a valid") && contents.chart.unwrap().name.is_some());
    }
}
