//! HTML components and formatters shared by several pages.

use maud::{Markup, Render, html};
use time::OffsetDateTime;
use trow_api_admin::text::{human_bytes, join_names};
use url::Url;

use super::PageRequest;

/// A status level. It is shown as an icon and a label, never by colour alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Up,
    Working,
    Warn,
    Bad,
}

impl State {
    pub(crate) fn class(self) -> &'static str {
        match self {
            State::Up => "up",
            State::Working => "working",
            State::Warn => "warn",
            State::Bad => "bad",
        }
    }
}

/// Renders the icon of a state. It inherits its colour from the class of an enclosing element.
pub(crate) fn icon(state: State) -> Markup {
    html! {
        svg.icon viewBox="0 0 16 16" aria-hidden="true" {
            @match state {
                State::Up => { circle.full cx="8" cy="8" r="5" {} }
                State::Working => { circle cx="8" cy="8" r="5.5" {} path.full d="M8 2.5a5.5 5.5 0 0 1 0 11z" {} }
                State::Warn => { path d="M8 2.2 14.6 13.6H1.4zM8 6.4v3.4M8 11v1.2" {} }
                State::Bad => { path d="M3.2 3.2l9.6 9.6M12.8 3.2 3.2 12.8" {} }
            }
        }
    }
}

pub(crate) fn state(state: State, words: impl Render) -> Markup {
    html! { span class={ "state " (state.class()) } { (icon(state)) span { (words) } } }
}

/// Renders a size with non-breaking spaces.
pub(crate) fn size(bytes: u64) -> Markup {
    html! { (human_bytes(bytes).replace(' ', "\u{a0}")) }
}

/// Formats a number with thousands separators, such as `14,212`.
pub(crate) fn number(count: u64) -> String {
    match count / 1000 {
        0 => count.to_string(),
        thousands => format!("{},{:03}", number(thousands), count % 1000),
    }
}

/// Formats a count with its noun, such as `1 image` or `1,200 images`.
pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{} {}", number(count), if count == 1 { one } else { many })
}

/// Renders the placeholder for a value that is still being counted.
pub(crate) fn counting() -> Markup {
    html! { span.soft title="counting" { span aria-hidden="true" { "…" } span.off { "counting" } } }
}

/// Formats a list, such as `a, b and c`.
pub(crate) fn list(words: &[impl AsRef<str>]) -> String {
    join_names(&words.iter().map(AsRef::as_ref).collect::<Vec<_>>())
}

/// Renders an API message as a sentence, with backtick-quoted text as code.
pub(crate) fn sentence(text: &str) -> Markup {
    let first = text.split([' ', ':']).next().unwrap_or_default();
    // Names must keep their case and cannot be distinguished from words, so only known first words are capitalized.
    let words = "a an authentication changes check deletion each expand expected failed fix free if image internal \
        invalid it keep no nothing older only permission replace replication repository restart run see specify \
        start that the there this too until wait";
    let text = match words.split(' ').any(|word| word == first) {
        true => text[..1].to_uppercase() + &text[1..],
        false => text.to_owned(),
    };
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at % 2 == 1 { code { (part) } } @else { (part) }
        }
        @if !text.ends_with(['.', '?']) { "." }
    }
}

/// Parses an HTTP or HTTPS address. Credentials are rejected, because they can disguise the host.
pub(crate) fn web_url(text: &str) -> Option<Url> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\')
        && (text.starts_with("https://") || text.starts_with("http://"));
    Url::parse(text).ok().filter(|url| is_plain && url.username().is_empty() && url.password().is_none())
}

/// Quotes a word for a shell, if necessary.
pub(crate) fn shell_word(word: &str) -> String {
    match word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-._:/@".contains(&byte)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Renders a paragraph with a state icon, for a message that may be long.
pub(crate) fn remark(state: State, message: &str) -> Markup {
    html! { p class={ "remark " (state.class()) } { (icon(state)) span { (sentence(message)) } } }
}

/// Renders a warning that `nodes` did not report `what`, if there are any.
pub(crate) fn unreported_warning(nodes: &[String], what: &str) -> Markup {
    html! { @if !nodes.is_empty() { (remark(State::Warn, &format!("{} did not report {what}", list(nodes)))) } }
}

/// Renders a time to the minute, with the date unless it is today. The script converts it from UTC to local time.
pub(crate) fn time(ms: u64) -> Markup {
    moment(ms, false)
}

/// Renders a time like [`time()`], but to the second.
pub(crate) fn exact_time(ms: u64) -> Markup {
    moment(ms, true)
}

/// Renders an RFC 3339 string like [`time()`]. Unparsable text is shown unchanged.
pub(crate) fn time_of(rfc3339: &str) -> Markup {
    let parsed = OffsetDateTime::parse(rfc3339, &time::format_description::well_known::Rfc3339).ok();
    match parsed.and_then(|at| u64::try_from(at.unix_timestamp()).ok()) {
        Some(seconds) => time(seconds * 1000),
        None => html! { (rfc3339) },
    }
}

fn moment(ms: u64, with_seconds: bool) -> Markup {
    let Ok(at) = OffsetDateTime::from_unix_timestamp((ms / 1000) as i64) else {
        return html! { "an unknown time" };
    };
    let today = OffsetDateTime::now_utc().date();
    let (hour, minute, second) = at.to_hms();
    html! {
        time datetime=(format!("{}T{hour:02}:{minute:02}:{second:02}Z", at.date())) data-seconds[with_seconds] {
            @if at.date() != today { (format!("{} {:.3} ", at.day(), at.month().to_string())) }
            @if at.year() != today.year() { (at.year()) " " }
            (format!("{hour:02}:{minute:02}"))
            @if with_seconds { (format!(":{second:02}")) }
            " UTC"
        }
    }
}

/// Renders text with a copy button, which the script reveals. `label` may be empty.
pub(crate) fn copy(label: &str, text: &str) -> Markup {
    html! {
        div.copy.plain[label.is_empty()] {
            @if !label.is_empty() { span { (label) } }
            code { (text) }
            button type="button" aria-label={ "Copy " (if label.is_empty() { text } else { label }) } hidden { "Copy" }
        }
    }
}

/// Returns the first 12 hex digits of a digest.
pub(crate) fn short_digest(digest: &str) -> &str {
    let digits = digest.split_once(':').map_or(digest, |(_, digits)| digits);
    digits.get(..12).unwrap_or(digits)
}

/// Renders a repository name with all but its last segment dimmed.
pub(crate) fn repo_name(name: &str) -> Markup {
    let (path, last) = name.split_at(name.rfind('/').map_or(0, |at| at + 1));
    html! { @if !path.is_empty() { span.path { (path) } wbr; } (last) }
}

/// Renders a stacked bar of `parts`, each with its CSS class and its share of `total`.
pub(crate) fn bar(label: &str, parts: &[(&str, u64)], total: u64) -> Markup {
    let mut end = 0.0;
    let drawn = parts.iter().filter(|(_, share)| *share > 0).map(|(class, share)| {
        let (x, width) = (end, *share as f64 * 1000.0 / total.max(1) as f64);
        end += width;
        // Leave a gap between parts, and keep the smallest visible.
        (class, x, (width - 2.0).max(1.0))
    });
    html! {
        svg.bar viewBox="0 0 1000 12" preserveAspectRatio="none" role="img" aria-label=(label) {
            @for (class, x, width) in drawn {
                rect class=(class) x=(format!("{x:.1}")) width=(format!("{width:.1}")) height="12" {}
            }
        }
    }
}

/// Renders links to the views of a page. Each has its link, its label, and whether it is the current one.
pub(crate) fn tabs(name: &str, tabs: impl IntoIterator<Item = (String, Markup, bool)>) -> Markup {
    html! {
        nav.tabs aria-label=(name) {
            @for (link, label, is_current) in tabs { a href=(link) aria-current=[is_current.then_some("true")] { (label) } }
        }
    }
}

/// Renders pagination links. `next` is the `after` value for the link labelled `word`.
pub(crate) fn pager(
    visit: &PageRequest,
    shown: usize,
    total: Option<u64>,
    next: Option<&str>,
    word: &str,
) -> Markup {
    let is_first = visit.field("after").is_none();
    html! {
        @if next.is_some() || !is_first {
            p.pages {
                @if let Some(total) = total { span { (number(shown as u64)) " of " (number(total)) } }
                @if !is_first { a href=(visit.link_here(&[("after", "")])) { "First page" } }
                @if let Some(next) = next { a rel="next" href=(visit.link_here(&[("after", next)])) { (word) } }
            }
        }
    }
}

/// Renders the placeholder where the script announces that a list has changed, which it detects by a different
/// `mark`. Rows never move on their own.
pub(crate) fn update_notice(mark: &str) -> Markup {
    html! { p #newer data-mark=(mark) hidden {} }
}

/// Like [`update_notice`], but lets the script report how many of `total` items are new. `newest` detects a
/// change that leaves the total the same.
pub(crate) fn counted_update_notice(total: u64, newest: &str, one: &str, many: &str) -> Markup {
    html! { p #newer data-mark=(total) data-newest=(newest) data-one=(one) data-many=(many) hidden {} }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_and_messages_are_written_for_people() {
        assert_eq!([number(0), number(999), number(1_002_030)], ["0", "999", "1,002,030"]);
        assert_eq!(sentence("start n3: `a <b>`").0, "Start n3: <code>a &lt;b&gt;</code>.");
        assert_eq!(sentence("alice may not").0, "alice may not.");
        assert_eq!(
            time_of("2001-02-03T05:05:06+01:00").0,
            r#"<time datetime="2001-02-03T04:05:06Z">3 Feb 2001 04:05 UTC</time>"#
        );
        assert_eq!(time(u64::MAX).0, "an unknown time");
    }
}
