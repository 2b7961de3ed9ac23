//! Limits the memory that bodies take at the same time.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trow_api_spec::{Error, Problem};

/// Memory for bodies of one kind. It is reserved as bytes arrive, so a client that sends slowly holds no more than it
/// has sent.
pub struct MemoryBudget {
    size: usize,
    free: Arc<Semaphore>,
    wait: Duration,
    /// What the bodies are, as clients are told.
    what: &'static str,
    too_large: Problem,
}

/// Reserved memory. It is free again when this is dropped.
pub struct Reservation(Option<OwnedSemaphorePermit>);

impl Reservation {
    pub(super) fn empty() -> Reservation {
        Reservation(None)
    }
}

impl MemoryBudget {
    /// `bytes` of memory, for which a body waits at most `wait`. A body that is too large gets the error `too_large`.
    pub fn new(what: &'static str, too_large: Problem, bytes: usize, wait: Duration) -> Self {
        MemoryBudget { size: bytes, free: Arc::new(Semaphore::new(bytes)), wait, what, too_large }
    }

    /// Reserves memory for something that is made from a body.
    pub async fn reserve(&self, bytes: usize) -> Result<Reservation, Error> {
        if bytes > self.size {
            let why = format!("the {} needs too much memory to parse", self.what);
            return Err(Error::new(self.too_large, why));
        }
        let mut reservation = Reservation::empty();
        self.grow(&mut reservation, bytes).await?;
        Ok(reservation)
    }

    /// Adds memory to a reservation.
    pub(super) async fn grow(&self, reservation: &mut Reservation, bytes: usize) -> Result<(), Error> {
        let full =
            || Error::new(Problem::Unavailable, format!("too many concurrent {}s; try again", self.what));
        let wanted = u32::try_from(bytes).map_err(|_| full())?;
        let permit = tokio::time::timeout(self.wait, self.free.clone().acquire_many_owned(wanted)).await;
        let permit = permit.map_err(|_| full())?.map_err(|_| full())?;
        match &mut reservation.0 {
            Some(all) => all.merge(permit),
            none => *none = Some(permit),
        }
        Ok(())
    }

    /// The error for a body that has more than `max` bytes.
    pub(super) fn too_large(&self, max: usize) -> Error {
        Error::new(self.too_large, format!("a {} must not exceed {max} bytes", self.what))
            .detail(serde_json::json!({ "max": max }))
    }
}
