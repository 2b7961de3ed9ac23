//! Log lines as JSON.
//!
//! They have the form of those of `tracing-subscriber`. That parses the fields of a span again, twice for each line. The
//! line of a request takes them as they were written when the span began.

use std::fmt::{self, Write as _};

use tracing::field::{Field, Visit};
use tracing::span::Record;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{JsonFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::registry::LookupSpan;
use trow_api_oci::http::ACCESS_LOG;

use super::push_time;
use crate::text::push_json;

/// Writes the fields of spans, and lines.
pub(super) struct Json;

impl<'writer> FormatFields<'writer> for Json {
    fn format_fields<R: RecordFields>(&self, mut to: Writer<'writer>, fields: R) -> fmt::Result {
        let mut object = String::with_capacity(256);
        object.push('{');
        fields.record(&mut Members(&mut object));
        object.push('}');
        to.write_str(&object)
    }

    fn add_fields(&self, object: &'writer mut FormattedFields<Self>, fields: &Record<'_>) -> fmt::Result {
        let mut added = String::from("{");
        fields.record(&mut Members(&mut added));
        let name = added[1..].split_inclusive(':').next().unwrap_or_default();
        if fields.len() == 1 && !object.fields.contains(name) && object.fields.pop().is_some() {
            let comma = if object.fields.len() > 1 { "," } else { "" };
            return write!(object.fields, "{comma}{}}}", &added[1..]);
        }
        // A name may be there already, and must not come twice.
        let mut merged = FormattedFields::<JsonFields>::new(std::mem::take(&mut object.fields));
        let done = JsonFields::new().add_fields(&mut merged, fields);
        object.fields = merged.fields;
        done
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, Json> for Json {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, Json>,
        mut to: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let span = context.parent_span().filter(|span| span.parent().is_none());
        let Some(span) = span.filter(|_| event.metadata().target() == ACCESS_LOG) else {
            return tracing_subscriber::fmt::format()
                .json()
                .flatten_event(true)
                .format_event(context, to, event);
        };
        let mut line = String::with_capacity(768);
        line.push_str(r#"{"timestamp":""#);
        push_time(&mut line)?;
        line.extend([r#"","level":""#, event.metadata().level().as_str(), "\""]);
        event.record(&mut Members(&mut line));
        line.extend([r#","target":""#, ACCESS_LOG, "\""]);
        let extensions = span.extensions();
        let fields = extensions.get::<FormattedFields<Json>>().and_then(|object| object.strip_suffix('}'));
        let fields = fields.unwrap_or("{");
        let comma = if fields.len() > 1 { "," } else { "" };
        for (before, after) in [(r#","span":"#, ""), (r#","spans":["#, "]")] {
            line.extend([before, fields, comma, r#""name":""#, span.name(), "\"}", after]);
        }
        line.push_str("}\n");
        to.write_str(&line)
    }
}

/// Adds fields to an object that is still open.
struct Members<'a>(&'a mut String);

impl Members<'_> {
    fn begin(&mut self, field: &Field) -> &mut String {
        if !self.0.ends_with('{') {
            self.0.push(',');
        }
        push_json(self.0, field.name());
        self.0.push(':');
        self.0
    }
}

impl Visit for Members<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        push_json(self.begin(field), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        let _ = write!(self.begin(field), "{value}");
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        let _ = write!(self.begin(field), "{value}");
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        let _ = write!(self.begin(field), "{value}");
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;
    use tracing::field::Empty;

    use super::*;

    /// The lines of a request, without their times.
    fn logged<S>(subscriber: impl FnOnce(std::fs::File) -> S, path: &str, callers: &[String]) -> Vec<Value>
    where
        S: Subscriber + Send + Sync + 'static,
    {
        let file = tempfile::NamedTempFile::new().unwrap();
        tracing::subscriber::with_default(subscriber(file.reopen().unwrap()), || {
            let span = tracing::info_span!("request", path, method = %path, caller = Empty).entered();
            callers.iter().for_each(|caller| _ = span.record("caller", caller));
            tracing::warn!(path, "meanwhile");
            tracing::info!(target: ACCESS_LOG, status = 200, sent = 7u64, "response sent");
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert!(text.lines().all(|line| line.matches(r#""caller":"#).count() <= 2));
        let without_time = |line| {
            let mut line: Value = serde_json::from_str(line).unwrap();
            humantime::parse_rfc3339(line["timestamp"].take().as_str().unwrap()).unwrap();
            line
        };
        text.lines().map(without_time).collect()
    }

    proptest! {
        #[test]
        fn lines_are_those_of_the_library(path in "(?s).*", callers in prop::collection::vec("(?s).*", 0..3)) {
            let builder = |file| tracing_subscriber::fmt().with_writer(file);
            let ours = logged(|file| builder(file).fmt_fields(Json).event_format(Json).finish(), &path, &callers);
            let theirs = logged(|file| builder(file).json().flatten_event(true).finish(), &path, &callers);
            prop_assert_eq!(ours.len(), 2);
            prop_assert_eq!(ours, theirs);
        }
    }
}
