//! The line of a pull. It is the text of a [`Line`](super::line::Line), put together without serde, since pulls are
//! nearly all lines.
//!
//! Always holds: both ways give the same bytes. A field that pulls gain must be added here too.

use std::fmt::Write as _;

use trow_raft_types::ClusterId;

use super::line::{Data, kind, push_timestamp};
use crate::text::push_json;

/// With its newline. `time` is in milliseconds since 1970.
pub(super) fn write(cluster: ClusterId, id: u64, time: u64, data: &Data<'_>) -> String {
    let mut line = String::with_capacity(640);
    let _ = write!(line, r#"{{"specversion":"1.0","id":"{id:016x}","source":"/trow/{cluster}","type":""#);
    line.extend([kind::PULLED, r#"","time":""#]);
    push_timestamp(&mut line, time);
    line.push('"');
    if let Some(image) = data.image_name() {
        line.push_str(r#","subject":"#);
        push_json(&mut line, &image);
    }
    line.push_str(r#","data":{"#);
    let fields = [
        (r#""who":"#, &data.who),
        (r#""from":"#, &data.from),
        (r#""agent":"#, &data.agent),
        (r#""node":"#, &data.node),
        (r#""request":"#, &data.request),
        (r#""outcome":"#, &data.outcome),
        (r#""registry":"#, &data.registry),
        (r#""repository":"#, &data.repository),
        (r#""tag":"#, &data.tag),
        (r#""digest":"#, &data.digest),
    ];
    let mut comma = "";
    for (name, text) in fields.into_iter().filter(|(_, text)| !text.is_empty()) {
        line.extend([std::mem::replace(&mut comma, ","), name]);
        push_json(&mut line, text);
    }
    line.push_str("}}\n");
    line
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::audit::line::Line;

    proptest! {
        #[test]
        fn it_is_the_text_of_a_line(
            (cluster, id, time) in any::<(u64, u64, u64)>(),
            texts in prop::array::uniform10("(?s)|[a-z/:]{1,9}|.{1,9}|[\\x00-\\x7f]{1,9}"),
        ) {
            let [who, from, agent, node, request, outcome, registry, repository, tag, digest] = texts.map(Into::into);
            let data = Data { who, from, agent, node, request, outcome, registry, repository, tag, digest, ..Data::default() };
            let line = Line::new(ClusterId(cluster), format!("{id:016x}"), kind::PULLED, time, data.clone());
            prop_assert_eq!(write(ClusterId(cluster), id, time, &data), line.about_image().to_json() + "\n");
        }
    }
}
