//! In the states in which 0.4.0 and later releases left a stream, the commands give those
//! releases' results.
//!
//! The `README.md` in each release's folder describes its fixtures.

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
    assert_as_released(Release("0.4.0/mapped")).await;
}

#[tokio::test]
async fn a_released_stream_without_a_registry_is_applied_and_exported() {
    assert_as_released(Release("0.5.0/unregistered")).await;
}

#[tokio::test]
async fn a_stream_that_a_released_cutover_left_active_is_reported_and_torn_down() {
    assert_as_released(Release("0.6.0/cut_over")).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn released_exclusions_still_hide_what_was_renamed() {
        assert_as_released(Release("0.7.0/excluded")).await;
    }

    #[tokio::test]
    async fn the_released_masks_of_a_lone_export_still_hide_what_was_renamed() {
        assert_as_released(Release("0.7.0/masked")).await;
    }

    #[tokio::test]
    async fn released_views_stay_set_aside_and_the_released_function_restores_others() {
        assert_as_released(Release("0.7.0/set_aside")).await;
    }

    #[tokio::test]
    async fn a_released_rehearsal_counts_for_the_cutover() {
        assert_as_released(Release("0.7.0/rehearsed")).await;
    }

    #[tokio::test]
    async fn a_released_export_continues_its_held_table_with_the_stored_lsns_of_changes() {
        assert_as_released(Release("0.6.0/held")).await;
    }

    #[tokio::test]
    async fn a_released_scrub_continues_its_pass_and_keeps_its_accepted_differences() {
        assert_as_released(Release("0.6.0/scrubbing")).await;
    }

    #[tokio::test]
    async fn a_released_end_of_a_stream_refuses_setup_until_teardown() {
        assert_as_released(Release("0.5.0/ended")).await;
    }

    #[tokio::test]
    async fn a_released_export_that_has_moved_continues_on_the_new_server() {
        assert_as_released(Release("0.5.0/moved")).await;
    }

    #[tokio::test]
    async fn a_released_closed_server_is_watched_and_reopened_by_the_switch_back() {
        assert_as_released(Release("0.5.0/closed")).await;
    }

    #[tokio::test]
    async fn a_released_stream_still_waits_for_its_clone() {
        assert_as_released(Release("0.4.0/awaited")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_preparing_can_be_given_up() {
        assert_as_released(Release("0.4.0/preparing")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_pausing_goes_back() {
        assert_as_released(Release("0.4.0/pausing")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_abandoning_goes_back() {
        assert_as_released(Release("0.4.0/abandoning")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_was_decided_goes_forward() {
        assert_as_released(Release("0.4.0/decided")).await;
    }

    #[tokio::test]
    async fn a_released_switch_that_has_resumed_the_clients_is_completed() {
        assert_as_released(Release("0.4.0/resumed")).await;
    }

    #[tokio::test]
    async fn a_released_switch_stays_finished_and_teardown_reopens_its_publisher() {
        assert_as_released(Release("0.4.0/switched")).await;
    }

    #[tokio::test]
    async fn a_released_switch_stays_finished_and_keeps_its_reverse_stream() {
        assert_as_released(Release("0.4.0/reversed")).await;
    }
}
