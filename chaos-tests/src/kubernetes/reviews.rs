//! Continuously creates Pods with allowed and denied images, and checks that every admission decision is correct.
//!
//! The requests use `dryRun`, so the API server calls the webhooks but stores no Pod.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use reqwest::Method;
use serde_json::json;
use tokio::task::JoinSet;

use super::Kubernetes;

/// The pause between two requests of one client.
const PAUSE: Duration = Duration::from_millis(200);

/// Clients that create Pods until they are stopped.
#[derive(Debug)]
pub struct Reviews {
    stop: Arc<AtomicBool>,
    people: JoinSet<ReviewResults>,
}

/// The results of the reviews.
#[derive(Clone, Debug, Default)]
pub struct ReviewResults {
    /// The number of correct decisions.
    pub right: usize,
    /// The incorrect decisions and the errors.
    pub wrong: Vec<String>,
    /// The highest latency of a review.
    pub longest: Duration,
}

impl Reviews {
    /// Starts `people` clients in the namespace `default`. Each alternates between an allowed and a denied image.
    pub fn start(kubernetes: &Kubernetes, people: usize, allowed: &str, denied: &str) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let mut at_work = JoinSet::new();
        for _ in 0..people {
            let (kubernetes, stop) = (kubernetes.clone(), stop.clone());
            let images = [(allowed.to_owned(), true), (denied.to_owned(), false)];
            at_work.spawn(async move {
                let mut seen = ReviewResults::default();
                for (image, allowed) in images.iter().cycle() {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let began = Instant::now();
                    let may = kubernetes.is_admitted(image).await;
                    seen.longest = seen.longest.max(began.elapsed());
                    match may {
                        Ok(may) if may == *allowed => seen.right += 1,
                        Ok(may) => seen.wrong.push(format!("{image} may run: {may}")),
                        Err(error) => seen.wrong.push(format!("{image}: {error:#}")),
                    }
                    tokio::time::sleep(PAUSE).await;
                }
                seen
            });
        }
        Reviews { stop, people: at_work }
    }

    /// Stops the clients after their current request, and returns the combined results.
    pub async fn stop(mut self) -> Result<ReviewResults> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = ReviewResults::default();
        while let Some(seen) = self.people.join_next().await {
            let seen = seen?;
            all.right += seen.right;
            all.wrong.extend(seen.wrong);
            all.longest = all.longest.max(seen.longest);
        }
        Ok(all)
    }
}

impl Kubernetes {
    /// Returns whether a Pod with this image would be admitted.
    ///
    /// # Errors
    /// The response is neither an admission nor a webhook's denial.
    pub async fn is_admitted(&self, image: &str) -> Result<bool> {
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": { "generateName": "review-" },
            "spec": { "containers": [{ "name": "app", "image": image }] },
        });
        let path = "/api/v1/namespaces/default/pods?dryRun=All";
        let (status, response) = self.api.ask(Method::POST, path, Some(&pod)).await?;
        let message = response["message"].as_str().unwrap_or_default();
        match status {
            201 => Ok(true),
            403 if message.contains("denied the request") => Ok(false),
            _ => bail!("no verdict: {status} {message}"),
        }
    }
}
