//! Deprecated names that released programs may use. Each submodule is re-exported by the module that had its names.

use crate::fetch::{FetchFailure, Fetched, Fetcher, Request};

impl Fetcher {
    /// The former name of [`Self::fetch_notifying`].
    ///
    /// # Errors
    /// As [`Fetcher::fetch`].
    #[deprecated(note = "renamed to `fetch_notifying`")]
    pub async fn fetch_telling(
        &self,
        request: Request,
        sent: &(dyn Fn() + Send + Sync),
    ) -> Result<Fetched, FetchFailure> {
        self.fetch_notifying(request, sent).await
    }
}

pub(crate) mod peer {
    use crate::peer::{PeerEndpoint, ResponseStream};

    /// The former name of [`PeerEndpoint`].
    #[deprecated(note = "renamed to `PeerEndpoint`")]
    pub type Answering = PeerEndpoint;

    /// The former name of [`ResponseStream`].
    #[deprecated(note = "renamed to `ResponseStream`")]
    pub type Answers = ResponseStream;
}

pub(crate) mod wire {
    /// The former name of [`WatchBatch`](crate::wire::WatchBatch).
    #[deprecated(note = "renamed to `WatchBatch`")]
    pub use crate::wire::WatchBatch as Told;
}
