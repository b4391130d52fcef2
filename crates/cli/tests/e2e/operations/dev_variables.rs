//! Variables work in development mode without a `keyring` block.

use crate::{
    command::Running,
    keyring::kek,
    world::{eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::json;

#[test]
fn variables_survive_restarts_and_the_move_to_a_real_key() {
    world(|world| {
        let agent = world.agent("n1").build();
        let key = kek(world, "kek");
        for round in 0..3 {
            if round == 2 {
                agent.reconfigure(|c| c["keyring"] = json!({ "file": { "path": key } }));
            }
            let running = Running::start(world.command(&["agent", "-dev", "-config", agent.config().to_str().unwrap()]));
            eventually("the agent is healthy", || agent.api().try_get("/v1/agent/health"));
            if round == 0 {
                world.floe(&["var", "put", "app", "password=secret"]).ok();
            }
            assert_eq!(world.floe(&["var", "get", "-item", "password", "app"]).ok().trim(), "secret");
            running.signal(Signal::SIGTERM);
            assert!(running.wait().success());
        }
    });
}
