//! The certificate that this node currently presents to webhook clients.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwapOption;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use time::OffsetDateTime;

use super::leaf::Leaf;
use crate::tls::certificate::WEBHOOK_EXPIRY;

/// The certificate, shared between the listener and the task that renews it.
#[derive(Clone, Debug, Default)]
pub(super) struct ServedCertificate(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    leaf: ArcSwapOption<Leaf>,
    /// The expiry of the issuing CA, in Unix seconds.
    authority_expiry: AtomicI64,
    initialized: AtomicBool,
}

impl ServedCertificate {
    /// Returns the current certificate.
    pub(super) fn leaf(&self) -> Option<Arc<Leaf>> {
        self.0.leaf.load_full()
    }

    /// Starts to serve `leaf`, whose CA expires at `authority_ends`.
    pub(super) fn replace(&self, leaf: Leaf, authority_ends: OffsetDateTime) {
        self.0.authority_expiry.store(authority_ends.unix_timestamp(), Ordering::Relaxed);
        self.0.leaf.store(Some(Arc::new(leaf)));
    }

    /// Returns whether the first attempt to obtain a certificate has finished, successfully or not.
    pub(super) fn is_initialized(&self) -> bool {
        self.0.initialized.load(Ordering::Relaxed)
    }

    pub(super) fn set_initialized(&self) {
        self.0.initialized.store(true, Ordering::Relaxed);
    }

    /// Registers the expiry metrics of the certificate and its CA.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(self.clone()));
    }
}

impl ResolvesServerCert for ServedCertificate {
    /// Without a certificate the handshake fails.
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.leaf.load().as_ref().map(|leaf| Arc::clone(&leaf.certified))
    }
}

impl Collector for ServedCertificate {
    fn encode(&self, mut out: DescriptorEncoder) -> Result<(), fmt::Error> {
        let Some(leaf) = self.leaf() else { return Ok(()) };
        let help = "Unix time when the webhook certificate expires";
        let descriptor = out.encode_descriptor(WEBHOOK_EXPIRY, help, None, MetricType::Gauge)?;
        ConstGauge::new(leaf.not_after.unix_timestamp()).encode(descriptor)?;
        let help = "Unix time when the CA of the webhook certificate expires";
        let name = "trow_webhook_ca_expiry_timestamp_seconds";
        let authority_ends = self.0.authority_expiry.load(Ordering::Relaxed);
        ConstGauge::new(authority_ends).encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)
    }
}
