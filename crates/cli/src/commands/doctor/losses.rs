//! What the loss of each machine would cost. It is advice, and never changes the exit code.

use crate::output::{self, View};
use floe_api::{ApiClient, ApiError, route::endpoint};
use floe_model::survival::{Effect, MachineLoss, Outage, VolumeLoss};

/// Gives none without a leader or the permission, which the other checks report.
pub(super) async fn read(client: &ApiClient) -> Vec<MachineLoss> {
    match client.call(endpoint::MachineLosses, &[], &()).await {
        Ok(all) => all.value,
        Err(ApiError::Refused { status: 403 | 500, .. }) => Vec::new(),
        Err(error) => {
            output::warning(&format!("cannot predict the loss of a machine: {error}"));
            Vec::new()
        }
    }
}

fn effect(subject: &str, effect: &Effect) -> View {
    let length = match effect.outage {
        Outage::None => return View::default(),
        Outage::Failover => format!("for about {} s", effect.seconds),
        Outage::Restart => format!("for up to {} s and a start", effect.seconds),
        Outage::Partial => "for some visitors until it returns".to_owned(),
        _ => "until it returns or is replaced".to_owned(),
    };
    View::line(format!("  {subject}: down {length}, because {}", effect.cause))
        .then(View::line(format!("    To change that: {}", effect.remedy)).when(!effect.remedy.is_empty()))
}

fn volume(volume: &VolumeLoss) -> View {
    let risk = if volume.last_backup_time.is_never() {
        "all data is at risk, because it has no backup".to_owned()
    } else {
        format!("the writes since its backup {} are at risk", output::age(volume.last_backup_time.0))
    };
    View::line(format!("  volume {:?} in namespace {}: {risk}", volume.name, volume.namespace))
}

/// Prints nothing for a cluster without sites or data.
pub(super) fn view(losses: &[MachineLoss]) -> View {
    let is_harmless = |loss: &MachineLoss| loss.ingress.outage == Outage::None && loss.sites.is_empty() && loss.volumes.is_empty();
    let machine = |loss: &MachineLoss| {
        let quorum = View::line("  the servers lose their quorum: running tasks go on, but nothing is deployed or replaced");
        View::line(format!("\n{}", output::bold(&format!("If {} dies", loss.node_name))))
            .then(View::line("  no site stops, and no data is at risk").when(is_harmless(loss)))
            .then(quorum.when(loss.loses_quorum))
            .then(effect("all sites", &loss.ingress))
            .then(loss.sites.iter().map(|site| effect(&site.hostnames.join(", "), &site.effect)).collect())
            .then(loss.volumes.iter().map(volume).collect())
    };
    losses.iter().map(machine).collect::<View>().when(!losses.iter().all(is_harmless))
}
