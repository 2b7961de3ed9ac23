//! Queries of the audit log.

use schemars::JsonSchema;
use serde::Serialize;

use crate::audit::record::AuditRecord;
use crate::endpoint::{Access, Either, Empty, Json, JsonLines, endpoint};
use crate::types::audit::{AuditCounts, AuditEventList, AuditResult};

/// Queries the audit log.
///
/// The response has one record per line, and may have empty lines.
/// With `count_by` or `order`, it is a single JSON object instead.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct QueryAudit {
    /// A duration such as `24h`, which is the default, or a time in UTC such as `2026-12-18T18:00:00Z`.
    pub since: Option<String>,
    /// The actor. `*` matches any text.
    pub who: Option<String>,
    /// A repository pattern, such as `shop/**`.
    pub repo: Option<String>,
    /// A record type, such as `image.pushed` or `login.*`. Can be repeated.
    #[serde(rename = "type", default)]
    pub types: Vec<String>,
    /// Keep the connection open and stream new records.
    #[serde(default)]
    pub follow: bool,
    /// Count the records by this field.
    pub count_by: Option<CountBy>,
    /// Return a page of records in this order.
    pub order: Option<AuditOrder>,
    /// The page size. The default is 100, and the maximum is 1,000.
    pub n: Option<usize>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}
endpoint!(QueryAudit: GET "audit", Access::AUDIT, Empty => Either<JsonLines<AuditRecord<'static>>, Json<AuditResult>>);

/// A field by which audit records are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum CountBy {
    /// The actor.
    Who,
    /// The repository.
    Repository,
    /// The record type.
    Type,
}

/// The order of a page of audit records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum AuditOrder {
    /// Newest first.
    Newest,
}

/// [`QueryAudit`] with `count_by`, which determines the response type.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CountAudit(QueryAudit);
endpoint!(CountAudit: GET "audit", Access::AUDIT, Empty => Json<AuditCounts>);

/// [`QueryAudit`] with `order=newest`, which determines the response type.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct PageAudit(QueryAudit);
endpoint!(PageAudit: GET "audit", Access::AUDIT, Empty => Json<AuditEventList>);

impl QueryAudit {
    /// Returns a query for the given record types.
    pub fn of_types(types: &[&str]) -> QueryAudit {
        QueryAudit { types: types.iter().map(ToString::to_string).collect(), ..QueryAudit::default() }
    }

    /// Returns a request that counts the matching records.
    pub fn count(self, by: CountBy) -> CountAudit {
        CountAudit(QueryAudit { count_by: Some(by), ..self })
    }

    /// Returns a request for the `n` newest matching records.
    pub fn newest(self, n: usize) -> PageAudit {
        PageAudit(QueryAudit { order: Some(AuditOrder::Newest), n: Some(n), ..self })
    }
}

impl std::str::FromStr for CountBy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "who" => Ok(CountBy::Who),
            "repository" => Ok(CountBy::Repository),
            "type" => Ok(CountBy::Type),
            _ => Err("expected who, repository or type"),
        }
    }
}
