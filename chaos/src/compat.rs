//! Deprecated names that released programs may use. Each submodule is re-exported by the module that had its names.

pub(crate) mod cluster {
    use crate::cluster::SimResult;

    /// The former name of [`SimResult`].
    #[deprecated(note = "renamed to `SimResult`")]
    pub type Ended = SimResult;
}

pub(crate) mod drill {
    use crate::drill::ExternalCluster;

    /// The former name of [`ExternalCluster`].
    #[deprecated(note = "renamed to `ExternalCluster`")]
    pub type Elsewhere = ExternalCluster;
}

pub(crate) mod invariant {
    /// The former name of [`politeness`](crate::invariant::politeness).
    #[deprecated(note = "renamed to `politeness`")]
    pub mod pace {
        /// See [`crate::invariant::politeness::Moment`].
        pub type Moment = crate::invariant::politeness::Moment;
        /// The former name of [`crate::invariant::politeness::Politeness`].
        pub type Pace = crate::invariant::politeness::Politeness;
    }
}

pub(crate) mod sim {
    use crate::sim::SimResult;

    /// The former name of [`SimResult`].
    #[deprecated(note = "renamed to `SimResult`")]
    pub type Ended = SimResult;
}
