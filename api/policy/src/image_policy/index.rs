//! An index that finds the highest-priority rule that matches an image.
//!
//! Patterns are stored in a trie of segments. Literal segments are looked up in a map. Segments with `*` are
//! looked up by the text before the first `*` and after the last. Only near matches are compared individually.

use std::collections::{HashMap, HashSet};

use super::pattern::{Glob, ImagePattern, Segment};

/// A trie of patterns. Each rule is identified by its rank, and the lowest rank wins.
#[derive(Clone, Debug)]
pub(super) struct Index {
    /// The nodes of the trie. The first is the root.
    branches: Vec<Branch>,
}

/// A trie node: the patterns that start with the same segments.
#[derive(Clone, Debug, Default)]
struct Branch {
    next: GlobMap<usize>,
    /// The branch after `**`.
    any: Option<usize>,
    /// The ranks of the patterns that end here, with and without a tag.
    tagged: GlobMap<Vec<usize>>,
    untagged: Vec<usize>,
}

/// A map keyed by globs, which finds the values of all globs that match a string.
#[derive(Clone, Debug)]
pub(super) struct GlobMap<T> {
    literal: HashMap<Box<str>, T>,
    /// The globs that contain `*`, grouped by the lengths of their literal prefix and suffix.
    shapes: Vec<((usize, usize), GlobsByAffix<T>)>,
}

/// Globs keyed by their literal prefix (before the first `*`) and suffix (after the last).
type GlobsByAffix<T> = HashMap<(Box<str>, Box<str>), Vec<(Glob, T)>>;

impl<T> Default for GlobMap<T> {
    fn default() -> Self {
        GlobMap { literal: HashMap::new(), shapes: Vec::new() }
    }
}

impl<T> GlobMap<T> {
    /// Returns the value for `glob`, inserting the result of `make` if there is none.
    pub(super) fn entry(&mut self, glob: &Glob, make: impl FnOnce() -> T) -> &mut T {
        let text = glob.as_str();
        let (Some((begin, _)), Some((_, end))) = (text.split_once('*'), text.rsplit_once('*')) else {
            return self.literal.entry(text.into()).or_insert_with(make);
        };
        let shape = (begin.len(), end.len());
        let at = self.shapes.iter().position(|(known, _)| *known == shape).unwrap_or_else(|| {
            self.shapes.push((shape, HashMap::new()));
            self.shapes.len() - 1
        });
        let alike = self.shapes[at].1.entry((begin.into(), end.into())).or_default();
        let at = alike.iter().position(|(known, _)| known == glob).unwrap_or_else(|| {
            alike.push((glob.clone(), make()));
            alike.len() - 1
        });
        &mut alike[at].1
    }

    /// Returns the values of all globs that match `text`. Adds the number of lookups and comparisons to `steps`.
    pub(super) fn matching<'g>(&'g self, text: &str, steps: &mut usize) -> Vec<&'g T> {
        *steps += 1 + self.shapes.len();
        let mut found: Vec<&T> = self.literal.get(text).into_iter().collect();
        for ((begin, end), alike) in &self.shapes {
            let Some(rest) = text.len().checked_sub(*end) else { continue };
            let (Some(begin), Some(end)) = (text.get(..*begin), text.get(rest..)) else { continue };
            let Some(alike) = alike.get(&(begin.into(), end.into())) else { continue };
            *steps += alike.len();
            found.extend(alike.iter().filter(|(glob, _)| glob.matches(text)).map(|(_, has)| has));
        }
        found
    }
}

impl Index {
    /// Builds an index from patterns that are sorted by rank.
    pub(super) fn new<'p>(ranked: impl Iterator<Item = &'p ImagePattern>) -> Index {
        let mut index = Index { branches: vec![Branch::default()] };
        for (rank, pattern) in ranked.enumerate() {
            let at = pattern.segments().iter().fold(0, |at, segment| index.step(at, segment));
            let branch = &mut index.branches[at];
            match pattern.tag() {
                Some(tag) => branch.tagged.entry(tag, Vec::new).push(rank),
                None => branch.untagged.push(rank),
            }
        }
        index
    }

    fn step(&mut self, at: usize, segment: &Segment) -> usize {
        let new = self.branches.len();
        let branch = &mut self.branches[at];
        let next = match segment {
            Segment::Any => *branch.any.get_or_insert(new),
            Segment::One(glob) => *branch.next.entry(glob, || new),
        };
        if next == new {
            self.branches.push(Branch::default());
        }
        next
    }

    /// Returns the lowest rank of any pattern that matches `segments` and `tag`.
    pub(super) fn find(&self, segments: &[&str], tag: Option<&str>) -> Option<usize> {
        self.search(segments, tag).best
    }

    fn search<'i>(&'i self, segments: &'i [&'i str], tag: Option<&'i str>) -> Search<'i> {
        let mut search = Search { index: self, segments, tag, best: None, seen: HashSet::new(), steps: 0 };
        search.branch(0, 0);
        search
    }
}

struct Search<'i> {
    index: &'i Index,
    segments: &'i [&'i str],
    tag: Option<&'i str>,
    best: Option<usize>,
    /// The visited pairs of a branch after `**` and a segment index. Several paths can lead to the same pair.
    seen: HashSet<(usize, usize)>,
    steps: usize,
}

impl Search<'_> {
    /// Searches the subtree of a branch that matched all segments before `at`.
    fn branch(&mut self, branch: usize, at: usize) {
        self.steps += 1;
        let here = &self.index.branches[branch];
        let Some(segment) = self.segments.get(at) else {
            return self.end(branch);
        };
        for next in here.next.matching(segment, &mut self.steps) {
            self.branch(*next, at + 1);
        }
        let Some(any) = here.any else { return };
        // A trailing `**` requires at least one segment, and one remains here.
        self.end(any);
        for after in at..self.segments.len() {
            if self.seen.insert((any, after)) {
                self.branch(any, after);
            }
        }
    }

    fn end(&mut self, branch: usize) {
        let here = &self.index.branches[branch];
        let tagged = self.tag.map(|tag| here.tagged.matching(tag, &mut self.steps)).unwrap_or_default();
        let first = tagged.iter().flat_map(|ranks| ranks.first()).chain(here.untagged.first()).min();
        self.best = self.best.into_iter().chain(first.copied()).min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(texts: impl IntoIterator<Item = String>) -> Vec<ImagePattern> {
        let mut patterns: Vec<ImagePattern> = texts.into_iter().map(|text| text.parse().unwrap()).collect();
        patterns.sort_by_cached_key(ImagePattern::rank);
        patterns
    }

    /// The work for a decision, counted in comparisons.
    #[test]
    fn a_thousand_rules_are_not_looked_at_one_by_one() {
        let shapes: [fn(usize) -> String; 6] = [
            |n| format!("registry-{n}.example/**"),
            |n| format!("quay.io/team-{n}/**"),
            |n| format!("docker.io/library/app-{n}-*"),
            |n| format!("*-{n}.example/**"),
            |n| format!("quay.io/acme/app:v{n}.*"),
            |n| format!("**/tail-{n}"),
        ];
        for shape in shapes {
            let patterns = patterns((0..1000).map(shape));
            let index = Index::new(patterns.iter());
            for name in [
                "registry-7.example/a",
                "quay.io/team-7/a/b",
                "docker.io/library/app-7-x",
                "x-7.example/a",
                "quay.io/acme/app",
                "a.io/b/tail-7",
            ] {
                let segments: Vec<&str> = name.split('/').collect();
                let search = index.search(&segments, Some("v7.1"));
                let by_looking = patterns.iter().position(|pattern| {
                    let tagged = pattern.tag().is_none_or(|tag| tag.matches("v7.1"));
                    let path = pattern.text().split(":v").next().unwrap_or_default();
                    tagged && path.parse::<trow_api_spec::pattern::Pattern>().unwrap().matches(name)
                });
                assert_eq!(search.best, by_looking, "{} {name}", shape(0));
                assert!(search.steps < 60, "{} {name}: {}", shape(0), search.steps);
            }
        }
    }

    #[test]
    fn many_ways_through_a_pattern_are_gone_once() {
        let texts = (1..60).map(|stars| format!("{}/z", vec!["**/a"; stars].join("/")));
        let patterns = patterns(texts);
        let index = Index::new(patterns.iter());
        let name = vec!["a"; 120];
        let search = index.search(&name, None);
        assert_eq!(search.best, None);
        assert!(search.steps < 100_000, "{}", search.steps);
    }
}
