//! What a node makes of the API's answers, and of none.

use super::*;

#[tokio::test]
async fn an_api_that_is_silent_is_noted_until_it_answers_again() {
    let api = FakeApi::start().await;
    let node = Kubernetes::of_fake(&api, 0);
    let silent = || node.api.reachability().unreachable_since();
    assert!(node.get_scale().await.unwrap_err().is_not_found());
    assert_eq!(silent(), 0, "a refusal is an answer");
    api.scale(0, 3);
    assert_eq!(
        node.get_scale().await.unwrap(),
        Scale { start: 0, replicas: 3, is_deleted: false, keeps_pods: false }
    );
    api.refuse_all(Some(503));
    assert!(node.get_scale().await.unwrap_err().is_transient());
    assert_eq!(silent(), 0);
    api.hang_up(true);
    assert!(matches!(node.get_scale().await, Err(ApiError::Unreachable(_))));
    let since = silent();
    assert!(since > 0);
    assert!(node.get_scale_within(Duration::from_millis(300)).await.is_err());
    assert_eq!(silent(), since, "the first question counts");
    api.hang_up(false);
    api.refuse_all(None);
    assert!(node.get_scale().await.is_ok());
    assert_eq!(silent(), 0);
}

#[tokio::test]
async fn only_errors_that_would_affect_any_request_are_failures_of_the_api() {
    let api = FakeApi::start().await;
    let node = Kubernetes::of_fake(&api, 0);
    for (code, is_failure) in
        [(401, true), (403, false), (500, true), (404, false), (502, true), (409, false)]
    {
        api.refuse_all(Some(code));
        assert!(node.get_scale().await.is_err());
        assert_eq!(node.api_failure().is_some(), is_failure, "{code}");
    }
}
