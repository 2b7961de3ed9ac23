//! The tabs of the image page. The parameter `tab` selects one.

use maud::{Markup, html};
use trow_api_admin::types::browse::{IMAGE, ImageDetails};

use crate::images::ImageName;
use crate::{PageRequest, markup};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    /// For an artifact, its files and contents.
    Layers,
    Vulnerabilities,
    Sbom,
    History,
    Details,
}

/// The tabs of this image in their order, with their values of `tab` and their labels.
fn offered(detail: &ImageDetails) -> impl Iterator<Item = (Tab, &'static str, &'static str)> {
    let is_image = detail.image.kind == IMAGE;
    let all = [
        Some((Tab::Layers, "layers", if is_image { "Layers" } else { "Contents" })),
        detail
            .image
            .vulnerabilities
            .as_ref()
            .map(|_| (Tab::Vulnerabilities, "vulnerabilities", "Vulnerabilities")),
        is_image.then_some((Tab::Sbom, "sbom", "SBOM")),
        Some((Tab::History, "history", "History")),
        Some((Tab::Details, "details", "Details")),
    ];
    all.into_iter().flatten()
}

impl Tab {
    /// Returns the requested tab if the image has it, and otherwise the first.
    pub(super) fn requested(visit: &PageRequest, detail: &ImageDetails) -> Tab {
        // A bookmark may sort or page the findings without naming their tab.
        let implied = visit.field("order").or(visit.field("after")).map(|_| "vulnerabilities");
        let wanted = visit.field("tab").or(implied);
        offered(detail).find(|(_, value, _)| Some(*value) == wanted).map_or(Tab::Layers, |(tab, ..)| tab)
    }
}

pub(super) fn links(visit: &PageRequest, name: &ImageName, detail: &ImageDetails, current: Tab) -> Markup {
    let platform = ("platform", visit.field("platform").unwrap_or_default());
    let link = |(tab, value, label)| {
        (name.link(visit, &[("tab", value), platform]), html! { (label) }, tab == current)
    };
    markup::tabs("Image", offered(detail).map(link))
}
