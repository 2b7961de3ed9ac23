//! Renders untrusted Markdown.
//!
//! Raw HTML is shown as text, an image is replaced by its description, and only HTTP and HTTPS addresses become links.

use maud::{Markup, PreEscaped, Render as _, html};
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag};

use crate::markup::web_url;

/// Rendering stops at this many bytes of HTML, since tables and link references can expand.
const HTML_MAX: usize = 1 << 20;
/// Elements that are nested deeper are omitted, and their text is kept.
const DEPTH_MAX: usize = 24;

pub(crate) fn render(text: &str) -> Markup {
    // The closing tag of each open element.
    let (mut out, mut open) = (String::new(), Vec::<&str>::new());
    let (mut in_comment, mut is_cut) = (false, false);
    for event in Parser::new_ext(text, Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH) {
        is_cut = out.len() > HTML_MAX;
        match event {
            _ if is_cut => break,
            Event::Start(_) if open.len() >= DEPTH_MAX => open.push(""),
            Event::Start(tag) => {
                let end = start(&tag, open.contains(&"</tr></thead>"), &mut out);
                open.push(end);
            }
            Event::End(_) => out += open.pop().unwrap_or_default(),
            Event::Html(raw) | Event::InlineHtml(raw)
                if in_comment || raw.trim_start().starts_with("<!--") =>
            {
                in_comment = !raw.contains("-->");
            }
            Event::Text(text) | Event::Html(text) | Event::InlineHtml(text) => text.render_to(&mut out),
            Event::Code(text) => html! { code { (text) } }.render_to(&mut out),
            Event::SoftBreak => out += "\n",
            Event::HardBreak => out += "<br>",
            Event::Rule => out += "<hr>",
            _ => {}
        }
    }
    out.extend(open.into_iter().rev());
    html! { (PreEscaped(out)) @if is_cut { p.soft { "The rest is too long to show." } } }
}

/// Writes the opening tag of an element, and returns its closing tag.
fn start(tag: &Tag<'_>, in_table_head: bool, out: &mut String) -> &'static str {
    let (begin, end) = match tag {
        Tag::Link { dest_url, .. } => {
            let Some(url) = web_url(dest_url) else { return "" };
            *out += "<a rel=\"noreferrer nofollow\" href=\"";
            url.as_str().render_to(out);
            ("\">", "</a>")
        }
        Tag::Paragraph => ("<p>", "</p>"),
        Tag::HtmlBlock => ("<p class=\"soft mono\">", "</p>"),
        // The page's own headings are above these.
        Tag::Heading { level: HeadingLevel::H1 | HeadingLevel::H2, .. } => ("<h3>", "</h3>"),
        Tag::Heading { .. } => ("<h4>", "</h4>"),
        Tag::BlockQuote(_) => ("<blockquote>", "</blockquote>"),
        Tag::CodeBlock(_) => ("<pre tabindex=\"0\">", "</pre>"),
        Tag::List(Some(_)) => ("<ol>", "</ol>"),
        Tag::List(None) => ("<ul>", "</ul>"),
        Tag::Item => ("<li>", "</li>"),
        Tag::Table(_) => ("<div class=\"scroll\" tabindex=\"0\"><table>", "</table></div>"),
        Tag::TableHead => ("<thead><tr>", "</tr></thead>"),
        Tag::TableRow => ("<tr>", "</tr>"),
        Tag::TableCell if in_table_head => ("<th scope=\"col\">", "</th>"),
        Tag::TableCell => ("<td>", "</td>"),
        Tag::Emphasis => ("<em>", "</em>"),
        Tag::Strong => ("<strong>", "</strong>"),
        Tag::Strikethrough => ("<del>", "</del>"),
        _ => ("", ""),
    };
    *out += begin;
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_images_and_unsafe_links_stay_text() {
        for (text, expected) in [
            ("a <img src=x> *b*", "<p>a &lt;img src=x&gt; <em>b</em></p>"),
            ("<script>\nx\n</script>", "<p class=\"soft mono\">&lt;script&gt;\nx\n&lt;/script&gt;</p>"),
            ("![logo](https://a.test/x.png) <!-- note -->", "<p>logo </p>"),
            ("[a](javascript:alert(1)) [b](../logout) <mailto:c@d.test>", "<p>a b mailto:c@d.test</p>"),
            (
                "[a](<https://a.test/?x=\"&y>)",
                "<p><a rel=\"noreferrer nofollow\" href=\"https://a.test/?x=%22&amp;y\">a</a></p>",
            ),
            ("```\"><b>\n<i>\n```", "<pre tabindex=\"0\">&lt;i&gt;\n</pre>"),
        ] {
            assert_eq!(render(text).0, expected);
        }
    }

    #[test]
    fn the_size_and_the_depth_of_the_result_are_bounded() {
        assert_eq!(render(&">".repeat(100_000)).0.matches("<blockquote>").count(), DEPTH_MAX);
        let table = format!("{0}\n{1}\n{2}", "|a".repeat(500), "|-".repeat(500), "|b\n".repeat(50_000));
        let html = render(&table).0;
        assert!(html.len() < HTML_MAX + 1000 && html.contains("</table></div><p class=\"soft\">The rest"));
    }
}
