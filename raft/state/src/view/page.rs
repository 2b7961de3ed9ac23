//! Pagination for long lists, so that each page can be read from a separate view.

use trow_raft_types::Reference;
use trow_raft_types::limits::STEP;

use super::{View, unreadable};
use crate::StateError;
use crate::key::{self, Table};
use crate::rows::Rows as _;

/// A pagination cursor. The default is the start of the list.
#[derive(Clone, Debug, Default)]
pub struct Position(Vec<u8>);

impl Position {
    /// Returns the position that follows a tag among a repository's tags, or a digest among its manifests.
    pub fn after(reference: &Reference) -> Position {
        match reference {
            Reference::Tag(tag) => Position([tag.as_str().as_bytes(), &[0]].concat()),
            Reference::Digest(digest) => Position([&key::digest(digest)[..], &[0]].concat()),
        }
    }
}

/// A page of at most [`STEP`] items. It may be empty even if more pages follow.
#[derive(Debug)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The start of the next page, or `None` on the last page.
    pub next: Option<Position>,
}

impl<T> Page<T> {
    /// Returns an iterator over the items of all pages, calling `read` to fetch each page.
    pub fn all(
        read: impl Fn(&Position) -> Result<Page<T>, StateError>,
    ) -> impl Iterator<Item = Result<T, StateError>> {
        Page::all_from(Some(Position::default()), read)
    }

    /// Like [`Page::all`], from the position `next`. Without one, there are no items.
    pub fn all_from(
        mut next: Option<Position>,
        read: impl Fn(&Position) -> Result<Page<T>, StateError>,
    ) -> impl Iterator<Item = Result<T, StateError>> {
        let pages = std::iter::from_fn(move || {
            Some(match read(&next.take()?) {
                Ok(page) => {
                    next = page.next;
                    page.items.into_iter().map(Ok).collect()
                }
                Err(error) => vec![Err(error)],
            })
        });
        pages.flatten()
    }
}

impl View {
    /// Reads the next page of rows under `prefix`. `read` decodes each from the rest of its key and its value.
    pub(super) fn page<T>(
        &self,
        table: Table,
        prefix: &[u8],
        from: &Position,
        read: impl Fn(&[u8], &[u8]) -> Option<T>,
    ) -> Result<Page<T>, StateError> {
        let mut page = Page { items: Vec::new(), next: None };
        let (from, to) = ([prefix, &from.0].concat(), key::after_prefix(prefix));
        self.rows.scan(table, &from, to.as_deref(), &mut |key, value| {
            let rest = &key[prefix.len()..];
            if page.items.len() == STEP {
                page.next = Some(Position(rest.to_vec()));
                return Ok(false);
            }
            page.items.push(read(rest, value).ok_or_else(|| unreadable(table))?);
            Ok(true)
        })?;
        Ok(page)
    }
}
