//! The pages of this program's own file.

use crate::error::{Doing, SystemError};
use nix::errno::Errno;
use std::{fs, ops::Range};

/// Has the kernel reclaim the program's code and constants now, and not only when memory is short (`MADV_PAGEOUT`, madvise(2)). What is used again is read
/// again; what other processes have mapped stays. For a process that has started, and needs little of what that took.
///
/// # Errors
/// When the kernel refuses.
pub fn page_out_program() -> Result<(), SystemError> {
    let what = || "release the program's memory pages";
    let (maps, program) = (fs::read_to_string("/proc/self/maps").doing(what)?, fs::read_link("/proc/self/exe").doing(what)?);
    for pages in read_only(&maps, &program.to_string_lossy()) {
        // SAFETY: this advice changes the content of no page.
        Errno::result(unsafe { libc::madvise(std::ptr::without_provenance_mut(pages.start), pages.len(), libc::MADV_PAGEOUT) })
            .doing(what)?;
    }
    Ok(())
}

/// Where a file is mapped so that it cannot be written (proc_pid_maps(5)).
fn read_only(maps: &str, file: &str) -> Vec<Range<usize>> {
    let range = |line: &str| {
        let (addresses, _) = line.strip_suffix(file)?.strip_suffix(' ')?.split_once(" r-")?;
        let (start, end) = addresses.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    };
    maps.lines().filter_map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_and_constants_of_the_program_are_given_back() {
        let maps = "1000-2000 r--p 0 fe:00 7  /floe\n2000-a000 r-xp 1000 fe:00 7  /floe\na000-b000 rw-p 9000 fe:00 7  /floe\n\
                    c000-d000 r-xp 0 fe:00 8  /lib/floe\ne000-f000 rw-p 0 00:00 0  [heap]\n";
        assert_eq!(read_only(maps, "/floe"), [0x1000..0x2000, 0x2000..0xa000]);
        assert!(page_out_program().is_ok());
    }
}
