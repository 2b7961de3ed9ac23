//! Events that a sink rejects, and the settings that keep them from being sent.

use trow_api_admin::audit::record::RecordData;

use super::*;
use crate::events::filter::ImageFilter;
use crate::events::queue::{Event, Queue, Slot};
use crate::events::sink::{DeliveryError, Failure, read_token};

/// Delivers the pushes 1 to `through` to a sink that responds with `statuses`. Returns the IDs of all attempts.
async fn attempts(statuses: &[u16], through: u64) -> Vec<String> {
    let (node, mut hook) = (Node::new(), Hook::start(statuses).await);
    node.push(0, through);
    deliver(hook.settings(None), &[Some(&node)], through).await;
    hook.ids()
}

#[tokio::test]
async fn rejected_events_are_set_aside_once_a_later_one_is_accepted_and_are_still_retried() {
    let expected = ["1.0", "1.0", "1.0", "2.0", "1.0", "3.0", "4.0", "1.0", "2.0"];
    assert_eq!(attempts(&[500; 5], 4).await, expected);
}

#[tokio::test]
async fn order_is_kept_if_the_sink_accepts_nothing() {
    let (failing, unavailable) = tokio::join!(attempts(&[500; 6], 3), attempts(&[503; 3], 2));
    assert_eq!(failing, ["1.0", "1.0", "1.0", "2.0", "1.0", "3.0", "1.0", "2.0", "3.0"]);
    assert_eq!(unavailable, ["1.0", "1.0", "1.0", "1.0", "2.0"]);
}

#[test]
fn nothing_is_set_aside_below_the_feature_level_or_beyond_the_limit() {
    let event = || {
        Event::parse(
            r#"{"specversion":"1.0","id":"1","source":"","type":"","time":"","data":{"log_id":1}}"#
                .to_owned(),
        )
        .unwrap()
    };
    let rejection = DeliveryError { why: String::new(), retry_after: None, kind: Failure::Rejected };
    let limit = trow_raft_types::limits::EVENTS_ASIDE_MAX;
    for (keeps_order, aside, expected) in [(false, limit - 1, Some(1)), (false, limit, None), (true, 1, None)]
    {
        let mut queue = Queue::default();
        queue.keeps_order = keeps_order;
        queue.ordered.extend([event(), event()]);
        queue.aside.resize_with(aside, event);
        queue.record_failure(Slot::Ordered(0), &rejection);
        assert_eq!(queue.later_event(), expected);
    }
}

#[tokio::test]
async fn a_sink_that_is_gone_gets_nothing_more_and_keeps_its_position() {
    let (node, mut hook) = (Node::new(), Hook::start(&[200, 410]).await);
    node.push(0, 3);
    let (receiver, position) = (&EventSink::new(hook.settings(None)), &Position::new(0, Events::new()));
    let (trails, meter) = (&trails(&[Some(&node)]), Metrics::default().for_sink("hook"));
    let delivery = Delivery {
        receiver,
        position,
        trails,
        audit: &node.audit,
        meter,
        member_timeout: BOUND,
        can_set_aside: &|| true,
    };
    tokio::time::timeout(BOUND, delivery.run(watch::channel(3).1)).await.unwrap();
    assert_eq!((hook.ids(), position.passed.load(Relaxed)), (vec!["1.0".to_owned(), "2.0".to_owned()], 1));
}

#[tokio::test]
async fn the_bearer_token_and_the_origin_are_sent() {
    let (dir, mut hook) = (tempfile::tempdir().unwrap(), Hook::start(&[]).await);
    let (file, origin) = (dir.path().join("token"), Some("trow.test".parse().unwrap()));
    let receiver =
        EventSink::new(EventSinkSettings { token_file: Some(file.clone()), origin, ..hook.settings(None) });
    assert!(receiver.post("{}").await.is_err(), "an event was sent without its token");
    std::fs::write(&file, "\u{feff}abc\r\n").unwrap();
    receiver.post("{}").await.unwrap();
    let headers = hook.taken().remove(0).0.headers;
    assert_eq!([&headers["authorization"], &headers["webhook-request-origin"]], ["Bearer abc", "trow.test"]);
    std::fs::write(&file, "Bearer abc").unwrap();
    assert!(read_token(&file).unwrap_err().contains("without `Bearer`"));
}

#[test]
fn filters_select_by_tag_type_and_subject() {
    let image = |tag: &'static str, artifact_type: &'static str, subject: &'static str| RecordData {
        tag: tag.into(),
        media_type: "application/vnd.oci.image.manifest.v1+json".into(),
        artifact_type: artifact_type.into(),
        subject: subject.into(),
        ..RecordData::default()
    };
    let images = [
        image("v1", "image", ""),
        image("", "image", ""),
        image("1", "helm", ""),
        image("x.sig", "image", "x"),
    ];
    let (all, list) = (ImageFilter::default, |pattern: &str| vec![pattern.to_owned()]);
    for (filter, expected) in [
        (all(), [true; 4]),
        (ImageFilter { tags: list("*"), ..all() }, [true, false, true, true]),
        (ImageFilter { tags: list("v*"), ..all() }, [true, false, false, false]),
        (ImageFilter { artifact_types: list("hel*"), ..all() }, [false, false, true, false]),
        (ImageFilter { media_types: list("*index*"), ..all() }, [false; 4]),
        (ImageFilter { skip_attachments: true, ..all() }, [true, true, true, false]),
    ] {
        assert_eq!(images.each_ref().map(|image| filter.matches(image)), expected, "{filter:?}");
    }
}
