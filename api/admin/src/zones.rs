//! Checks whether the members span enough zones for the replicas of a blob to fail independently.

use std::collections::BTreeMap;
use std::fmt;

use trow_raft_state::{StateError, View};

use crate::types::finding::Finding;

/// The zones that may contain several replicas of one blob, with the names of their members.
#[derive(Debug, PartialEq, Eq)]
pub struct SharedZones(BTreeMap<String, Vec<String>>);

impl SharedZones {
    /// Finds the shared zones among members given as (name, zone). Returns `None` if there is a zone for each
    /// replica. A member without a zone counts as its own zone.
    pub fn from_members<'m>(
        members: impl Iterator<Item = (&'m str, &'m str)>,
        factor: u32,
    ) -> Option<SharedZones> {
        let mut zones: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, zone) in members {
            zones.entry(zone.to_owned()).or_default().push(name.to_owned());
        }
        let count = zones.remove("").map_or(0, |names| names.len()) + zones.len();
        zones.retain(|_, names| names.len() > 1);
        zones.values_mut().for_each(|names| names.sort());
        (count < factor as usize && !zones.is_empty()).then_some(SharedZones(zones))
    }

    /// Finds the shared zones among the members in `view`.
    pub fn from_view(view: &View) -> Result<Option<SharedZones>, StateError> {
        let members = view.members()?;
        Ok(SharedZones::from_members(members.iter().map(|member| (&*member.name, &*member.zone)), view.rf()?))
    }

    /// Returns the warning for the cluster status.
    pub(crate) fn warning(&self) -> Finding {
        let shared: String =
            self.0.iter().map(|(zone, names)| format!("{} share {zone}; ", names.join(", "))).collect();
        let text = format!("{shared}a single failure there affects several replicas");
        Finding::warning("shared_zone", text, "in production, spread the nodes out")
    }

    /// Returns the number of shared zones.
    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

impl fmt::Display for SharedZones {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.warning().with_action())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sharing_a_zone_matters_only_where_there_are_fewer_zones_than_copies() {
        let shared = |zones: &[&'static str]| {
            SharedZones::from_members(["n1", "n2", "n3", "n4"].into_iter().zip(zones.iter().copied()), 3)
        };
        for zones in [&["a"][..], &["a", "b", "c"], &["a", "a", "b", "c"], &["", "", ""], &["a", "a", "", ""]]
        {
            assert_eq!(shared(zones), None, "{zones:?}");
        }
        assert!(
            shared(&["a", "b", "a"]).unwrap().to_string().starts_with("n1, n3 share a; a single failure")
        );
        assert_eq!(shared(&["a", "b", "a", "b"]).unwrap().count(), 2);
    }
}
