//! Commands for the admission policy and for signature verification results (verdicts).
//!
//! A verdict lists the policy's keys that signed a manifest. It is valid only for the current policy, because
//! a new one may reuse key names for different keys. Keys are only ever added to a verdict, because a
//! signature stays valid. The policy is not parsed here; the proposer has validated it.

use std::collections::BTreeSet;

use trow_raft_types::limits::{SIGNER_NAME_MAX, SIGNERS_MAX, VERDICTS_MAX};
use trow_raft_types::{Digest, Rejection};

use super::{Context, Effect};
use crate::key::{self, Table, meta};
use crate::row::VerdictRow;
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{PolicyKind, StateError};

/// Applies `SetPolicy`, with the entry's index as the new revision. Setting an unchanged policy is a no-op
/// that keeps the revision and the verdicts.
pub(super) fn set(writer: &mut Writer<'_>, cx: &Context<'_>, base: Option<u64>, document: &[u8]) -> Effect {
    let effect = super::document::set(writer, cx, PolicyKind::Policy, base, document)?;
    if effect != Ok(cx.index) {
        return Ok(effect);
    }
    for table in [Table::Verdict, Table::VerdictAt] {
        for key in writer.suffixes(table, &[])? {
            writer.remove(table, &key)?;
        }
    }
    if writer.number(Table::Meta, meta::VERDICTS)? > 0 {
        writer.set_number(Table::Meta, meta::VERDICTS, 0)?;
    }
    Ok(Ok(cx.index))
}

/// Applies `PutVerdict`. Returns the earlier entry's index if all keys are already recorded.
pub(super) fn put_verdict(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    digest: &Digest,
    revision: u64,
    signed_by: &[String],
) -> Effect {
    let is_name = |name: &String| (1..=SIGNER_NAME_MAX).contains(&name.len());
    if signed_by.is_empty() || !signed_by.iter().all(is_name) {
        return Ok(Err(Rejection::Invalid));
    }
    let current = writer.number(Table::Meta, meta::POLICY)?;
    if current == 0 || revision != current {
        return Ok(Err(Rejection::RevisionDiffers { current }));
    }
    let at = key::digest(digest);
    let known: Option<VerdictRow> = writer.row(Table::Verdict, &at)?;
    let names: BTreeSet<&String> =
        signed_by.iter().chain(known.iter().flat_map(|row| &row.signed_by)).collect();
    if names.len() > SIGNERS_MAX {
        return Ok(Err(Rejection::Invalid));
    }
    match &known {
        Some(row) if row.signed_by.len() == names.len() => return Ok(Ok(row.index)),
        Some(row) => drop(writer.remove(Table::VerdictAt, &key::index(row.index))?),
        None => reserve_verdict(writer)?,
    }
    let row = VerdictRow { index: cx.index, signed_by: names.into_iter().cloned().collect() };
    writer.put_row(Table::Verdict, &at, &row)?;
    // This row is new, because no other entry has this index.
    writer.put_new(Table::VerdictAt, &key::index(cx.index), &at)?;
    Ok(Ok(cx.index))
}

/// Reserves capacity for one more verdict, evicting the oldest if the limit is reached.
fn reserve_verdict(writer: &mut Writer<'_>) -> Result<(), StateError> {
    let count = writer.number(Table::Meta, meta::VERDICTS)?;
    if count < VERDICTS_MAX {
        return writer.set_number(Table::Meta, meta::VERDICTS, count + 1);
    }
    let mut oldest = None;
    writer.scan(Table::VerdictAt, &[], None, &mut |key, value| {
        oldest = Some((key.to_vec(), value.to_vec()));
        Ok(false)
    })?;
    if let Some((index, digest)) = oldest {
        writer.remove(Table::VerdictAt, &index)?;
        writer.remove(Table::Verdict, &digest)?;
    }
    Ok(())
}
