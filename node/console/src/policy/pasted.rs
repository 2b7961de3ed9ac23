//! Extracts image references from pasted text: names or a Kubernetes error message.

use trow_api_spec::ImageName;

/// The maximum number of images extracted.
const IMAGES_MAX: usize = 10;

/// Returns the images in `text`, in order and without duplicates.
pub(super) fn images(text: &str) -> Vec<String> {
    // Logs and JSON escape the quotes.
    let text = text.replace('\\', "");
    let mut found: Vec<&str> = text.split("image \"").skip(1).filter_map(denied_image).collect();
    if found.is_empty() {
        found = text.split([' ', '\t', '\n', ',', '"', '\'']).filter(|word| !word.is_empty()).collect();
        // Treat a single word as an image. If it is not one, the result explains why.
        if found.len() > 1 {
            found.retain(|word| word.contains(['/', ':']) && word.parse::<ImageName>().is_ok());
        }
    }
    let mut images: Vec<String> = Vec::new();
    for image in found {
        if images.len() < IMAGES_MAX && !images.iter().any(|known| known == image) {
            images.push(image.to_owned());
        }
    }
    images
}

/// Returns the image that follows `image "`. Prefers the Pod's own spelling, with which a denial ends if it
/// differs.
fn denied_image(rest: &str) -> Option<&str> {
    let (judged, rest) = rest.split_once('"')?;
    let written = rest.split_once(" (written ").and_then(|(_, rest)| rest.split_once(')'));
    Some(written.map_or(judged, |(written, _)| written))
}

#[cfg(test)]
mod tests {
    use super::images;

    #[test]
    fn images_are_found_in_what_people_have_at_hand() {
        let denial = r#"Error from server (Forbidden): error when creating "deploy/a.yaml": admission webhook "validate.trow.io"
            denied the request: image "a.test/b:1" (container "b") denied by default: no rule allows it; image "c.test/d:2"
            (container "d") denied by deny[0] "c.test/**": the policy forbids it (written trow.test/f/c.test/d:2)"#;
        for (text, expected) in [
            (" nginx ", &["nginx"][..]),
            ("NoImage", &["NoImage"]),
            ("a.test/b:1, nginx:1 a.test/b:1", &["a.test/b:1", "nginx:1"]),
            ("  - image: \"a.test/b:1\"", &["a.test/b:1"]),
            (denial, &["a.test/b:1", "trow.test/f/c.test/d:2"]),
            (r#"{"message":"image \"a.test/b:1\" denied by default"}"#, &["a.test/b:1"]),
            ("why was it denied", &[]),
        ] {
            assert_eq!(images(text), expected, "{text}");
        }
    }
}
