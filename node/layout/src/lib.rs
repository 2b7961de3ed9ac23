//! OCI image layouts: directories of manifests and blobs stored by digest, with an index that names them.
//!
//! A layout can also be read from a tar archive, and converted from the formats of other tools.
//!
//! This crate has no dependency on a registry, and all calls block, except those of [`BlobSource`].
//!
//! - **Invariant:** a file is renamed into place only after it is verified and synced. The index is
//!   written last.
//! - **Invariant:** a layout whose writer did not finish cannot be opened for reading.
//! - **Invariant:** blobs are streamed, never loaded into memory whole.

mod archive;
mod attachments;
mod blob_list;
mod content;
mod convert;
mod error;
mod files;
mod index;
mod manifest;
mod new_blob;
mod partial_blob;
mod platforms;
mod reader;
mod source;
#[cfg(test)]
mod tests;
mod writer;

pub use blob_list::BlobList;
pub use content::Content;
pub use convert::{Source, open_source};
pub use error::LayoutError;
pub use index::to_json as index_json;
pub use index::{Entry, EntryName};
pub use manifest::{Blob, Manifest};
pub use new_blob::NewBlob;
pub use partial_blob::PartialBlob;
pub use reader::Layout;
pub use reader::file_name;
pub use source::{BlobSource, Chunks};
pub use writer::LayoutWriter;

/// The marker file of a layout.
pub const MARKER: &str = "oci-layout";
/// The version that the marker file declares.
pub const VERSION: &str = "1.0.0";
/// The file that lists the manifests.
pub const INDEX: &str = "index.json";
/// A Trow extension: the directory for partially written blobs. It exists until the writer has finished.
pub const UNFINISHED: &str = "trow-unfinished";
/// A Trow extension: the list of blobs omitted because the destination already has them.
const OMITTED: &str = "trow-left-out.txt";
