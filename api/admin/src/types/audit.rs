//! The documents of `audit?count_by=…` and `audit?order=newest`. Times are RFC 3339.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET audit?count_by=…`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CountsDocument {
    /// The most frequent first.
    pub counts: Vec<CountDocument>,
    /// How many events are in none of them, because there are too many names.
    pub others: u64,
    /// Why lines may be missing.
    pub gaps: Vec<GapDocument>,
    /// False if the time ran out, and the newest lines are not counted.
    pub complete: bool,
}

/// How often something happened.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CountDocument {
    /// The caller, repository or type; empty for lines that have none.
    pub key: String,
    /// Repeats are included.
    pub count: u64,
    /// When it last did.
    pub last: String,
}

/// Something that the trail lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GapDocument {
    /// When that was last noted.
    pub time: String,
    /// The node whose lines are missing; null if it is about all.
    pub node: Option<String>,
    /// Why.
    pub reason: String,
}

/// `GET audit?order=newest`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct EventsDocument {
    /// Lines of the trail, the newest first, without gaps.
    pub events: Vec<serde_json::Value>,
    /// The value of `after` for older ones, of which there may be none; null if there are certainly none.
    pub next: Option<String>,
    /// Why lines may be missing in the time that was searched.
    pub gaps: Vec<GapDocument>,
    /// False if the time ran out before the page was full.
    pub complete: bool,
}
