//! `GET audit?count_by=…`: event counts per user, repository or type.

use std::collections::HashMap;

use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::AuditRecord;
use trow_api_admin::endpoints::audit::CountBy;
use trow_api_admin::types::audit::{AuditCount, AuditCounts};
use trow_raft_state::StateError;

use super::scan::Scan;

/// The maximum number of distinct keys.
const KEYS_MAX: usize = 10_000;

/// Counts the records that match `filter`.
pub(super) async fn count(mut scan: Scan, filter: Filter, by: CountBy) -> Result<AuditCounts, StateError> {
    let (mut counts, mut others) = (HashMap::<String, AuditCount>::new(), 0_u64);
    let mut add = |line: &AuditRecord<'_>, _: &[u8]| {
        let key: &str = match by {
            CountBy::Who => &line.data.who,
            CountBy::Repository => &line.data.repository,
            CountBy::Type => &line.kind,
        };
        let count = line.data.count.unwrap_or(1);
        if let Some(known) = counts.get_mut(key) {
            known.count = known.count.saturating_add(count);
            if *line.time > *known.last {
                known.last.replace_range(.., &line.time);
            }
        } else if counts.len() < KEYS_MAX {
            counts.insert(
                key.to_owned(),
                AuditCount { key: key.to_owned(), count, last: line.time.to_string() },
            );
        } else {
            others = others.saturating_add(count);
        }
    };
    let complete = scan.read(filter, u64::MAX, &mut add).await?;
    let mut counts: Vec<AuditCount> = counts.into_values().collect();
    counts.sort_unstable_by(|a, b| b.count.cmp(&a.count).then_with(|| a.key.cmp(&b.key)));
    Ok(AuditCounts { counts, others, gaps: scan.gaps, complete })
}
