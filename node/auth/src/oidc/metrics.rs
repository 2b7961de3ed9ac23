//! Metrics for each provider's keys. Providers with static `keys` in the access policy have none.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use trow_raft_types::clock;

use super::OidcVerifier;

impl Collector for OidcVerifier {
    fn encode(&self, mut out: DescriptorEncoder) -> fmt::Result {
        let (now, named) = (clock::now_seconds(), self.0.named.lock().clone());
        let states: Vec<_> =
            named.iter().map(|(name, keys)| ([("issuer", name.as_str())], keys.state())).collect();

        let help = "Valid signing keys of an OIDC provider on this node";
        let mut family = out.encode_descriptor("trow_issuer_keys", help, None, MetricType::Gauge)?;
        for (labels, state) in &states {
            let count =
                state.last_good.as_ref().filter(|it| it.is_valid(now)).map_or(0, |it| it.keys.count());
            family.encode_family(labels)?.encode_gauge(&(count as i64))?;
        }

        let help = "Time since an OIDC provider's keys were fetched; they stay valid for 7 days";
        let mut family =
            out.encode_descriptor("trow_issuer_keys_age_seconds", help, None, MetricType::Gauge)?;
        for (labels, state) in &states {
            if let Some(keys) = &state.last_good {
                family.encode_family(labels)?.encode_gauge(&(keys.age(now) as i64))?;
            }
        }

        let help = "Failed fetches of an OIDC provider's keys";
        let mut family =
            out.encode_descriptor("trow_issuer_fetch_failures", help, None, MetricType::Counter)?;
        for (labels, state) in &states {
            family.encode_family(labels)?.encode_counter::<NoLabelSet, _, u64>(&state.failures, None)?;
        }
        Ok(())
    }
}

impl fmt::Debug for OidcVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issuers").finish_non_exhaustive()
    }
}
