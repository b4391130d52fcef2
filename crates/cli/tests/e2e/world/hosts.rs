//! Separate hosts for agents. Each is a network namespace with one address on a shared bridge, and any two can be partitioned.
//!
//! ```text
//! h1 10.77.0.1 --+-- bridge "wire" in the world's namespace --+-- h2 10.77.0.2
//! ```

use super::{World, eventually, footprint::Footprint, ip_batch};
use crate::agent::Agent;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    fs,
    io::Write as _,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    process::{Command, Stdio},
};

/// A simulated host, removed together with its world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    number: u8,
    /// How many times the host's address has changed.
    generation: u8,
}

impl World {
    /// Creates a host that lasts as long as the world.
    pub(crate) fn host(&self) -> Host {
        let mut hosts = self.hosts.lock().unwrap();
        if hosts.is_empty() {
            ip_batch(&[], "link add wire type bridge\nlink set wire up\n");
        }
        let number = u8::try_from(hosts.len() + 1).unwrap();
        let host = Host { number, generation: 0 };
        let link = format!("link add w{number} type veth peer name up0 netns h{number}\nlink set w{number} master wire up\n");
        ip_batch(&[], &format!("netns add h{number}\n{link}"));
        host.configure(&format!("link set lo up\naddr add {}/16 dev up0\nlink set up0 up\n", host.ip()));
        hosts.push(host);
        host
    }

    /// Ends an agent, its tasks and all other processes in its host's network at once, and removes the mounts and cgroups that a reboot would.
    pub(crate) fn power_off(&self, host: Host, agent: &Agent) {
        let slice = format!("{}.{}.slice", self.tag(), agent.name());
        let cgroups =
            || Vec::from_iter(Footprint::cgroups_of(&self.markers).into_iter().filter(|path| path.iter().any(|part| *part == *slice)));
        eventually("the host's processes end", || {
            let mut listed = crate::command::run(self.program("ip", &["netns", "pids", &format!("h{}", host.number)])).ok();
            // Bridged tasks and their shims are in networks of their own.
            listed.extend(cgroups().iter().filter_map(|cgroup| fs::read_to_string(cgroup.join("cgroup.procs")).ok()));
            // All are stopped first, so that none records the end of another.
            for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
                for pid in listed.lines() {
                    let sent = kill(Pid::from_raw(pid.parse().unwrap()), signal);
                    assert!(matches!(sent, Ok(()) | Err(nix::errno::Errno::ESRCH)), "signal {pid}: {sent:?}");
                }
            }
            listed.is_empty().then_some(())
        });
        agent.kill_if_running();
        Self::unmount_below(agent.data());
        for cgroup in cgroups().iter().rev() {
            eventually(&format!("{} is empty", cgroup.display()), || fs::remove_dir(cgroup).ok());
        }
    }

    /// Removes all hosts. Nothing may still be running on them.
    pub(super) fn remove_hosts(&self) {
        let hosts = std::mem::take(&mut *self.hosts.lock().unwrap());
        for Host { number, .. } in &hosts {
            ip_batch(&[], &format!("link del w{number}\nnetns del h{number}\n"));
        }
        if !hosts.is_empty() {
            ip_batch(&[], "link del wire\n");
        }
    }
}

impl Host {
    /// The host's address on the bridge.
    pub(crate) fn ip(self) -> IpAddr {
        Ipv4Addr::new(10, 77, self.generation, self.number).into()
    }

    /// Replaces the host's address with a new one. Existing copies of this value keep returning the old address.
    pub(crate) fn renumber(&mut self) {
        self.generation += 1;
        self.configure(&format!("addr flush dev up0\naddr add {}/16 dev up0\n", self.ip()));
    }

    fn configure(self, lines: &str) {
        ip_batch(&["-n", &format!("h{}", self.number)], lines);
    }

    /// Path of the host's network namespace.
    pub(crate) fn netns(self) -> PathBuf {
        format!("/run/netns/h{}", self.number).into()
    }

    /// Runs a closure in the host's network namespace.
    pub(crate) fn run<T: Send>(self, run: impl FnOnce() -> T + Send) -> T {
        World::in_netns(&self.netns(), run)
    }

    /// Drops incoming packets from `sources`, replacing any earlier rules on this host. Packets in the other direction still arrive.
    pub(crate) fn drop_from(self, sources: &[Host]) {
        self.drop_at("input", sources);
    }

    /// Like [`Self::drop_from`], also for the packets to the mapped ports of its tasks.
    pub(crate) fn drop_all_from(self, sources: &[Host]) {
        self.drop_at("prerouting", sources);
    }

    fn drop_at(self, hook: &str, sources: &[Host]) {
        let drops: String = sources.iter().map(|host| format!("ip saddr {} drop\n", host.ip())).collect();
        let chain = format!("chain input {{\ntype filter hook {hook} priority 0;\n{drops}}}");
        let rules = format!("table inet cut {{}}\ndelete table inet cut\ntable inet cut {{\n{chain}\n}}\n");
        self.run(|| {
            let mut nft = Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn().expect("run nft");
            nft.stdin.take().unwrap().write_all(rules.as_bytes()).unwrap();
            assert!(nft.wait().unwrap().success(), "nft failed to apply:\n{rules}");
        });
    }
}

/// Blocks traffic in both directions between each pair in `pairs`, replacing any earlier partition.
pub(crate) fn partition(all: &[Host], pairs: &[(Host, Host)]) {
    for host in all {
        let other = |(a, b): &(Host, Host)| if a == host { Some(*b) } else { (b == host).then_some(*a) };
        host.drop_from(&pairs.iter().filter_map(other).collect::<Vec<_>>());
    }
}

/// Removes all partitions.
pub(crate) fn heal(all: &[Host]) {
    partition(all, &[]);
}
