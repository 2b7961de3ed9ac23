//! The cost of reads and changes in a small state and in a large one, measured in reads of the file.
//!
//! redb caches little or nothing here, so that each page that is read is counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::backends::InMemoryBackend;
use redb::{BackendError, StorageBackend};
use trow_raft_types::{Command, Planted, Tag};

use super::super::prefetch::prefetch;
use super::super::{State, View, file};
use super::bench::{Bench, manifest, put, repo, tag};

/// Memory that counts how often it is read.
#[derive(Debug)]
struct Counting {
    inner: InMemoryBackend,
    reads: Arc<AtomicU64>,
}

impl StorageBackend for Counting {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.inner.read(offset, out)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.inner.set_len(len)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        self.inner.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)
    }
}

/// A repository `r` with this many tags of one manifest, and the counter of reads.
fn repository(tags: usize) -> (Bench, Arc<AtomicU64>) {
    let reads = Arc::new(AtomicU64::new(0));
    let backend = Counting { inner: InMemoryBackend::new(), reads: reads.clone() };
    let state = State::from_database(file::with_backend(backend, 0).unwrap(), Planted::NONE).unwrap();
    let mut bench = Bench::born_in(state, 1, 1);
    let names: Vec<String> = (0..tags).map(name).collect();
    for some in names.chunks(1000) {
        let some: Vec<&str> = some.iter().map(String::as_str).collect();
        bench.done(put("r", &manifest("m", &[], &[]), &some));
    }
    // Rows in memory cost no read of the file.
    bench.state.checkpoint().unwrap();
    (bench, reads)
}

fn name(number: usize) -> String {
    format!("t{number:06}")
}

/// How many reads `work` takes on a new view.
fn reads(bench: &Bench, counter: &AtomicU64, work: impl FnOnce(&View)) -> u64 {
    let view = bench.view();
    let before = counter.load(Ordering::Relaxed);
    work(&view);
    counter.load(Ordering::Relaxed) - before
}

/// Reads what the handler for a list of tags reads.
fn page(after: usize) -> impl FnOnce(&View) {
    move |view| {
        assert!(view.repo_exists(&repo("r")).unwrap());
        let found = view.tags(&repo("r"), Some(&name(after)), 101).unwrap();
        let expected: Vec<Tag> = (after + 1..=after + 101).map(|number| tag(&name(number))).collect();
        assert_eq!(found, expected);
    }
}

#[test]
fn a_page_of_tags_costs_what_the_page_costs_in_a_repository_of_100_000() {
    let (few, few_reads) = repository(1_000);
    let (many, many_reads) = repository(100_000);
    let of_few = reads(&few, &few_reads, page(500));
    for after in [0, 50_000, 99_800] {
        let of_many = reads(&many, &many_reads, page(after));
        // The trees are deeper by a level or two, and a page may begin in mid-leaf.
        assert!(of_many <= of_few + 8, "{of_many} reads after {after}, {of_few} among few");
    }
    // A check of the counter: all tags cost a hundred times as much as a hundredth of them.
    let all = |count: usize| {
        move |view: &View| assert_eq!(view.tags(&repo("r"), None, count).unwrap().len(), count)
    };
    let (of_few, of_many) = (reads(&few, &few_reads, all(1_000)), reads(&many, &many_reads, all(100_000)));
    assert!(of_many > 50 * of_few, "{of_many} reads of all, {of_few} of few");
}

#[test]
fn one_tag_costs_a_way_down_the_tree_however_many_there_are() {
    let (few, few_reads) = repository(1_000);
    let (many, many_reads) = repository(20_000);
    let one = |number: usize| {
        move |view: &View| assert!(view.tag(&repo("r"), &tag(&name(number))).unwrap().is_some())
    };
    let (of_few, of_many) = (reads(&few, &few_reads, one(500)), reads(&many, &many_reads, one(15_000)));
    assert!(of_many <= of_few + 3, "{of_many} reads among many, {of_few} among few");
}

/// The new manifest of this number, under a tag of its own.
fn new_manifest(number: usize) -> Command {
    put("r", &manifest(&format!("m{number}"), &[], &[]), &[&name(number)])
}

#[test]
fn what_was_looked_for_ahead_is_not_read_from_the_file_by_apply() {
    let counter = Arc::new(AtomicU64::new(0));
    let backend = Counting { inner: InMemoryBackend::new(), reads: counter.clone() };
    // The cache has room for some pages, but not for all.
    let state = State::from_database(file::with_backend(backend, 512 << 10).unwrap(), Planted::NONE).unwrap();
    let mut bench = Bench::born_in(state, 1, 1);
    let before: Vec<_> = (0..4_000).map(|number| bench.entry(new_manifest(number))).collect();
    bench.state.apply(&before).unwrap();
    bench.state.checkpoint().unwrap();
    let mut cost = |numbers: std::ops::Range<usize>, ahead: bool| {
        let mut reads = 0;
        for number in numbers {
            // Other rows are read in between, so that nothing is in memory by chance.
            bench.state.view().unwrap().tags(&repo("r"), None, 4_000).unwrap();
            for other in 0..400 {
                let digest = manifest(&format!("m{}", other * 10), &[], &[]).digest;
                bench.state.view().unwrap().body(&digest).unwrap().unwrap();
            }
            let command = new_manifest(number);
            if ahead {
                prefetch(&bench.state.view().unwrap(), &command).unwrap();
            }
            let before = counter.load(Ordering::Relaxed);
            bench.done(command);
            reads += counter.load(Ordering::Relaxed) - before;
        }
        reads
    };
    let (without, with) = (cost(10_000..10_020, false), cost(10_020..10_040, true));
    assert!(with + 10 <= without, "{with} reads for 20 manifests that were looked for, {without} for others");
}
