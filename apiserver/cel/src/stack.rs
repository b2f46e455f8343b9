//! A stack that is large enough for recursive parsers and deep expressions.

/// The stack size for parsing and for deep expressions, in bytes. The kernel maps only what is used.
const LARGE_STACK: usize = 64 * 1024 * 1024;

/// Expressions up to this depth are evaluated on the stack of the request's thread.
pub(crate) const SMALL_DEPTH: usize = 24;

/// Runs `act` on a thread with a large stack, for recursion that is too deep for the threads of the runtime.
pub fn on_large_stack<T: Send>(act: impl FnOnce() -> T + Send) -> Option<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("deep".to_owned()).stack_size(LARGE_STACK);
        thread.spawn_scoped(scope, act).ok()?.join().ok()
    })
}
