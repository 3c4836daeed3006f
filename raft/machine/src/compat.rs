//! Deprecated names that released programs may use. Each submodule is re-exported by the module that had its names.

pub(crate) mod command {
    use crate::command::{Incarnation, LeaseRefill, PolitenessUpdate, SweepCursor};

    /// The former name of [`Incarnation`].
    #[deprecated(note = "renamed to `Incarnation`")]
    pub type Life = Incarnation;

    /// The former name of [`LeaseRefill`].
    #[deprecated(note = "renamed to `LeaseRefill`")]
    pub type MoreOf = LeaseRefill;

    /// The former name of [`DesiredState`](crate::command::DesiredState).
    #[deprecated(note = "renamed to `DesiredState`")]
    pub use crate::command::DesiredState as NodeWish;

    /// The former name of [`RequeueFrom`](crate::command::RequeueFrom).
    #[deprecated(note = "renamed to `RequeueFrom`")]
    pub use crate::command::RequeueFrom as RecallFrom;

    /// The former name of [`SweepCursor`].
    #[deprecated(note = "renamed to `SweepCursor`")]
    pub type SweepPlace = SweepCursor;

    /// The former name of [`PolitenessUpdate`].
    #[deprecated(note = "renamed to `PolitenessUpdate`")]
    pub type Pace = PolitenessUpdate;
}

pub(crate) mod limits {
    use crate::machine::limits::{
        IDEMPOTENCY_BYTES, IDEMPOTENCY_WINDOW, KEY_STATE_BYTES, REQUEUE_MESSAGES, REQUEUE_VISITS,
        SWEEP_CURSOR_BYTES,
    };

    /// The former name of [`KEY_STATE_BYTES`].
    #[deprecated(note = "renamed to `KEY_STATE_BYTES`")]
    pub const NOTE_BYTES: usize = KEY_STATE_BYTES;

    /// The former name of [`IDEMPOTENCY_BYTES`].
    #[deprecated(note = "renamed to `IDEMPOTENCY_BYTES`")]
    pub const ONCE_BYTES: u64 = IDEMPOTENCY_BYTES;

    /// The former name of [`IDEMPOTENCY_WINDOW`].
    #[deprecated(note = "renamed to `IDEMPOTENCY_WINDOW`")]
    pub const ONCE_WINDOW: u64 = IDEMPOTENCY_WINDOW;

    /// The former name of [`REQUEUE_MESSAGES`].
    #[deprecated(note = "renamed to `REQUEUE_MESSAGES`")]
    pub const RECALL_MESSAGES: u32 = REQUEUE_MESSAGES;

    /// The former name of [`REQUEUE_VISITS`].
    #[deprecated(note = "renamed to `REQUEUE_VISITS`")]
    pub const RECALL_VISITS: usize = REQUEUE_VISITS;

    /// The former name of [`SWEEP_CURSOR_BYTES`].
    #[deprecated(note = "renamed to `SWEEP_CURSOR_BYTES`")]
    pub const SWEEP_PLACE_BYTES: usize = SWEEP_CURSOR_BYTES;
}
