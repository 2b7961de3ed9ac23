//! How many log lines a peer can cause.

use super::*;

#[test]
fn a_peer_causes_one_line_in_a_period_and_the_next_counts_the_others() {
    let (complaints, began) = (LogLimiter::default(), Instant::now());
    let due = |peer, about, after| complaints.allow_at(NodeId(peer), about, began + after);
    let moment = Duration::from_millis(1);
    assert_eq!(due(1, LogTopic::InvalidRequest, Duration::ZERO), Some(0));
    for count in 1..=500 {
        assert_eq!(due(1, LogTopic::InvalidRequest, moment * count), None);
    }
    assert_eq!(due(2, LogTopic::InvalidRequest, moment), Some(0), "another peer is heard");
    assert_eq!(due(1, LogTopic::Impersonation, moment), Some(0), "and so is another thing");
    assert_eq!(due(1, LogTopic::InvalidRequest, PERIOD - moment), None);
    assert_eq!(due(1, LogTopic::InvalidRequest, PERIOD), Some(501));
    assert_eq!(due(1, LogTopic::InvalidRequest, PERIOD * 2 - moment), None);
    assert_eq!(due(1, LogTopic::InvalidRequest, PERIOD * 2), Some(1));
}

#[test]
fn complaints_of_many_peers_take_bounded_memory() {
    let (complaints, began) = (LogLimiter::default(), Instant::now());
    let written = (0..MAX_LINES as u64 * 3).filter(|peer| {
        let due = complaints.allow_at(NodeId(*peer), LogTopic::InvalidRequest, began);
        due.is_some()
    });
    assert_eq!(written.count(), MAX_LINES);
    assert_eq!(complaints.0.lock().len(), MAX_LINES);
    assert_eq!(complaints.allow_at(NodeId(9999), LogTopic::InvalidRequest, began + PERIOD), Some(0));
    assert_eq!(complaints.0.lock().len(), 1);
}
