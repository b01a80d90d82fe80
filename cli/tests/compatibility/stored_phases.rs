//! In each phase in which 72e94695 can leave a stream, the commands give that release's results.
//!
//! The `README.md` in the release's folder describes the fixtures.

use crate::Release;
use crate::restore::side_topic;
use crate::restore_pair::RestoredPair;
use crate::transcript::assert_transcript;

async fn assert_as_released(fixture: Release) {
    let pair = RestoredPair::restore(fixture).await;
    assert_transcript(fixture, &pair.bed, &pair.folder).await;
    let reverse = side_topic(&pair.bed.topic, "_reverse");
    reverse.delete_with_side_topics().await;
}

#[tokio::test]
async fn a_released_schema_map_and_inventory_deltas_are_applied() {
    assert_as_released(Release("72e94695/mapped")).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_released_stream_still_waits_for_its_clone() {
        assert_as_released(Release("72e94695/awaited")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_preparing_can_be_given_up() {
        assert_as_released(Release("72e94695/preparing")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_pausing_goes_back() {
        assert_as_released(Release("72e94695/pausing")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_abandoning_goes_back() {
        assert_as_released(Release("72e94695/abandoning")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_decided_goes_forward() {
        assert_as_released(Release("72e94695/decided")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_has_resumed_the_clients_is_completed() {
        assert_as_released(Release("72e94695/resumed")).await;
    }

    #[tokio::test]
    async fn a_released_switch_stays_finished_and_teardown_reopens_its_publisher() {
        assert_as_released(Release("72e94695/switched")).await;
    }

    #[tokio::test]
    async fn a_released_switch_stays_finished_and_keeps_its_reverse_stream() {
        assert_as_released(Release("72e94695/reversed")).await;
    }
}
