//! Catches redb's panics on corrupt pages. They are reported as corruption errors, without a panic message on the stderr of an agent that
//! keeps running.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook},
    sync::Once,
};

thread_local! {
    /// Whether [`catch_silently`] will catch a panic on this thread, in which case the panic hook stays silent.
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a closure on this thread. Returns `None` if it panicked.
pub(crate) fn catch_silently<T>(run: impl FnOnce() -> T) -> Option<T> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = take_hook();
        set_hook(Box::new(move |panic| {
            if !IS_CATCHING.get() {
                previous_hook(panic);
            }
        }));
    });
    let outer = IS_CATCHING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(run));
    IS_CATCHING.set(outer);
    result.ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic)]
    use super::*;

    #[test]
    fn panic_returns_none_and_later_calls_work() {
        assert_eq!(catch_silently(|| -> u8 { panic!("this must not be printed") }), None);
        assert_eq!(catch_silently(|| catch_silently(|| 7)), Some(Some(7)));
        assert!(!IS_CATCHING.get());
    }
}
