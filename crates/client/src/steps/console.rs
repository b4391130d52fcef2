//! Makes the task of a console idle instead of running its program.

use super::step::{Launch, Step, TaskHook};
use floe_model::Allocation;
use floe_model::scratch::ScratchSetup;

pub(super) fn is_console(alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|job| job.is_console())
}

pub(super) struct Console;

impl Step for Console {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let spec = &mut launch.draft.spec;
            match spec.driver {
                _ if !is_console(&launch.alloc) => {}
                _ if ScratchSetup::of(&launch.alloc).is_some_and(|setup| !setup.is_idle || setup.task != launch.draft.task.name) => {}
                floe_runtime::Driver::RawExec => (spec.command, spec.args) = ("sleep".to_owned(), vec![i32::MAX.to_string()]),
                _ => {
                    spec.options.idle = true;
                    // floe's init reaps what the sessions leave.
                    spec.image.iter_mut().for_each(|image| image.is_init = false);
                }
            }
            Ok(())
        })
    }
}
