//! A policy, and an image whose signature was verified and then deleted.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chaos_tests::cluster::Cluster;
use chaos_tests::image::MANIFEST;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, SigningKey as _};
use serde_json::json;
use trow_raft_types::{Algorithm, Digest};

use super::review::Hooks;
use super::write::OURS;
use super::writer::{Writer, digest, text};

/// Returns the image whose signature is verified and then deleted.
pub fn image_with_deleted_signature() -> String {
    format!("{OURS}/team/signed:v1")
}

impl Writer {
    /// Writes an image policy, and an image whose signature is verified and then deleted.
    pub async fn admission(&mut self, cluster: &mut Cluster) -> Result<()> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut policy = json!({
            "version": 1, "default": "deny", "keys": { "release": key.public_key_pem() },
            "allow": [
                { "image": "quay.io/tools/**" },
                { "image": "ghcr.io/acme/**" },
                { "image": format!("{OURS}/team/*"), "signedBy": ["release"] },
            ],
        });
        let file = cluster.root().join("policy.log");
        // From this level, the stored policy has a closing `---`, which earlier versions cannot parse.
        let level = cluster.admin.status(&cluster.nodes[0].client()).await?["level"].as_u64();
        let end = if level >= Some(trow_raft_types::command::SYNTAX_LEVEL.into()) { "\n---\n" } else { "" };
        let has_presence = level >= Some(trow_raft_types::command::PRESENCE_LEVEL.into());
        if level >= Some(trow_raft_types::command::SCAN_LEVEL.into()) {
            policy["namespaces"] =
                json!([{ "match": ["scanned"], "vulnerabilities": { "severity": "high" } }]);
            policy["vulnerabilityExceptions"] =
                json!([{ "id": "CVE-1", "image": "a.io/b", "until": "2027-01-01", "reason": "accepted" }]);
        }
        if level >= Some(trow_raft_types::command::TRUST_LEVEL.into()) {
            let attestations = json!([{ "type": "provenance", "signedBy": ["ci"] }]);
            policy["identities"] = json!({ "ci": { "issuer": "https://i.test", "subject": "ci@example.com", "trustRoot": "own" } });
            policy["allow"].as_array_mut().context("rules")?.push(
                json!({ "image": "attested.test/**", "minimumReleaseAge": "3d", "attestations": attestations }),
            );
            self.trust(cluster, if has_presence { 2 } else { 1 }).await?;
        }
        if level >= Some(trow_raft_types::command::MUTATE_LEVEL.into()) {
            policy["namespaces"][0]["mutate"] = false.into();
            policy["allow"][0]["mutate"] = false.into();
        }
        if level >= Some(trow_raft_types::command::WORKLOADS_LEVEL.into()) {
            policy["vulnerabilityControllers"] = json!(["system:serviceaccount:kafka:operator"]);
            policy["vulnerabilityExceptions"][0]["package"] = "linux-libc-dev".into();
        }
        // An image that is admitted before its minimum release age is set, and therefore stays allowed.
        let mut images = BTreeMap::new();
        if has_presence {
            images.insert(format!("attested.test/kept@{}", Digest::sha256(b"kept")), true);
            Hooks::of(cluster).await?.expect_decisions(&images).await?;
            policy["identities"]["ci"]["sourceRepository"] = "git.test/acme/app".into();
            let rule = json!({ "image": "attested.test/kept", "minimumReleaseAge": "3d" });
            policy["allow"].as_array_mut().context("rules")?.push(rule);
        }
        let file = file.to_str().context("a path of text")?;
        // The first one becomes an earlier revision.
        for text in ["version: 1\n".to_owned(), format!("{policy}{end}")] {
            std::fs::write(file, text)?;
            let (code, _, error) =
                cluster.admin.run(&cluster.nodes[0].client, &["policy", "set", file]).await?;
            ensure!(code == 0, "trow policy set: {error}");
        }

        let repo = "team/signed";
        let image = self.image(repo, "signed", 2_000, &["v1"]).await?;
        let payload = json!({
            "critical": {
                "identity": { "docker-reference": "" }, "image": { "docker-manifest-digest": digest(&image) },
                "type": "cosign container image signature",
            },
            "optional": null,
        });
        let payload = Bytes::from(payload.to_string());
        let signature = key.sign(&payload)?;
        let mut layer = self.blob(repo, Algorithm::Sha256, payload).await?;
        layer["mediaType"] = json!("application/vnd.dev.cosign.simplesigning.v1+json");
        layer["annotations"] = json!({ "dev.cosignproject.cosign/signature": STANDARD.encode(&signature) });
        let config = self.blob(repo, Algorithm::Sha256, text("{}", 2)).await?;
        let signed =
            json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
        let tag = format!("{}.sig", digest(&image).replace(':', "-"));
        let signature = self.manifest(repo, MANIFEST, &signed, &[&tag]).await?;
        images.extend([(image_with_deleted_signature(), true), (format!("{OURS}/team/app:v1"), false)]);
        self.record.images = images;
        Hooks::of(cluster).await?.expect_decisions(&self.record.images).await?;

        self.delete(&format!("/v2/{repo}/manifests/{tag}")).await?;
        self.delete(&format!("/v2/{repo}/manifests/{}", digest(&signature))).await
    }
}
