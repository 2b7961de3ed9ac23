//! Limits the total memory used by buffered request bodies.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trow_api_spec::{Error, Problem};

/// The memory budget for one kind of body. Memory is reserved as data arrives, so a slow client holds no more
/// than it has sent.
pub struct MemoryBudget {
    size: usize,
    free: Arc<Semaphore>,
    wait: Duration,
    /// The name of this kind of body in error messages.
    what: &'static str,
    too_large: Problem,
}

/// Reserved memory, which is released on drop.
pub struct Reservation(Option<OwnedSemaphorePermit>);

impl Reservation {
    pub(super) fn empty() -> Reservation {
        Reservation(None)
    }
}

impl MemoryBudget {
    /// Creates a budget of `bytes`. A body waits at most `wait` for memory, and fails with `too_large` if it is
    /// oversized.
    pub fn new(what: &'static str, too_large: Problem, bytes: usize, wait: Duration) -> Self {
        MemoryBudget { size: bytes, free: Arc::new(Semaphore::new(bytes)), wait, what, too_large }
    }

    /// Reserves memory for data derived from a body.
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

    /// Returns the error for a body that exceeds `max` bytes.
    pub(super) fn too_large(&self, max: usize) -> Error {
        Error::new(self.too_large, format!("a {} must not exceed {max} bytes", self.what))
            .detail(serde_json::json!({ "max": max }))
    }
}
