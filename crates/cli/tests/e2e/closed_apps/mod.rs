//! Who reaches an app or a stage, and what a stage does with production's data.

mod compose;
mod stages;
mod table;
mod upgrade;

use crate::{
    agent::Agent,
    command::{FLOE, Outcome, run},
    images::image,
    world::{World, hosts::Host},
};
use serde_json::json;
use std::{process::Command, sync::Arc};

/// A shell function that prints its first argument if the URL in the second responds.
const TRY: &str = "try() { busybox timeout 8 busybox wget -qO /dev/null $2 2>/dev/null && echo $1; }";

/// A machine with a CLI, and the image of all its apps, which is BusyBox.
struct Site<'w> {
    world: &'w World,
    agent: Arc<Agent>,
    host: Option<Host>,
    image: String,
}

impl<'w> Site<'w> {
    fn new(world: &'w World, agent: Arc<Agent>, host: Option<Host>) -> Self {
        let (mut busybox, dir) = (image(world, "app"), world.dir().join("layout"));
        busybox.run["Entrypoint"] = json!([]);
        busybox.write_layout(&dir, "v1");
        Self { world, agent, host, image: format!("oci:{}:v1", dir.display()) }
    }

    /// Writes a file with the image in place of `IMAGE`.
    fn write(&self, name: &str, text: &str) {
        self.world.file(name, text.replace("IMAGE", &self.image));
    }

    fn script(&self, line: &str) -> Command {
        let mut command = self.world.program("sh", &["-ec", &format!("floe() {{ '{FLOE}' \"$@\"; }}\n{line}")]);
        command.current_dir(self.world.dir()).env("FLOE_ADDR", format!("http://{}", self.agent.http()));
        command
    }

    fn sh(&self, line: &str) -> Outcome {
        let command = self.script(line);
        match self.host {
            Some(host) => host.run(|| run(command)),
            None => run(command),
        }
    }
}

/// Lets an agent read the images in the world's directory.
fn reads_images(world: &World) -> impl Fn(&mut serde_json::Value) {
    let dir = world.dir().to_owned();
    move |config| config["client"]["images"]["sources"] = json!([dir])
}

/// A script that tries each URL at once, and prints the labels of those that respond.
fn probes<'a>(targets: impl IntoIterator<Item = (String, &'a str)>) -> String {
    format!("{TRY}\n{}wait", targets.into_iter().map(|(label, url)| format!("try {label} \"{url}\" &\n")).collect::<String>())
}
