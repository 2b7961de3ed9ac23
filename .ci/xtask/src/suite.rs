//! The test suites: which tests they contain, and at what size.
//!
//! The constants are [nextest filtersets](https://nexte.st/docs/filtersets/).

use std::ffi::OsStr;
use std::thread;

use crate::shard::Shard;

/// The tests that start a Kubernetes cluster.
const KUBERNETES: &str = "binary(kubernetes) | binary(kubernetes_e2e)";

/// The system tests that CI runs for every commit: the harness's unit tests, the chart, checks of the docs, and
/// scenarios for the main guarantees.
const CORE: &str = "
    package(chaos-tests) & (
        kind(lib) | binary(chart)
        | test(/^(clients::documented|observability::pages)::/)
        | test(/^(admission::copies|pull_through::names|pull_through::warm|replication::model)::/)
        | test(/^(conformance|fsync|growth|kills|no_quorum|pauses)::/)
        | test(=power_cut::a_power_cut_of_all_nodes_under_load_loses_nothing_acknowledged)
    )";

/// Tests outside `chaos-tests` that need root, strace or docker-registry.
const NEED_TOOLS: &str = "
    package(trow-raft-consensus) & test(/^tests::full_disk::/)
    | package(trow-blobs) & test(/^store::tests::crash::/)
    | test(=store::tests::a_full_disk_refuses_writes_serves_reads_and_recovers)
    | test(=store::tests::a_push_takes_the_space_of_a_copy_that_is_being_read)
    | test(=close::tests::nobody_is_connected_who_is_not_accepted)
    | test(=upstream::tests::without_rules_it_answers_as_docker_registry_does)";

/// Tests outside `chaos-tests` that are too slow for the default suite.
const SLOW: &str = "
    package(trow-blobs) & test(/^(simulation|store::tests::large)::/) | test(/^schedules::c7_/)
    | test(=run::tests::pods_found_a_cluster_and_those_that_are_scaled_away_leave_it)
    | binary_id(trow::blobs)
    | binary_id(trow::program) & test(/^(moved|webhook)::/)";

/// The scenarios that run the oldest supported version, which takes minutes to build.
pub const NEED_OLDEST: &str = "
    test(=failover::a_page_stays_right_while_a_node_without_a_console_answers_in_turn)
    | test(=clients::docker::docker_pushes_once_the_last_node_of_the_oldest_version_is_upgraded)
    | test(=clients::users::every_client_logs_in_while_most_nodes_are_of_the_released_version)
    | test(=reclaim::space::garbage_of_the_released_version_gets_a_full_grace_after_the_upgrade)
    | test(=released::upgraded::a_single_node_is_upgraded_with_all_that_it_has)
    | test(=released::upgraded::three_nodes_are_upgraded_one_by_one_under_load_and_lose_nothing)
    | test(=rollout::a_node_caches_beside_the_oldest_version_which_deletes_its_copies_on_rollback)
    | test(=scrub::blobs::a_node_heals_from_the_released_version_which_then_opens_its_directory)";

/// Slow scenarios whose behavior other tests cover, and the rehearsal of the release run.
const REDUNDANT: &str = "
    package(chaos-tests) & test(/^(placement|release_run)::/)
    | test(=clients::users::every_client_logs_in_to_pull_where_nobody_else_may)
    | test(/^clients::users::every_client_is_held_to_the_rules_/)
    | test(=pull_through::in_use::images_in_use_are_complete_after_forty_days_without_a_pull)
    | test(=rolling::planned_stops_of_five_nodes_are_silent)";

/// The table of partial failures, except for the rows that the system suite keeps.
const PARTIAL_FAILURES: &str = "
    package(chaos-tests) & test(/^partial_failures::no_request_fails_/)
    - test(/_if_a_follower::(loses_its_egress|cannot_connect_to_the_first_peer)$/)
    - test(/_if_the_leader::is_an_hour_ahead$/)";

/// Tests whose subject is elapsed time.
const TIMED: &str = "
    test(=replica_counts::tests::asking_takes_less_than_a_second_whatever_there_is)
    | test(=tests::takeover::a_node_that_hangs_is_waited_for_two_seconds)
    | test(=trust::keyless::a_review_of_a_verified_image_is_fast_on_every_node)";

/// A test suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// Quick tests that need neither root nor optional tools.
    Default,
    /// The part of [`Suite::System`] that CI runs for every commit.
    Core,
    /// The scenarios, and other tests that are slow or need tools.
    System,
    /// The tests on a Kubernetes cluster.
    Kubernetes,
    /// Every scenario at full size against the release build, and the tests that CI does not run.
    Release,
}

impl Suite {
    /// The suite with this name.
    pub fn named(name: &OsStr) -> Option<Self> {
        [Suite::Default, Suite::Core, Suite::System, Suite::Kubernetes, Suite::Release]
            .into_iter()
            .find(|suite| name == suite.name())
    }

    /// Its name, which is also the name of its profile in `.ci/nextest.toml`.
    pub fn name(self) -> &'static str {
        match self {
            Suite::Default => "default",
            Suite::Core => "core",
            Suite::System => "system",
            Suite::Kubernetes => "kubernetes",
            Suite::Release => "release",
        }
    }

    /// Its tests. Each test is in exactly one of the default, system and Kubernetes suites, or only in the release suite.
    pub fn filter(self) -> String {
        let release_only = format!("({NEED_OLDEST}) | ({REDUNDANT}) | ({PARTIAL_FAILURES}) | ({TIMED})");
        let slow = format!("package(chaos-tests) | ({NEED_TOOLS}) | ({SLOW})");
        match self {
            Suite::Default => format!("all() - ({slow}) - ({release_only})"),
            Suite::Core => format!("({}) & ({CORE})", Suite::System.filter()),
            Suite::System => format!("({slow}) - ({KUBERNETES}) - ({release_only})"),
            Suite::Kubernetes => format!("({KUBERNETES}) - ({release_only})"),
            Suite::Release => format!("(package(chaos-tests) & kind(test)) | ({release_only})"),
        }
    }

    /// The value of nextest's `--partition` for one of its shards.
    pub fn partition(self, shard: Shard) -> String {
        match self {
            // There are too few of these tests for a hash to spread them evenly.
            Suite::Kubernetes => format!("slice:{shard}"),
            // A test stays in its shard when others are added, removed or filtered out.
            _ => format!("hash:{shard}"),
        }
    }

    /// Environment variables that size the scenarios. `chaos-tests/README.md` describes them.
    pub fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Suite::Default | Suite::Kubernetes => &[("TROW_CHECK_TIMES", "0")],
            Suite::Core | Suite::System => {
                &[("TROW_CHECK_TIMES", "0"), ("TROW_KILLS", "1"), ("TROW_UPLOAD_MIB", "2")]
            }
            Suite::Release => &[
                ("TROW_CONFORMANCE", "all"),
                ("TROW_FULL_SIZE", "1"),
                ("TROW_KILLS", "40"),
                ("TROW_LAYER_MIB", "1024"),
                ("TROW_MANIFESTS", "20000"),
                ("TROW_MEMORY_MIB", "512"),
                ("TROW_REPLACED", "500"),
                ("TROW_ROLLING_OPS", "10000"),
                ("TROW_RUNS", "40"),
                ("TROW_UPLOAD_MIB", "64"),
            ],
        }
    }

    /// How many tests run at a time. Many wait for timers or the disk, so this can exceed the number of cores.
    pub fn threads(self) -> usize {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        match self {
            Suite::Default => cores + 4,
            Suite::Core | Suite::System => cores / 2 + 2,
            Suite::Kubernetes | Suite::Release => 1,
        }
    }
}
