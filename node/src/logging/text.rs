//! Log lines as text without colours.
//!
//! They are those of `tracing-subscriber`, which takes a tenth of a small request's time for them: it styles each name,
//! and passes each piece through several formatters. Here text that needs no escaping is copied, and the library writes
//! the rest.

use std::error::Error;
use std::fmt::{self, Write as _};

use tracing::field::{Field, Visit};
use tracing::span::Record;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::registry::LookupSpan;
use trow_api_oci::http::ACCESS_LOG;

use super::push_time;

/// Writes the fields of spans, and lines.
pub(super) struct Text;

impl<'writer> FormatFields<'writer> for Text {
    fn format_fields<R: RecordFields>(&self, mut to: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::with_capacity(256);
        fields.record(&mut Pairs { text: &mut text, is_first: true });
        to.write_str(&text)
    }

    fn add_fields(&self, text: &'writer mut FormattedFields<Self>, fields: &Record<'_>) -> fmt::Result {
        let is_first = text.is_empty();
        fields.record(&mut Pairs { text: &mut text.fields, is_first });
        Ok(())
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, Text> for Text {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, Text>,
        mut to: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let is_request = event.metadata().target() == ACCESS_LOG && *event.metadata().level() == Level::INFO;
        let Some(span) = context.parent_span().filter(|span| is_request && span.parent().is_none()) else {
            return tracing_subscriber::fmt::format().format_event(context, to, event);
        };
        let mut line = String::with_capacity(384);
        push_time(&mut line)?;
        line.extend(["  INFO ", span.name()]);
        if let Some(fields) = span.extensions().get::<FormattedFields<Text>>().filter(|text| !text.is_empty())
        {
            line.extend(["{", fields.as_str(), "}"]);
        }
        line.extend([": ", ACCESS_LOG, ": "]);
        event.record(&mut Pairs { text: &mut line, is_first: true });
        line.push('\n');
        to.write_str(&line)
    }
}

/// Adds fields as `name=value`.
struct Pairs<'a> {
    text: &'a mut String,
    is_first: bool,
}

impl Pairs<'_> {
    /// Writes the name. False, with nothing written, for the names that the library has rules for.
    fn begin(&mut self, field: &Field) -> bool {
        let name = field.name();
        if name == "message" || name.starts_with("r#") || is_about_record(field) {
            return false;
        }
        let space = if std::mem::take(&mut self.is_first) { "" } else { " " };
        self.text.extend([space, name, "="]);
        true
    }

    fn library(&mut self, field: &Field) -> DefaultVisitor<'_> {
        let is_first = self.is_first;
        self.is_first &= is_about_record(field);
        DefaultVisitor::new(Writer::new(self.text), is_first)
    }
}

/// Whether the field only says where a record of the crate `log` was made. Those are left out.
fn is_about_record(field: &Field) -> bool {
    field.name().starts_with("log.")
}

impl Visit for Pairs<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        let is_plain = |byte| matches!(byte, b' '..=b'~') & (byte != b'"') & (byte != b'\\');
        // Without an early end the compiler looks at many bytes at once.
        if value.bytes().fold(true, |plain, byte| plain & is_plain(byte)) && self.begin(field) {
            self.text.extend(["\"", value, "\""]);
        } else {
            self.library(field).record_str(field, value);
        }
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        self.library(field).record_error(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if self.begin(field) {
            let _ = write!(self.text, "{value:?}");
        } else {
            self.library(field).record_debug(field, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tracing::field::Empty;

    use super::*;

    /// What is logged with `text` in every place, without the times.
    fn logged<S>(subscriber: impl FnOnce(std::fs::File) -> S, text: &str) -> String
    where
        S: Subscriber + Send + Sync + 'static,
    {
        let file = tempfile::NamedTempFile::new().unwrap();
        tracing::subscriber::with_default(subscriber(file.reopen().unwrap()), || {
            let answered = || tracing::info!(target: ACCESS_LOG, status = 200, sent = 7u64, "{text}");
            let error = anyhow::anyhow!("{text}").context(text.to_owned());
            let cause: &(dyn Error + 'static) = error.as_ref();
            answered();
            tracing::info_span!("empty").in_scope(answered);
            let span = tracing::info_span!("request", path = text, method = %text, caller = Empty).entered();
            span.record("caller", text);
            answered();
            tracing::info!("{text}");
            tracing::info_span!("inner", log.line = 1, r#type = text, message = text).in_scope(answered);
            tracing::warn!(target: ACCESS_LOG, cause, is_it = true, shown = ?text, "{text}");
        });
        let without_time = |line: &str| match line.split_at_checked("2026-01-01T00:00:00.000000Z".len()) {
            Some((time, rest)) if humantime::parse_rfc3339(time).is_ok() => format!("TIME{rest}"),
            _ => line.to_owned(),
        };
        std::fs::read_to_string(file.path()).unwrap().split_inclusive('\n').map(without_time).collect()
    }

    proptest! {
        #[test]
        fn lines_are_those_of_the_library(text in "(?s).*|[ -~]*|[a\\x00-\\x1f\\x7f-\\x9f]{0,3}") {
            let builder = |file| tracing_subscriber::fmt().with_ansi(false).with_writer(file);
            let ours = logged(|file| builder(file).fmt_fields(Text).event_format(Text).finish(), &text);
            let theirs = logged(|file| builder(file).finish(), &text);
            prop_assert_eq!(ours.matches("TIME ").count(), 6);
            prop_assert_eq!(ours, theirs);
        }
    }
}
