//! Entry points for fuzz targets. Each accepts any bytes, asserts invariants, and returns whether the input was
//! valid.
//!
//! The tests run them on the corpus in `chaos-tests/fuzz/corpus`.

use crate::images::{ToEvaluate, images_to_evaluate};
use crate::review;

/// Checks that a parsed review has a UID, and that each image to evaluate is at its JSON pointer in the object.
pub fn reviews(bytes: &[u8]) -> bool {
    let Ok(review) = review::parse(bytes) else { return false };
    assert!(!review.uid.is_empty(), "the review could not be answered");
    let Ok(request) = review.request else { return false };
    let images = match images_to_evaluate(&request) {
        Ok(ToEvaluate::Images { images, .. }) => images,
        Ok(ToEvaluate::Nothing) => Vec::new(),
        Err(_) => return false,
    };
    for found in images {
        let at = request.object.pointer(&found.pointer);
        let text = at.and_then(serde_json::Value::as_str).unwrap_or_default();
        assert!(text == found.image, "{} is {at:?}", found.pointer);
    }
    true
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_reviews_names_images_where_they_are() {
        replay::corpus("reviews", reviews);
    }
}
