//! Keeps the removal of a host from stranding data unnoticed.
//!
//! A volume that a job claims stops the run, because the job could never start again. Other volumes are only named.

use super::Apply;
use crate::{
    commands::{cluster::remote::NodeVolumes, drain::pins},
    output::{self, quote},
};
use anyhow::{Context, ensure};
use floe_inventory::deploy::Step;
use floe_model::volume_operation::VolumeKind;

/// The data that stays on a removed node, as lines of a message.
#[derive(Debug, Default, PartialEq, Eq)]
struct Stranded {
    claimed: Vec<String>,
    others: Vec<String>,
}

fn stranded(node: &str, found: &NodeVolumes) -> Stranded {
    let mut result = Stranded::default();
    let dynamic: Vec<_> = found.dynamic.iter().filter(|volume| volume.node_id.as_str() == node).collect();
    let overviews: Vec<_> = found.overviews.iter().filter(|o| o.volume.node_id.as_str() == node).collect();
    let claims = found.claims.iter().filter(|claim| claim.node_id.as_str() == node || dynamic.iter().any(|v| v.id == claim.volume_id));
    let claims: Vec<_> = claims.filter(|claim| pins(claim, &found.allocs)).collect();
    let describe = |is_named: bool, name: &str| format!("{} volume {name:?}", if is_named { "named" } else { "host" });
    for claim in &claims {
        let volume = describe(claim.named_volume, &claim.volume_name);
        result.claimed.push(format!("{volume}, claimed by {} in namespace {}", claim.alloc_name, claim.namespace));
    }
    // A static volume that no job uses is part of the host's configuration, not of the cluster.
    let is_moved = |name: &str| overviews.iter().any(|o| o.moved && o.volume.name == name);
    let listed = overviews.iter().filter(|o| !o.moved && (o.volume.kind != VolumeKind::Static.as_str() || !o.jobs.is_empty()));
    let listed = listed.map(|o| (o.volume.kind == VolumeKind::Named.as_str(), &o.volume.name));
    let all = listed.chain(dynamic.iter().filter(|volume| !is_moved(&volume.name)).map(|volume| (false, &volume.name)));
    let unclaimed =
        all.filter(|(is_named, name)| !claims.iter().any(|claim| (claim.named_volume, &claim.volume_name) == (*is_named, *name)));
    result.others = unclaimed.map(|(is_named, name)| describe(is_named, name)).collect();
    result.others.sort();
    result.others.dedup();
    result
}

/// Why a host may not be removed, and the ways to continue.
fn refusal(host: &str, is_reachable: bool, claimed: &[String]) -> String {
    let name = quote(host);
    let rescue = match is_reachable {
        true => format!("Move it with `floe node drain -enable -move-volumes NODE {name}` on a server, where NODE is a member that stays"),
        false => format!(
            "Its node is down: start it and move the data, or run `floe volume restore -node {name} -to-node NODE VOLUME` on a server"
        ),
    };
    format!(
        "{host}: removing it would strand the data in:\n  {}\n{rescue}. To give the data up, add -abandon-volumes {name}",
        claimed.join("\n  ")
    )
}

impl Apply<'_> {
    fn stranded_on(&self, host: &str, id: &str) -> anyhow::Result<Stranded> {
        Ok(stranded(id, &self.api.node_volumes(id).with_context(|| format!("{host}: list its volumes"))?))
    }

    /// Whether the claimed data of a removed member may be left behind. A host that is still declared has lost its disk already.
    fn may_strand(&self, host: &str) -> bool {
        self.args.abandon_volumes.iter().any(|name| name == host) || self.project.declared.hosts.contains_key(host)
    }

    /// Names the volumes of the members that the plan removes, and fails if it may not leave them behind. A dry run only warns.
    pub(super) fn check_volumes(&self, steps: &[Step]) -> anyhow::Result<()> {
        let mut refusals = Vec::new();
        for step in steps {
            let Step::Remove { host, id, drain, .. } = step else { continue };
            let Stranded { claimed, others } = self.stranded_on(host, id)?;
            self.report.volumes(host, &claimed, &others);
            if !others.is_empty() {
                output::warning(&format!("{host}: no job depends on these volumes, and they are not moved: {}", others.join(", ")));
            }
            match (claimed.is_empty(), self.may_strand(host)) {
                (true, _) => {}
                (false, true) => output::warning(&format!(
                    "{host}: this data is left behind, and its jobs wait for `floe volume restore` or `floe volume claim delete`:\n  {}",
                    claimed.join("\n  ")
                )),
                (false, false) => refusals.push(refusal(host, *drain, &claimed)),
            }
        }
        ensure!(refusals.is_empty() || self.args.dry_run, "{}\nNo host was changed.", refusals.join("\n"));
        refusals.iter().for_each(|refusal| output::warning(refusal));
        Ok(())
    }

    /// The refusal for a member that is about to be removed, if any. The earlier steps may have placed new data on it.
    pub(super) fn volume_refusal(&self, host: &str, id: &str, is_reachable: bool) -> anyhow::Result<Option<String>> {
        let claimed = if self.may_strand(host) { Vec::new() } else { self.stranded_on(host, id)?.claimed };
        Ok((!claimed.is_empty()).then(|| refusal(host, is_reachable, &claimed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_api::types::{HostVolumeStub, VolumeLocation, VolumeOverview};
    use floe_model::host_volume::VolumeClaim;

    fn claim(name: &str, node: &str) -> VolumeClaim {
        let (alloc_name, volume_name) = ("db.g[0]".to_owned(), name.to_owned());
        VolumeClaim { namespace: "shop".into(), alloc_name, volume_name, node_id: node.into(), ..VolumeClaim::default() }
    }

    fn dynamic(name: &str) -> HostVolumeStub {
        HostVolumeStub { id: format!("id-{name}").into(), name: name.to_owned(), node_id: "n1".into(), ..HostVolumeStub::default() }
    }

    fn overview(kind: &str, name: &str, moved: bool) -> VolumeOverview {
        let volume = VolumeLocation { kind: kind.to_owned(), name: name.to_owned(), node_id: "n1".into(), ..VolumeLocation::default() };
        VolumeOverview { volume, moved, ..VolumeOverview::default() }
    }

    #[test]
    fn claimed_volumes_stop_a_removal_and_others_are_named() {
        let found = NodeVolumes {
            claims: vec![claim("pg", "n1"), claim("old", "n2")],
            dynamic: ["pg", "old", "spare"].map(dynamic).to_vec(),
            overviews: vec![
                overview("dynamic", "pg", false),
                overview("dynamic", "old", true),
                overview("dynamic", "spare", false),
                overview("named", "cache", false),
                overview("static", "certificates", false),
            ],
            allocs: Vec::new(),
        };
        let Stranded { claimed, others } = stranded("n1", &found);
        assert_eq!(claimed, ["host volume \"pg\", claimed by db.g[0] in namespace shop"]);
        assert_eq!(others, ["host volume \"spare\"", "named volume \"cache\""]);
        assert_eq!(stranded("n3", &found), Stranded::default());
    }

    #[test]
    fn claim_without_a_node_is_found_by_its_volume() {
        let claims = vec![VolumeClaim { volume_id: "id-pg".into(), ..claim("pg", "") }];
        let found = NodeVolumes { claims, dynamic: vec![dynamic("pg")], overviews: Vec::new(), allocs: Vec::new() };
        assert_eq!(stranded("n1", &found).claimed.len(), 1);
    }
}
