//! The admission policy, and verdicts: which of its keys signed a manifest.
//!
//! All verdicts belong to the current policy, because a new one may use the same names for other keys. Keys
//! are only added to a verdict, because a signature stays valid. The document is not read here: the node that
//! proposed it has checked it.

use std::collections::BTreeSet;

use trow_raft_types::limits::{POLICY_MAX, SIGNER_MAX, SIGNERS_MAX, VERDICTS_MAX};
use trow_raft_types::{Digest, Refusal};

use super::{Context, Effect};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::row::VerdictRow;
use crate::rows::Rows;
use crate::writer::Writer;

/// `SetPolicy`: the new revision is the entry's index. Setting the current document again changes nothing,
/// and keeps revision and verdicts.
pub(super) fn set(writer: &mut Writer<'_>, cx: &Context<'_>, base: Option<u64>, document: &[u8]) -> Effect {
    if document.len() > POLICY_MAX {
        return Ok(Err(Refusal::Invalid));
    }
    let current = writer.number(Table::Meta, meta::POLICY)?;
    if base.is_some_and(|base| base != current) {
        return Ok(Err(Refusal::RevisionDiffers { current }));
    }
    if current > 0 && writer.get(Table::Policy, &key::index(current))?.as_deref() == Some(document) {
        return Ok(Ok(current));
    }
    for table in [Table::Verdict, Table::VerdictAt] {
        for key in writer.suffixes(table, &[])? {
            writer.remove(table, &key)?;
        }
    }
    if writer.number(Table::Meta, meta::VERDICTS)? > 0 {
        writer.set_number(Table::Meta, meta::VERDICTS, 0)?;
    }
    writer.remove(Table::Policy, &key::index(current))?;
    // This row is new, because no other entry has this index.
    writer.put_new(Table::Policy, &key::index(cx.index), document)?;
    writer.set_number(Table::Meta, meta::POLICY, cx.index)?;
    Ok(Ok(cx.index))
}

/// `PutVerdict`: if all keys are known already, the index of the earlier entry is returned.
pub(super) fn put_verdict(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    digest: &Digest,
    revision: u64,
    signed_by: &[String],
) -> Effect {
    let is_name = |name: &String| (1..=SIGNER_MAX).contains(&name.len());
    if signed_by.is_empty() || !signed_by.iter().all(is_name) {
        return Ok(Err(Refusal::Invalid));
    }
    let current = writer.number(Table::Meta, meta::POLICY)?;
    if current == 0 || revision != current {
        return Ok(Err(Refusal::RevisionDiffers { current }));
    }
    let at = key::digest(digest);
    let known: Option<VerdictRow> = writer.row(Table::Verdict, &at)?;
    let names: BTreeSet<&String> =
        signed_by.iter().chain(known.iter().flat_map(|row| &row.signed_by)).collect();
    if names.len() > SIGNERS_MAX {
        return Ok(Err(Refusal::Invalid));
    }
    match &known {
        Some(row) if row.signed_by.len() == names.len() => return Ok(Ok(row.index)),
        Some(row) => drop(writer.remove(Table::VerdictAt, &key::index(row.index))?),
        None => make_room(writer)?,
    }
    let row = VerdictRow { index: cx.index, signed_by: names.into_iter().cloned().collect() };
    writer.put_row(Table::Verdict, &at, &row)?;
    // This row is new, because no other entry has this index.
    writer.put_new(Table::VerdictAt, &key::index(cx.index), &at)?;
    Ok(Ok(cx.index))
}

/// Counts one more verdict. If there are too many, the oldest is removed instead.
fn make_room(writer: &mut Writer<'_>) -> Result<(), StateError> {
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
