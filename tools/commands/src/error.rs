//! The error type of all commands.
//!
//! A command's error is almost always just printed, so its message is written where it arises. Define a type only for
//! an error that a caller handles, and recognise it by downcasting.

use std::fmt::Display;

/// Only its own message is printed, not its chain of sources.
pub type CommandError = Box<dyn std::error::Error>;

/// The context of an OS error while creating a runtime, a thread or a signal handler.
pub const SETUP: &str = "cannot initialize the process";

/// Creates a [`CommandError`] from the arguments of `format!`.
macro_rules! failure {
    ($($message:tt)+) => {
        $crate::error::CommandError::from(format!($($message)+))
    };
}
pub(crate) use failure;

pub trait Context<T> {
    /// Turns an error into the message `context: error`. It can no longer be downcast.
    fn context(self, context: impl Display) -> Result<T, CommandError>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context(self, context: impl Display) -> Result<T, CommandError> {
        self.map_err(|error| failure!("{context}: {error}"))
    }
}
