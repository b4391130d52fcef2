//! Prints what a Compose project lacks, and what a successful release has left undone.

use crate::{commands::source::Source, output};
use floe_api::ApiClient;
use floe_compose::{Conversion, Note};
use floe_model::{
    Nanos,
    alloc::{TaskPhase, event},
    container::compose::{KEPT_FILES, REMOVED_FILES},
};

/// One line for each text, with all the keys that it is about.
fn lines<'a>(notes: impl Iterator<Item = &'a Note>) -> Vec<String> {
    let mut grouped: Vec<(String, &str)> = Vec::new();
    for Note { path, text, .. } in notes {
        match grouped.iter_mut().find(|(_, other)| other == text && !text.is_empty()) {
            Some((paths, _)) => *paths = format!("{paths}, {path}"),
            None => grouped.push((path.clone(), text)),
        }
    }
    grouped.into_iter().map(|(paths, text)| output::one_line(&if text.is_empty() { paths } else { format!("{paths}: {text}") })).collect()
}

pub(in crate::commands) fn print_notes(title: &str, notes: &[Note]) {
    if !notes.is_empty() {
        output::line(format!("\n{}", output::bold(title)));
    }
    lines(notes.iter()).iter().for_each(|line| output::line(format!("  {line}")));
}

/// Fails with the conversion's fatal notes and the `others`, if there are any.
pub(super) fn refuse(conversion: &Conversion, others: Vec<String>) -> anyhow::Result<()> {
    let all = [lines(conversion.skipped.iter().filter(|note| note.is_fatal)), others].concat();
    anyhow::ensure!(all.is_empty(), "nothing was deployed:\n  {}", all.join("\n  "));
    Ok(())
}

/// Names the files that were not replaced, and the services that do not run.
pub(in crate::commands) async fn warn_of_outcome(client: &ApiClient, app: String, sources: &[Source]) -> anyhow::Result<()> {
    let release = client.call(floe_api::route::endpoint::Release(app), &[], &()).await?.value;
    for Source { job, .. } in sources {
        for alloc in
            client.job_allocations(job.id.as_str(), 0, Nanos::ZERO).await?.value.iter().filter(|alloc| !alloc.client_status.is_terminal())
        {
            for (task, state) in &alloc.task_states {
                let last_start = state.events.iter().rev().take_while(|e| e.event_type != event::RESTARTING);
                last_start
                    .filter(|e| {
                        e.display_message.starts_with(KEPT_FILES)
                            || (e.display_message.starts_with(REMOVED_FILES) && alloc.create_index > release.create_index)
                    })
                    .for_each(|e| output::warning(&output::one_line(&format!("{task}: {}", e.display_message))));
                if state.state == TaskPhase::Dead && !state.failed {
                    let flag = crate::commands::volume::namespace_flag(client, &alloc.namespace);
                    output::line(format!(
                        "{task} has exited with code 0; floe alloc restart {flag}-all-tasks {} runs it again",
                        output::id(alloc.id.as_str(), false)
                    ));
                }
            }
        }
    }
    Ok(())
}
