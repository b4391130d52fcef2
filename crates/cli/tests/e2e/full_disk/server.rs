//! The only server on a full disk.

use super::*;
use std::os::unix::fs::FileExt;

#[test]
fn the_reserve_keeps_a_server_running_and_starts_it_after_a_reboot() {
    world(|world| {
        let disk = SmallDisk::with_options(world, "n1.data", "size=200m");
        let wait_for_reserve = || eventually("the reserve", || disk.0.join("reserve").exists().then_some(()));
        let agent = world.start_agent("n1");
        wait_for_reserve();
        disk.leave_free(3 << 20);
        for text in ["runs on its reserve", "n1.data/filler"] {
            agent.api().wait_problem_text("disk-full", Some(text));
        }
        agent.api().evaluate(&service("during", &"x".repeat(60_000)).copies(0));

        assert!(agent.terminate().success());
        disk.leave_free(0);
        fs::File::options().write(true).open(disk.0.join("reserve.reboot")).unwrap().write_all_at(b"an earlier boot", 0).unwrap();
        agent.start();
        agent.api().evaluate(&service("after", &"x".repeat(60_000)).copies(0));

        disk.clear();
        wait_for_reserve();
        agent.api().wait_problem_text("disk-full", None);
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}
