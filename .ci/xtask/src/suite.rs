//! The three test suites: which tests they contain, and at what size.
//!
//! The constants are [nextest filtersets](https://nexte.st/docs/filtersets/).

use std::ffi::OsStr;
use std::thread;

/// The integration tests of `chaos-tests`.
const SCENARIOS: &str = "package(chaos-tests) & kind(test)";

/// The scenarios in the default suite: checks of the docs, and a few with three nodes.
const QUICK_SCENARIOS: &str = "
    test(/^(clients::documented|observability::pages)::/)
    | test(=the_table_of_values_is_made_from_their_comments)
    | test(=alerts_and_dashboard_are_those_of_the_documentation)
    | test(=the_kubernetes_object_takes_the_language_of_policies)
    | test(=the_version_is_that_of_the_program)
    | test(/^(growth|kills|pull_through::names|pull_through::warm|admission::copies|replication::model)::/)";

/// Other tests that need root, strace or docker-registry.
const NEED_TOOLS: &str = "
    package(trow-raft-consensus) & test(/^tests::full_disk::/)
    | package(trow-blobs) & test(/^store::tests::crash::/)
    | test(=store::tests::a_full_disk_refuses_writes_serves_reads_and_recovers)
    | test(=store::tests::a_push_takes_the_space_of_a_copy_that_is_being_read)
    | test(=close::tests::nobody_is_connected_who_is_not_accepted)
    | test(=upstream::tests::without_rules_it_answers_as_docker_registry_does)";

/// Other tests that are too slow for the default suite.
const SLOW: &str = "
    package(trow-blobs) & test(/^(simulation|store::tests::large)::/) | test(/^schedules::c7_/)
    | test(=run::tests::pods_found_a_cluster_and_those_that_are_scaled_away_leave_it)
    | binary_id(trow::blobs)
    | binary_id(trow::program) & test(/^(moved|webhook)::/)";

/// The Kubernetes end-to-end tests, the rehearsal of the release run, and unit tests whose subject is elapsed time.
const RELEASE_ONLY: &str = "
    binary(kubernetes_e2e)
    | package(chaos-tests) & test(/^release_run::/)
    | test(=replica_counts::tests::asking_takes_less_than_a_second_whatever_there_is)
    | test(=tests::takeover::a_node_that_hangs_is_waited_for_two_seconds)";

/// A test suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// Quick tests that need neither root nor optional tools.
    Default,
    /// All other tests that CI runs.
    System,
    /// Every scenario at full size, and the tests that CI does not run.
    Release,
}

impl Suite {
    /// The suite with this name.
    pub fn named(name: &OsStr) -> Option<Self> {
        [Suite::Default, Suite::System, Suite::Release].into_iter().find(|suite| name == suite.name())
    }

    /// Its name, which is also the name of its profile in `.ci/nextest.toml`.
    pub fn name(self) -> &'static str {
        match self {
            Suite::Default => "default",
            Suite::System => "system",
            Suite::Release => "release",
        }
    }

    /// Its tests. The first two filters are complements, so every test is in a suite.
    pub fn filter(self) -> String {
        let system = format!("(({SCENARIOS}) - ({QUICK_SCENARIOS})) | ({NEED_TOOLS}) | ({SLOW})");
        match self {
            Suite::Default => format!("all() - ({system}) - ({RELEASE_ONLY})"),
            Suite::System => format!("({system}) - ({RELEASE_ONLY})"),
            Suite::Release => format!("({SCENARIOS}) | ({RELEASE_ONLY})"),
        }
    }

    /// Environment variables that size the scenarios. `chaos-tests/README.md` describes them.
    pub fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Suite::Default => &[("TROW_CHECK_TIMES", "0")],
            Suite::System => &[("TROW_CHECK_TIMES", "0"), ("TROW_KILLS", "1"), ("TROW_UPLOAD_MIB", "2")],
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
            Suite::System => cores / 2 + 2,
            Suite::Release => 1,
        }
    }
}
