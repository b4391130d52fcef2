//! Progress output: a spinner on a terminal, plain lines otherwise.

use super::{GREEN, RED, View, for_terminal, is_terminal, one_line};
use indicatif::{ProgressBar, ProgressStyle};
use std::{
    io::Write,
    time::{Duration, Instant},
};

/// Reports the progress of a sequence of steps.
pub(crate) struct Progress {
    bar: Option<ProgressBar>,
    started: Instant,
}

impl Progress {
    /// Starts the timer, without showing a spinner yet.
    pub(crate) fn new() -> Self {
        Self { bar: None, started: Instant::now() }
    }

    /// Shows a spinner with the current waiting message, on a terminal only.
    pub(crate) fn waiting(&mut self, message: impl Into<String>) {
        if !is_terminal() {
            return;
        }
        let bar = self.bar.get_or_insert_with(|| {
            let bar = ProgressBar::new_spinner();
            if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}") {
                bar.set_style(style);
            }
            bar.enable_steady_tick(Duration::from_millis(100));
            bar
        });
        bar.set_message(for_terminal(&one_line(&message.into())));
    }

    /// Prints a successful step with the elapsed time.
    pub(crate) fn done(&mut self, message: &str) {
        self.println(&self.format_done(message));
    }

    /// The line that [`Self::done`] prints.
    pub(crate) fn format_done(&self, message: &str) -> String {
        let seconds = self.started.elapsed().as_secs_f64();
        format!("{GREEN}✓{GREEN:#} {} {}", one_line(message.trim_end()), super::dim(&format!("({seconds:.1} s)")))
    }

    /// Prints the view of one event above the spinner.
    pub(crate) fn show(&mut self, view: View) {
        view.into_lines().iter().for_each(|line| self.println(line));
    }

    /// Prints a failed step.
    pub(crate) fn failed(&mut self, message: &str) {
        self.println(&format!("{RED}✗{RED:#} {}", one_line(message.trim_end())));
    }

    /// Prints a line above the spinner. Write errors are ignored: with a closed stdout, an agent started by this process must still clean
    /// up before it exits.
    pub(crate) fn println(&mut self, text: &str) {
        let print = || {
            let _ = writeln!(anstream::stdout(), "{}", for_terminal(text));
        };
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
