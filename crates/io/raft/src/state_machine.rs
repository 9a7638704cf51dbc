//! State machine to which the log is applied.

/// Deterministic state machine. The adapter owns it, and applies the commands in log order, from one task at a time.
pub trait Machine: Send + 'static {
    /// Result of a command. It is not replicated. Only the node that has proposed the command receives it.
    type Answer: Send + Sync + 'static;

    /// Applies a committed command. Must be deterministic and must not fail: all voters receive the same commands in
    /// the same order, and must reach the same state.
    fn apply(&mut self, command: &[u8]) -> Self::Answer;

    /// Captures the current state. This must be fast, because it blocks the log. The returned function encodes the
    /// state, and runs on a thread where it may block.
    fn image(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send>;

    /// Replaces the state with the state from an image.
    ///
    /// # Errors
    /// A sentence if the bytes are not a valid image. In this case, the state is unchanged.
    fn restore(&mut self, image: &[u8]) -> Result<(), String>;
}
