// The API on which tests/compat tests itself. The marked lines are its breaking changes.

pub enum Mode {
    Fast,
    // added: Slow,
}

pub mod options {
    pub use self::private::Options;

    mod private {
        pub struct Options {
            pub depth: u32,
            // added: pub width: u32,
        }
    }

    // added: #[non_exhaustive]
    #[derive(Clone)] // removed
    pub struct Limits {
        pub pages: u32,
    }

    pub struct Handle {
        _id: u32,
        // added: _shared: std::rc::Rc<u32>,
    }

    impl Handle {
        pub fn close(self) {} // removed
    }

    #[deprecated]
    pub type Settings = Options;
}

pub mod sink {
    pub trait Sink {
        fn write(&self);
        // added: fn flush(&self);
    }

    pub fn open() {} // removed
}
