//! Deprecated names that released programs may use. Each submodule is re-exported by the module that had its names.

pub(crate) mod root {
    /// The former name of [`watermark`](crate::watermark).
    #[deprecated(note = "renamed to `watermark`")]
    pub use crate::watermark as floor;
}

pub(crate) mod rocks {
    use crate::rocks::WriteStats;

    /// The former name of [`WriteStats`].
    #[deprecated(note = "renamed to `WriteStats`")]
    pub type Work = WriteStats;
}

pub(crate) mod watermark {
    use crate::watermark::Watermark;

    /// The former name of [`Watermark`].
    #[deprecated(note = "renamed to `Watermark`")]
    pub type Floor = Watermark;
}
