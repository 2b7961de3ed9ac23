//! `trow audit`: queries the audit log.

use std::future::ready;

use clap::Args;
use futures::TryStreamExt as _;
use trow_api_admin::audit::filter::{RepoFilter, parse_since, parse_types};
use trow_api_admin::audit::record::{AuditRecord, PREFIX, RecordData, kind};
use trow_api_admin::endpoints::audit::QueryAudit;

use super::client::block_on;
use super::common::Common;
use super::escape::{escape, escape_json};
use super::failure::Failure;
use super::output::{Output, note, print};

/// `trow audit`.
#[derive(Debug, Args)]
pub struct Audit {
    /// Start of the time range: a duration, or a time such as 2026-12-18 (UTC) or 2026-12-18T18:00:00+01:00
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = |text: &str| parse_since(text).map(|_| text.to_owned()))]
    since: String,
    /// End of the time range, in the same format as --since; gaps after it are still shown
    #[arg(long, value_name = "TIME", value_parser = parse_since, conflicts_with = "follow")]
    until: Option<u64>,
    /// Filter by user, robot account or OIDC identity; * is a wildcard
    #[arg(long = "actor", alias = "who", value_name = "NAME")]
    who: Option<String>,
    /// Filter by repository, such as team/**
    #[arg(long, value_name = "PATTERN", value_parser = |text: &str| RepoFilter::try_from(text.to_owned()))]
    repo: Option<RepoFilter>,
    /// Filter by record type, such as image.deleted or login.* (repeatable)
    #[arg(long = "type", value_name = "TYPE", value_parser = |text: &str| parse_types(text).map(|_| text.to_owned()))]
    types: Vec<String>,
    /// Stream new records until interrupted
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    common: Common,
}

impl Audit {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.common.server.client()?;
        let (mut unread, mut is_first) = (Vec::new(), true);
        let query = QueryAudit {
            since: Some(self.since.clone()),
            who: self.who.clone(),
            repo: self.repo.clone().map(String::from),
            types: self.types.clone(),
            follow: self.follow,
            ..QueryAudit::default()
        };
        let mut show = |piece: &[u8]| {
            unread.extend_from_slice(piece);
            let whole = unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            let mut shown = Vec::new();
            for line in unread[..whole]
                .split(|byte| *byte == b'\n')
                .filter(|line| !line.is_empty() && !self.is_too_late(line))
            {
                match (self.common.output, std::mem::take(&mut is_first)) {
                    (Output::Json, _) => {
                        shown.extend((escape_json(&String::from_utf8_lossy(line)) + "\n").bytes())
                    }
                    (Output::Table, true) => shown.extend((row(HEAD) + &describe(line)?).bytes()),
                    (Output::Table, false) => shown.extend(describe(line)?.bytes()),
                }
            }
            unread.drain(..whole);
            print(&shown)
        };
        block_on(async { client.download(query).await?.try_for_each(|piece| ready(show(&piece))).await })?;
        if self.follow {
            let why = "the server closed the stream: it is shutting down, or your permission was revoked";
            return Err(Failure::Unavailable(why.to_owned()));
        }
        if is_first && self.common.output == Output::Table {
            note(&format!("no matching audit records for --since {}", self.since));
        }
        Ok(())
    }

    /// A gap is recorded after the records that it replaces, so it is never too late.
    fn is_too_late(&self, line: &[u8]) -> bool {
        let is_after = |until| {
            AuditRecord::parse(line).is_some_and(|line| line.kind != kind::GAP && line.millis() > until)
        };
        self.until.is_some_and(is_after)
    }
}

const HEAD: [&str; 6] = ["TIME", "TYPE", "ACTOR", "SOURCE", "NODE", "DETAILS"];

/// Formats a row. Column widths are fixed, because rows are printed as they arrive.
fn row(cells: [&str; 6]) -> String {
    let [time, kind, who, from, node, what] =
        cells.map(|cell| if cell.is_empty() { "-".into() } else { escape(cell) });
    let who = console::pad_str(&who, 16, console::Alignment::Left, None);
    format!("{time:<24}  {kind:<17}  {who}  {from:<15}  {node:<8}  {what}\n")
}

fn describe(text: &[u8]) -> Result<String, Failure> {
    let line = AuditRecord::parse(text)
        .ok_or_else(|| Failure::Failed("invalid response from the server".to_owned()))?;
    let RecordData { who, token, from, node, action, reason, outcome, .. } = &line.data;
    let outcome = if matches!(&**outcome, "done" | "denied") { "" } else { outcome };
    let entries = line.data.first_log_id.zip(line.data.log_id);
    let what = [
        line.subject.to_string(),
        action.to_string(),
        outcome.to_owned(),
        line.data.revision.map(|revision| format!("revision {revision}")).unwrap_or_default(),
        line.data.groups.as_ref().map(|groups| format!("groups [{}]", groups.join(" "))).unwrap_or_default(),
        entries.map(|(first, last)| format!("log entries {first} to {last}")).unwrap_or_default(),
        reason.to_string(),
        if token.is_empty() { String::new() } else { format!("with the token {token}") },
        line.data.count.map(|count| format!("({count} more)")).unwrap_or_default(),
    ];
    let what = what.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ");
    Ok(row([&line.time, line.kind.strip_prefix(PREFIX).unwrap_or(&line.kind), who, from, node, &what]))
}

#[cfg(test)]
mod tests {
    use trow_api_admin::audit::record::kind;
    use trow_raft_types::ClusterId;

    use super::*;

    #[test]
    fn a_clients_text_cannot_steer_the_terminal_or_forge_a_row() {
        let data = RecordData {
            who: "\u{1b}[2J\u{9b}a\u{202e}".into(),
            reason: "no\r\nrow".into(),
            ..RecordData::default()
        };
        let line = AuditRecord::new(ClusterId(1), "1".to_owned(), kind::DENIED, 0, data).to_json();
        let row = describe(line.as_bytes()).unwrap();
        assert!(row.trim_end().bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{row:?}");
        assert!(row.contains(r"\u{1b}[2J\u{9b}a\u{202e}") && row.ends_with("no\\r\\nrow\n"), "{row}");
    }
}
