//! Spares the compiler from proving `Send` and `Sync` for the same large types again and again.

/// Implements `Send` and `Sync` for a struct, after checking once that each of its fields has both.
///
/// The compiler otherwise walks through all types inside the struct for each async function that holds it. For the gRPC
/// services, that is more than half of the time to check them.
#[macro_export]
macro_rules! thread_safe {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        // SAFETY: the function below compiles only if the list has every field, and each field is `Send` and `Sync`.
        // That is the condition under which the compiler would implement the traits.
        #[allow(unsafe_code)]
        unsafe impl Send for $name {}
        #[allow(unsafe_code)]
        unsafe impl Sync for $name {}

        const _: fn($name) = |whole| {
            fn check<T: Send + Sync>(_: &T) {}
            let $name { $($field),+ } = &whole;
            $(check($field);)+
        };
    };
}
