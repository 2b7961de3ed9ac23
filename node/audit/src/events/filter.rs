//! Selects the events of images by tag and by type.

use trow_api_admin::audit::record::RecordData;
use trow_raft_types::request::wildcard_match;

/// Conditions on the events of images. In each list, `*` is a wildcard, and an empty list matches everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImageFilter {
    /// The tags. An event without a tag matches no pattern.
    pub tags: Vec<String>,
    /// The media types of the manifest.
    pub media_types: Vec<String>,
    /// The artifact types. An index usually has none, which the pattern `""` matches.
    pub artifact_types: Vec<String>,
    /// Whether to skip signatures and other manifests that are attached to an image.
    pub skip_attachments: bool,
}

impl ImageFilter {
    /// Returns whether the event of an image meets all conditions.
    pub(super) fn matches(&self, image: &RecordData<'_>) -> bool {
        let is_listed = |patterns: &[String], text: &str| {
            patterns.is_empty() || patterns.iter().any(|pattern| wildcard_match(pattern, text))
        };
        let has_tag = self.tags.is_empty() || (!image.tag.is_empty() && is_listed(&self.tags, &image.tag));
        // Earlier versions did not record types. Their events are sent, because they may be wanted.
        let has_type = image.media_type.is_empty()
            || (is_listed(&self.media_types, &image.media_type)
                && is_listed(&self.artifact_types, &image.artifact_type));
        has_tag && has_type && (!self.skip_attachments || image.subject.is_empty())
    }
}
